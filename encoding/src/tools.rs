//! What tools ask of a Redis server, and its responses, generated from `proto/tools.proto`.
//!
//! A tool builds a [`ToolRequest`], which travels through the inspection service as a [`Request`],
//! or to release 0.1.7 as a [`Question`].

mod question;

mod schema {
    #![expect(missing_docs, reason = "`proto/tools.proto` documents what is not obvious")]
    include!(concat!(env!("OUT_DIR"), "/neokv.tools.rs"));
}

use std::fmt;

pub use self::question::Question;
pub use self::schema::request::ToolRequest;
pub use self::schema::response::Refusal;
pub use self::schema::*;
use crate::slot::SlotRange;

/// Release 0.1.7 knows a refusal by this text.
impl fmt::Display for Refusal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Refusal::Unfinished(()) => "the step has made progress, and must be sent again",
            Refusal::ClusterMode(()) => "this store runs in cluster mode",
        })
    }
}

impl std::error::Error for Refusal {}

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
