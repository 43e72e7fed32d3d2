//! Telling a client that caches which keys its request has read, and which writes are its own.
//!
//! The reply to such a request is an array of the client's reply and the [`Report`]. A request that
//! fails as a whole or must be routed again gets its plain reply.

use std::collections::BTreeSet;

use bytes::Bytes;
use neokv_resp::Reply;
use prost::Message;

use super::run::Run;
use crate::command::declare::keys::keys;
use crate::command::{CommandResult, Handler};
use crate::machine::{LogCommand, Statement};

/// Bytes that a reported key takes besides its name.
const OVERHEAD: u64 = 96;

/// What a request has done.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Report {
    /// The keys of the reads that it has run.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(crate) keys: Vec<Bytes>,
    /// The slots of its Region.
    #[prost(uint32, tag = "2")]
    pub(crate) start_slot: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) end_slot: u32,
    /// The versions of its writes.
    #[prost(uint64, tag = "4")]
    pub(crate) start_version: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) end_version: u64,
}

impl Report {
    /// Takes the report out of the reply to such a request, which leaves the client's reply.
    pub(crate) fn take(reply: &mut Reply) -> Option<Report> {
        let Reply::Array(parts) = reply else { return None };
        let (Some(Reply::Bulk(report)), Some(own)) = (parts.pop(), parts.pop()) else {
            return None;
        };
        *reply = own;
        Report::decode(report).ok()
    }
}

impl Run<'_> {
    /// Runs a request, and adds the report to its reply.
    pub(super) fn reported(&mut self, request: &LogCommand) -> CommandResult {
        let start_version = self.draft.next_version();
        self.read_keys = Some(BTreeSet::new());
        let (reply, keys) = (self.request(request), self.read_keys.take());
        let reply = reply?;
        if self.deferral.is_some() {
            return Ok(reply);
        }
        let slots = self.cx.descriptor.slots;
        let report = Report {
            keys: keys.into_iter().flatten().collect(),
            start_slot: slots.start.into(),
            end_slot: slots.end.into(),
            start_version,
            // Across Regions, the writes of others may have the same versions.
            end_version: if self.is_spanning() { start_version } else { self.draft.next_version() },
        };
        Ok(Reply::Array(vec![reply, Reply::Bulk(report.encode_to_vec().into())]))
    }

    /// Notes the keys of a read, if a report is wanted. They count as a part of the reply.
    pub(super) fn note_read(&mut self, Statement { command, args, .. }: &Statement) {
        if let (Some(read), Handler::Read(..)) = (&mut self.read_keys, command.handler) {
            for key in keys(command.keys, args) {
                if read.insert(key.clone()) {
                    self.draft.hold_bytes(key.len() as u64 + OVERHEAD);
                }
            }
        }
    }
}
