//! The calls of a request across Regions, which a [`participant`] answers here or on another store.

use neokv_raftstore::{ProposeError, ReadError};

use super::Leader;
use crate::peers::rpc::{Body, Head, MOST_BYTES, Response};
use crate::server::routing::destination::{Destination, Replica};
use crate::server::spanning::participant;

impl Leader<'_> {
    /// How much of this room one answer may fill. One that crosses the network has a limit too.
    pub(crate) fn reply_room(&self, room: u64) -> u64 {
        if self.to.is_elsewhere() { room.min(MOST_BYTES) } else { room }
    }

    /// Makes a call that changes no data.
    pub(crate) async fn ask(&self, head: Head, body: Body) -> Result<Response, ReadError> {
        let Destination { replica, descriptor } = &self.to;
        match replica {
            Replica::There(leader) => leader.ask_for(descriptor, head, body).await,
            Replica::Here(_) => {
                let answer = participant::answer(self.context, head, body).await;
                answer.map_err(|refusal| refusal.of_read(descriptor))
            }
        }
    }

    /// Makes a call that may change data. `None` if nothing has happened, and it may go again.
    pub(crate) async fn tell(
        &self,
        head: Head,
        body: Body,
    ) -> Result<Option<Response>, ProposeError> {
        let Destination { replica, descriptor } = &self.to;
        match replica {
            Replica::There(leader) => leader.write_for(descriptor, head, body).await,
            Replica::Here(_) => {
                let answer = participant::answer(self.context, head, body).await;
                answer.map(Some).map_err(|refusal| refusal.of_write(descriptor.id))
            }
        }
    }
}
