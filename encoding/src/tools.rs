//! What tools ask of a Redis server, and its responses, generated from `proto/tools.proto`.
//!
//! A tool builds a [`ToolRequest`], which travels through the inspection service as a [`Question`].

mod question;

mod schema {
    #![expect(missing_docs, reason = "`proto/tools.proto` documents what is not obvious")]
    include!(concat!(env!("OUT_DIR"), "/neokv.tools.rs"));
}

pub use self::question::Question;
pub use self::schema::request::ToolRequest;
pub use self::schema::*;
use crate::slot::SlotRange;

/// The failure of [`ToolRequest::CheckDatabases`].
pub const CLUSTER_MODE: &str = "this store runs in cluster mode";

/// The failure of a step that has used up its time. It goes on when it is sent again.
pub const UNFINISHED: &str = "the step has made progress, and must be sent again";

impl From<SlotRange> for Slots {
    fn from(slots: SlotRange) -> Slots {
        Slots { start: slots.start.into(), end: slots.end.into() }
    }
}

impl Slots {
    /// Returns the range, or `None` if it is invalid.
    pub fn range(self) -> Option<SlotRange> {
        SlotRange::new(self.start.try_into().ok()?, self.end.try_into().ok()?)
    }
}
