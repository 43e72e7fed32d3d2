//! Reading the indexes of a namespace from NeoKV's catalog.

use bytes::{Bytes, BytesMut};
use neokv_encoding::catalog::{ALIASES, Catalog, INDEXES};
use neokv_resp::Protocol;
use neokv_resp::client::{Value, decode};
use neokv_search::{Definition, Facts};

use super::{Index, info};

pub(crate) fn indexes(catalog: &Catalog, namespace: u32) -> Vec<Index> {
    let index = |(name, stored): (&str, &Bytes)| {
        let own = catalog.entries(namespace, ALIASES).filter(|(_, index)| **index == name);
        let aliases = own.map(|(alias, _)| alias.to_owned().into()).collect();
        let described = describe(stored).unwrap_or(Value::Nil);
        Index { aliases, ..info::index(name.to_owned().into(), &described) }
    };
    catalog.entries(namespace, INDEXES).map(index).collect()
}

/// The reply that FT.INFO would give, which spares this crate a parser of FT.CREATE.
fn describe(stored: &[u8]) -> Option<Value> {
    let mut encoded = BytesMut::new();
    let reply = Definition::decode(stored).ok()?.info(&Facts::default(), &[], Protocol::Resp2);
    reply.write(Protocol::Resp2, &mut encoded);
    decode(&mut encoded).ok()?
}
