//! What a tool asks a store about the journal of all namespaces, and what it is told.

use bytes::Bytes;

use super::id::Id;
use crate::error::DecodeError;

/// The stream from which clients read the journal.
pub const STREAM: &str = "__changes__";

/// Why the feed gives no changes. The texts are the replies to XREAD.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeedError {
    /// The journal is not enabled.
    #[error("ERR the change journal is off; enable it with CONFIG SET journal-retention 1d")]
    Off,
    /// Changes after the cursor are gone. It holds the oldest valid cursor.
    #[error(
        "CHANGESLOST {0} is the oldest valid ID; the journal was trimmed or restarted after the \
         given one, or that is from another copy of the data"
    )]
    Lost(Id),
    /// A Region holds the feed up, for this reason. A later attempt may succeed.
    #[error("TRYAGAIN the change feed is stalled: {0}")]
    Stalled(String),
}

/// A question to any store.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FeedRequest {
    /// Absent if it is unknown to this release.
    #[prost(oneof = "Ask", tags = "1, 2, 3")]
    pub ask: Option<Ask>,
    /// How long a read waits for a change, in milliseconds. The store waits a second at most.
    #[prost(uint32, tag = "4")]
    pub wait_ms: u32,
    /// IDs of records that the reader has seen. A read is refused unless the journal has them too.
    #[prost(string, repeated, tag = "5")]
    pub seen: Vec<String>,
    /// Whether [`Ask::Now`] answers as `$` does, with a cursor that names the newest record.
    #[prost(bool, tag = "6")]
    pub is_anchored: bool,
}

/// What a [`FeedRequest`] asks for.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Ask {
    /// The page after this ID.
    #[prost(string, tag = "1")]
    After(String),
    /// A cursor after every acknowledged write, and before every write that is sent after the
    /// reply. True: it is also not behind the slowest leader's clock.
    #[prost(bool, tag = "2")]
    Now(bool),
    /// The oldest valid cursor. This wakes no Region.
    #[prost(message, tag = "3")]
    Oldest(()),
}

/// The answer to a [`FeedRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct FeedReply {
    /// The cursor that was asked for. For a page, the feed's resolved timestamp.
    #[prost(string, tag = "1")]
    pub id: String,
    /// An encoded [`Page`](super::Page).
    #[prost(bytes = "bytes", tag = "2")]
    pub page: Bytes,
    #[prost(oneof = "Refusal", tags = "3, 4, 5")]
    refusal: Option<Refusal>,
    /// The state of the store that answers.
    #[prost(message, required, tag = "6")]
    pub report: Report,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Refusal {
    #[prost(message, tag = "3")]
    Off(()),
    #[prost(string, tag = "4")]
    Lost(String),
    #[prost(string, tag = "5")]
    Stalled(String),
}

impl FeedReply {
    /// A reply with this cursor and page, or this refusal.
    pub fn new(outcome: Result<(Id, Bytes), FeedError>, report: Report) -> FeedReply {
        let refusal = match outcome {
            Ok((id, page)) => return FeedReply { id: id.to_string(), page, refusal: None, report },
            Err(FeedError::Off) => Refusal::Off(()),
            Err(FeedError::Lost(oldest)) => Refusal::Lost(oldest.to_string()),
            Err(FeedError::Stalled(why)) => Refusal::Stalled(why),
        };
        FeedReply { refusal: Some(refusal), report, ..FeedReply::default() }
    }

    /// Its cursor, or its refusal.
    ///
    /// # Errors
    /// An ID is malformed.
    pub fn outcome(&self) -> Result<Result<Id, FeedError>, DecodeError> {
        Ok(match &self.refusal {
            None => Ok(self.id.parse()?),
            Some(Refusal::Off(())) => Err(FeedError::Off),
            Some(Refusal::Lost(oldest)) => Err(FeedError::Lost(oldest.parse()?)),
            Some(Refusal::Stalled(why)) => Err(FeedError::Stalled(why.clone())),
        })
    }
}

/// What one store knows about its part of the journal, and about its readers.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Report {
    /// Its `journal-retention`, in milliseconds; 0 if off.
    #[prost(uint64, tag = "1")]
    pub retention_ms: u64,
    /// Its `journal-size`.
    #[prost(uint64, tag = "2")]
    pub max_bytes: u64,
    /// Bytes in the lanes of the Regions that it leads, before compression.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// How far its slowest recent reader was behind the newest change, in milliseconds.
    #[prost(uint64, tag = "4")]
    pub reader_lag_ms: u64,
    /// How long its readers have been held up by a Region, in milliseconds.
    #[prost(uint64, tag = "5")]
    pub stalled_ms: u64,
    /// The reason, which names the Region.
    #[prost(string, tag = "6")]
    pub stall: String,
    /// Reads that it has refused with CHANGESLOST since it started.
    #[prost(uint64, tag = "7")]
    pub lost_reads: u64,
}
