//! The cut of a backup, taken through the stores' inspection service.
//!
//! Unlike `neoctl`, it does not hold back commits first. A cut must be correct without that.

use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, RegionKind, UserKey};
use neokv_encoding::metadata::KeyRecord;
use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::{SLOTS, SlotRange};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::transport::Endpoint;

use self::proto::inspection_client::InspectionClient;
use self::proto::question::Kind;
use self::proto::{Answer, Empty, Get, Question};
use crate::machine::RAFT_PORT;
use crate::network::address;
use crate::scenario::Scenario;

#[allow(dead_code, clippy::enum_variant_names)]
mod proto {
    tonic::include_proto!("neokv.inspection");
}

const PAUSE_MS: u32 = 500;

/// How long a store may take to answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// The snapshots of the stores, which together have every slot as of one instant.
pub struct Cut(Vec<Store>);

struct Store {
    questions: mpsc::Sender<Question>,
    answers: tonic::Streaming<Answer>,
    /// The Regions that it has confirmed.
    slots: Vec<SlotRange>,
}

impl Cut {
    /// Makes one attempt.
    pub async fn take(scenario: &Scenario) -> Option<Cut> {
        let opening = scenario.stores().map(|host| timeout(PATIENCE, Store::open(host)));
        let opened = join_all(opening).await.into_iter().flatten().flatten();
        let paused = join_all(opened.map(Store::pause)).await.into_iter().flatten();
        let confirmed = join_all(paused.map(Store::confirm)).await;
        let stores = Vec::from_iter(confirmed.into_iter().flatten());
        (0..SLOTS).all(|slot| stores.iter().any(|it| it.has(slot))).then_some(Cut(stores))
    }

    /// The number in a key of database 0, or 0 if there is none. `None` if its store is silent.
    pub async fn number(&mut self, key: &str) -> Option<i64> {
        let key = UserKey::new(0, key.to_owned().into());
        let store = self.0.iter_mut().find(|it| it.has(key.slot))?;
        let row = store.get(Family::Metadata, &key.metadata()).await?;
        let Ok(KeyRecord::Inline { value, .. }) = KeyRecord::decode(&row) else { return Some(0) };
        Some(String::from_utf8_lossy(value).parse().unwrap_or(0))
    }
}

impl Store {
    async fn open(host: usize) -> Option<Store> {
        let endpoint =
            Endpoint::from_shared(format!("http://{}", address(host, RAFT_PORT))).ok()?;
        let connector = neokv_net::Connector::new(PATIENCE);
        let channel = endpoint.connect_with_connector(connector).await.ok()?;
        let (questions, mut asked) = mpsc::channel(1);
        let asked = futures_util::stream::poll_fn(move |cx| asked.poll_recv(cx));
        let answers = InspectionClient::new(channel).session(asked).await.ok()?.into_inner();
        Some(Store { questions, answers, slots: Vec::new() })
    }

    async fn pause(mut self) -> Option<Store> {
        self.ask(Kind::PauseWrites(PAUSE_MS)).await.map(|_| self)
    }

    async fn confirm(mut self) -> Option<Store> {
        for region in self.ask(Kind::Confirm(Empty {})).await?.regions {
            let key = key::region(region, RegionKind::Descriptor);
            let row = self.get(Family::Region, &key).await?;
            self.slots.push(Descriptor::decode(&row).ok()?.slots);
        }
        Some(self)
    }

    fn has(&self, slot: u16) -> bool {
        self.slots.iter().any(|slots| slots.contains(slot))
    }

    /// The value of a row, which is empty if there is none.
    async fn get(&mut self, family: Family, key: &[u8]) -> Option<Vec<u8>> {
        let get = Get { family: family.name().into(), key: key.to_vec(), behind: false };
        Some(self.ask(Kind::Get(get)).await?.rows.pop().unwrap_or_default().value)
    }

    async fn ask(&mut self, kind: Kind) -> Option<Answer> {
        self.questions.send(Question { kind: Some(kind) }).await.ok()?;
        let answer = timeout(PATIENCE, self.answers.message()).await.ok()?.ok()?;
        answer.filter(|it| it.failure.is_none())
    }
}
