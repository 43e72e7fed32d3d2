//! Reading the newest state of an engine.

use neokv_encoding::family::Family;

use super::{Engine, Inner};
use crate::base::error::Result;
use crate::base::range::{Direction, KeyRange};
use crate::read::cursor::Cursor;
use crate::read::{Read, Slice};

impl Read for Engine {
    fn may_be_locked(&self, slot: u16) -> bool {
        self.0.rows.observers.may_be_locked(slot, None)
    }

    #[inline]
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        Engine::get(self, family, key)
    }

    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>> {
        let Inner { db, rows, readers, .. } = &**self.0;
        Ok(Cursor::of_newest((db, rows, readers), family, range, direction))
    }
}
