//! What the meta servers of a cluster keep: records, each under a name.
//!
//! ```text
//! family metadata
//!   key      slot 2 · namespace 0 · name, as of a user key
//!   value    version 1 · revision 8 · protobuf message Record
//!
//! {meta}cluster                       the cluster's id, and how it began
//! {meta}ids                           first id that nobody has
//! {meta}time                          bound of the timestamps
//! {meta}store/0000000000000003        a store: addresses, labels, what is wished of it
//! {meta}region/0000000000000000       the catalog, from format level 5
//! {meta}region/0000000000000007       a Region, as its leader reported it
//! {meta}operator/0000000000000007     the steps under way for a Region
//! {meta}namespace/00000001            a namespace: name, token, quota
//! {meta}server/0000000000000004       a meta server that came in place of another one
//! ```
//!
//! A meta server is a store like any other, with one Region over all slots. So its records have the
//! keys of user keys, and every tool that reads a store reads them. The hash tag puts all of them
//! in one slot: they are one range, in the order of their names. Numbers in names are hexadecimal
//! and of fixed length, so that names sort as numbers do.
//!
//! The revision is the clock of the write that made the record. It grows with every write, so a
//! record with the same revision is the same record.
//!
//! ```
//! use neokv_encoding::meta::{Name, Stored, proto};
//!
//! let ids = proto::Record { kind: Some(proto::record::Kind::Ids(proto::Ids { next: 1000 })) };
//! let stored = Stored { revision: 7 << 16, record: ids };
//! assert_eq!(Stored::decode(&stored.encode()), Ok(stored));
//! assert_eq!(Name::Store(3).to_string(), "{meta}store/0000000000000003");
//! assert_eq!("{meta}store/0000000000000003".parse(), Ok(Name::Store(3)));
//! ```

use std::fmt;
use std::str::FromStr;

use prost::Message;

use crate::layout::{self, Field, Reader, Trace, evidence, show};
use crate::{error::DecodeError, key::UserKey, slot::slot_of};

/// The messages, generated from `proto/meta.proto`.
pub mod proto {
    #![expect(missing_docs, reason = "prost puts no comment on the enums it makes of a oneof")]

    include!(concat!(env!("OUT_DIR"), "/neokv.meta.rs"));
}

/// What every name begins with: the tag decides the slot.
const PREFIX: &str = "{meta}";

const VERSION: u8 = 1;

const VERSION_FIELD: &Field =
    &Field::new("version", "format version, so that records from other releases are not misread")
        .evidence(evidence::tag);
const REVISION: &Field =
    &Field::new("revision", "timestamp of the last write, used for compare-and-swap")
        .show(show::hlc)
        .evidence(evidence::hlc);
const RECORD: &Field =
    &Field::new("record", "protobuf, so that later releases can add fields").message("Record");

/// The name of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Name {
    /// The cluster.
    Cluster,
    /// The sequence of ids.
    Ids,
    /// The bound of the timestamps.
    Time,
    /// A store, by its id.
    Store(u64),
    /// A Region, by its id.
    Region(u64),
    /// The operator of a Region, by the Region's id.
    Operator(u64),
    /// A namespace, by its id.
    Namespace(u32),
    /// A meta server, by its number.
    Server(u64),
}

impl Name {
    /// The key of the record in family `metadata`.
    pub fn key(self) -> Vec<u8> {
        UserKey::new(0, self.to_string().into()).metadata()
    }

    /// The name in a key of family `metadata`.
    ///
    /// # Errors
    ///
    /// [`DecodeError`]: not a key of that family, or of another record than those here.
    pub fn of_key(key: &[u8]) -> Result<Name, DecodeError> {
        let user = UserKey::decode_metadata(key)?;
        let text = std::str::from_utf8(&user.key);
        let text = text.map_err(|_| invalid("the name is not valid UTF-8"))?;
        text.parse()
    }

