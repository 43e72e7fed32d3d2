//! Cases that depend on timing with real servers.

use neokv_rdb::{DumpBuilder, Element, ValueType};

use super::*;
use crate::error::MigrateError;

/// Sides on which every key is about to expire. The source has "a", and the target this value.
struct AboutToExpire(Option<&'static str>);

impl Sides for AboutToExpire {
    type Error = MigrateError;

    fn read(
        &mut self,
        side: Side,
        _: u64,
        requests: &[Request<'_>],
    ) -> Result<Vec<Value>, MigrateError> {
        let value = if side == Side::Source { Some("a") } else { self.0 };
        let reply = |request: &Request<'_>| match value {
            None => Value::Nil,
            Some(text) if request.words.starts_with(&[b"DUMP".as_slice()]) => {
                let mut builder = DumpBuilder::of(ValueType::String);
                builder.push(Element::Bytes(text.as_bytes())).unwrap();
                Value::Bulk(builder.finish().unwrap().into())
            }
            Some(_) => Value::Integer(1),
        };
        Ok(requests.iter().map(reply).collect())
    }

    fn has_field_expiry(&mut self) -> Result<bool, MigrateError> {
        Ok(false)
    }

    fn catch_up(&mut self) -> Result<BTreeSet<Key>, MigrateError> {
        Ok(BTreeSet::new())
    }

    fn is_round_due(&mut self) -> bool {
        false
    }

    fn show(&mut self, _: &str) {}

    fn note(&mut self, _: &str) {}
}

#[test]
fn a_key_that_is_about_to_expire_may_be_missing_but_not_different() {
    for (target, differs) in [(Some("a"), false), (None, false), (Some("b"), true)] {
        let rules = Rules {
            max_element_size: usize::MAX,
            skips_unsupported: false,
            allows_uncompared: false,
            allows_rounding: false,
            target_deadline: |ms| ms,
        };
        let mut comparison = Comparison::new(AboutToExpire(target), rules);
        comparison.source_keys(&BTreeSet::from([(0, b"lease".to_vec())])).unwrap();
        comparison.end_scans().unwrap();
        assert_eq!(comparison.differs(), differs, "{target:?}");
    }
}
