//! RANDOMKEY over several Regions.
//!
//! Each Region draws one of its keys. A Region's key then wins with a chance in proportion to that
//! Region's DBSIZE, so all keys have the same chance however unevenly they are spread.

use std::mem;

use neokv_commands::command::keys::draw_by_weight;
use neokv_commands::command::server::dbsize;
use neokv_raftstore::SplitMix64;
use neokv_resp::Reply;

use super::Reader;
use crate::command::declare::Merge;
use crate::server::driver::Failed;
use crate::server::responder::Outcome;
use crate::server::routing::destination::Destination;

impl Reader<'_> {
    /// Runs RANDOMKEY. `each_reply` must put the replies of the Regions into an array.
    pub(super) async fn draw_key(
        &mut self,
        regions: Vec<Destination>,
        each_reply: Merge,
    ) -> Result<Outcome, Failed> {
        let keeps_reply = mem::replace(&mut self.keeps_reply, true);
        let outcome = self.draw_kept(regions, each_reply).await;
        self.keeps_reply = keeps_reply;
        outcome
    }

    /// The same, with a reader that hands its replies over.
    async fn draw_kept(
        &mut self,
        regions: Vec<Destination>,
        each_reply: Merge,
    ) -> Result<Outcome, Failed> {
        let keys = match self.read_every(regions.clone(), each_reply).await? {
            Outcome::Reply(Ok(Reply::Array(keys))) => keys,
            failure => return Ok(failure),
        };
        let counts = match self.count_keys(regions, each_reply).await? {
            Outcome::Reply(Ok(Reply::Array(counts))) => counts,
            failure => return Ok(failure),
        };
        let weight = |(key, count): &(Reply, Reply)| match (key, count) {
            (Reply::Nil, _) => 0,
            // The Region may have lost its last key since the draw.
            (_, Reply::Integer(count)) => count.unsigned_abs().max(1),
            _ => 1,
        };
        let candidates = Vec::from_iter(keys.into_iter().zip(counts));
        // The Regions have drawn by other numbers than this one.
        let mut random = SplitMix64::new(!self.request.seed);
        let drawn = draw_by_weight(&candidates, weight, &mut random);
        Ok(Outcome::Reply(Ok(drawn.map_or(Reply::Nil, |(key, _)| key.clone()))))
    }

    /// Runs DBSIZE in place of the reader's command.
    async fn count_keys(
        &mut self,
        regions: Vec<Destination>,
        each_reply: Merge,
    ) -> Result<Outcome, Failed> {
        let args = mem::replace(self.request.args, vec!["DBSIZE".into()]);
        let handler = mem::replace(&mut self.handler, dbsize);
        let counts = self.read_every(regions, each_reply).await;
        *self.request.args = args;
        self.handler = handler;
        counts
    }
}