    /// The slot of every record.
    pub fn slot() -> u16 {
        slot_of(PREFIX.as_bytes())
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PREFIX)?;
        match self {
            Name::Cluster => f.write_str("cluster"),
            Name::Ids => f.write_str("ids"),
            Name::Time => f.write_str("time"),
            Name::Store(id) => write!(f, "store/{id:016x}"),
            Name::Region(id) => write!(f, "region/{id:016x}"),
            Name::Operator(region) => write!(f, "operator/{region:016x}"),
            Name::Namespace(id) => write!(f, "namespace/{id:08x}"),
            Name::Server(id) => write!(f, "server/{id:016x}"),
        }
    }
}

impl FromStr for Name {
    type Err = DecodeError;

    /// Accepts exactly what `to_string` writes.
    fn from_str(text: &str) -> Result<Name, DecodeError> {
        let rest =
            text.strip_prefix(PREFIX).ok_or(invalid("the name does not start with {meta}"))?;
        let (kind, id) = match rest.split_once('/') {
            Some((kind, digits)) => (kind, Some(digits)),
            None => (rest, None),
        };
        let number = |digits: &str| {
            u64::from_str_radix(digits, 16)
                .map_err(|_| invalid("the id is not a hexadecimal number"))
        };
        let name = match (kind, id) {
            ("cluster", None) => Name::Cluster,
            ("ids", None) => Name::Ids,
            ("time", None) => Name::Time,
            ("store", Some(digits)) => Name::Store(number(digits)?),
            ("region", Some(digits)) => Name::Region(number(digits)?),
            ("operator", Some(digits)) => Name::Operator(number(digits)?),
            ("namespace", Some(digits)) => {
                let id = u32::try_from(number(digits)?);
                Name::Namespace(id.map_err(|_| invalid("the id is too large"))?)
            }
            ("server", Some(digits)) => Name::Server(number(digits)?),
            _ => return Err(invalid("unknown record name")),
        };
        // Other spellings of a number would be other records with the same name.
        if name.to_string() == text {
            Ok(name)
        } else {
            Err(invalid("the id is not in canonical form"))
        }
    }
}

fn invalid(why: &'static str) -> DecodeError {
    DecodeError::Invalid { what: "meta record name", why }
}

/// A record as it is stored.
#[derive(Clone, Debug, PartialEq)]
pub struct Stored {
    /// The write that made it.
    pub revision: u64,
    /// What it says.
    pub record: proto::Record,
}

impl Stored {
    /// The value under [`Name::key`].
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(9 + self.record.encoded_len());
        bytes.push(VERSION);
        bytes.extend_from_slice(&self.revision.to_be_bytes());
        bytes.extend_from_slice(&self.record.encode_to_vec());
        bytes
    }

    /// Reads a value.
    ///
    /// # Errors
    ///
    /// [`DecodeError`]: damage, or a newer release wrote it.
    pub fn decode(bytes: &[u8]) -> Result<Stored, DecodeError> {
        layout::decode(bytes, "meta record", read)
    }
}

pub(crate) fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<Stored, DecodeError> {
    r.tag(VERSION_FIELD, |version| (version == VERSION).then_some(()))?;
    let revision = r.u64(REVISION)?;
    let damaged =
        DecodeError::Invalid { what: "meta record", why: "the protobuf message is corrupt" };
    let record = proto::Record::decode(r.rest(RECORD)).map_err(|_| damaged)?;
    if record.kind.is_none() {
        return Err(DecodeError::Unknown { what: "meta record kind", value: 0 });
    }
    Ok(Stored { revision, record })
}

/// Whether a row of family `metadata` is meant as a record. A client may give its key such a name,
/// but the value of a user key never begins with this version.
pub fn is_record(key: &[u8], value: &[u8]) -> bool {
    value.first() == Some(&VERSION) && Name::of_key(key).is_ok()
}

/// Whether the command of a log entry changes records. The entry does not say whose it is, but no
/// Redis command reads as this message: its field 2 has another wire type.
pub fn is_command(command: &[u8]) -> bool {
    proto::WriteRequest::decode(command).is_ok_and(|request| {
        let mut changes = request.writes.iter().flat_map(|write| &write.changes);
        changes.any(|change| change.name.starts_with(PREFIX))
    })
}
