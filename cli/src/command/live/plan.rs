//! What a change would do, in words: for `--dry-run`, and for whoever has not said `--write`.

use neokv_meta::api::{ChangeRegion, DescribeReply};

use super::stores;
use crate::args::{PutNamespace, RegionChange, Store};
use crate::error::CliError;
use crate::guard::Plan;
use crate::output::Answer;
use crate::output::table::Page;

/// Of a command that changes the store with this id.
pub(super) fn store(known: &DescribeReply, command: &Store, id: u64) -> Result<Plan, CliError> {
    let found = stores::described(known, id)?;
    let address = found.store.as_ref().map_or("", |store| &store.client_address);
    let store = format!("store {id} at {address}");
    Ok(match command {
        Store::Drain { .. } => Plan::new(format!("move all replicas off {store}")),
        Store::Evict { .. } => Plan::new(format!("move all leaders off {store}")),
        Store::Label { .. } => Plan::new(format!("replace the labels of {store}")),
        Store::Remove { .. } => Plan::removal(format!("remove {store} for good"), id),
        _ => Plan::new(format!("let {store} take replicas and leaders")),
    })
}

/// Of a change of a Region, with what is asked of the meta servers.
pub(super) fn region(change: RegionChange) -> (ChangeRegion, Plan) {
    let (RegionChange::Transfer(place)
    | RegionChange::AddPeer { place, .. }
    | RegionChange::RemovePeer(place)) = change;
    let (region, store) = (place.region, place.store);
    let mut asked = ChangeRegion { region, ..ChangeRegion::default() };
    let plan = match change {
        RegionChange::Transfer(_) => {
            asked.lead = Some(store);
            Plan::new(format!("let store {store} lead Region {region}"))
        }
        RegionChange::AddPeer { replace, .. } => {
            (asked.add, asked.remove) = (Some(store), replace);
            let old =
                replace.map(|old| format!(", in place of that on store {old}")).unwrap_or_default();
            Plan::new(format!("give Region {region} a replica on store {store}{old}"))
        }
        RegionChange::RemovePeer(_) => {
            asked.remove = Some(store);
            Plan::removal(
                format!("remove the replica of Region {region} from store {store}"),
                region,
            )
        }
    };
    (asked, plan)
}

/// Of `meta settings`; `None` if it only looks.
pub(super) fn settings(replicas: Option<u32>, labels: Option<&[String]>) -> Option<Plan> {
    let effects = [
        replicas.map(|replicas| format!("set the replicas of every Region to {replicas}")),
        labels.map(|labels| format!("keep replicas apart by the labels {labels:?}")),
    ];
    effects.into_iter().flatten().reduce(|one, other| format!("{one}, and {other}")).map(Plan::new)
}

/// Of `namespace put`.
pub(super) fn namespace(known: &DescribeReply, put: &PutNamespace) -> Plan {
    let PutNamespace { id, name, new_token, .. } = put;
    Plan::new(match known.namespaces.iter().any(|namespace| namespace.id == *id) {
        false => format!("make namespace {id}, {name:?}"),
        true if *new_token => format!("replace the token, name and limits of namespace {id}"),
        true => format!("replace the name and limits of namespace {id}"),
    })
}

impl Answer for Plan {
    const SCHEMA: &'static str = "plan";

    fn page(&self, page: &mut Page) {
        page.text(&format!("This would {}.", self.effect));
        if self.confirmation.is_some() {
            page.text("It cannot be taken back.");
        }
        page.dim("Nothing was changed. It may still be refused.");
    }
}
