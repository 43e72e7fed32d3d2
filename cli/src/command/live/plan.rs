//! What a change would do, in words: for `--dry-run`, and for whoever has not said `--write`.

use neokv_meta::api::change_request::Change;
use neokv_meta::api::{ChangeRegion, ChangeSettings, MergeRegions, SplitRegion};

use crate::args::{OnStore, PutNamespace, RegionChange, Store};
use crate::error::CliError;
use crate::guard::Plan;
use crate::model::ClusterModel;
use crate::output::Answer;
use crate::output::amount::Size;
use crate::output::table::Page;

/// Of a command that changes the store with this id.
pub(super) fn store(known: &ClusterModel, command: &Store, id: u64) -> Result<Plan, CliError> {
    let store = format!("store {id} at {}", known.store(id)?.record.client_address);
    Ok(match command {
        Store::Drain { .. } => Plan::new(format!("move all replicas off {store}")),
        Store::Evict { .. } => Plan::new(format!("move all leaders off {store}")),
        Store::Label { .. } => Plan::new(format!("replace the labels of {store}")),
        Store::Remove { .. } => Plan::removal(format!("permanently remove {store}"), id),
        _ => Plan::new(format!("let {store} accept replicas and leaders")),
    })
}

/// Of a change of a Region: the Regions that it names, what is asked of the meta servers, and the
/// plan.
pub(super) fn region(change: RegionChange) -> (Vec<u64>, Change, Plan) {
    let of = |region| ChangeRegion { region, ..ChangeRegion::default() };
    let (asked, plan) = match change {
        RegionChange::Transfer(OnStore { region, store }) => {
            let plan =
                Plan::new(format!("transfer leadership of Region {region} to store {store}"));
            (ChangeRegion { lead: Some(store), ..of(region) }, plan)
        }
        RegionChange::AddPeer { place: OnStore { region, store }, replace } => {
            let old = replace
                .map(|old| format!(", replacing the one on store {old}"))
                .unwrap_or_default();
            let plan = Plan::new(format!("add a replica of Region {region} on store {store}{old}"));
            (ChangeRegion { add: Some(store), remove: replace, ..of(region) }, plan)
        }
        RegionChange::RemovePeer(OnStore { region, store }) => {
            let effect = format!("remove the replica of Region {region} from store {store}");
            (ChangeRegion { remove: Some(store), ..of(region) }, Plan::removal(effect, region))
        }
        RegionChange::Split { region, at } => {
            let place =
                at.map_or("into two halves of similar size".into(), |at| format!("at slot {at}"));
            let plan = Plan::new(format!("split Region {region} {place}"));
            return (vec![region], Change::Split(SplitRegion { region, slot: at }), plan);
        }
        RegionChange::Merge { region: one, neighbour: other } => {
            let plan = Plan::new(format!("merge Regions {one} and {other}"));
            return (vec![one, other], Change::Merge(MergeRegions { one, other }), plan);
        }
    };
    (vec![asked.region], Change::Region(asked), plan)
}

/// Of `meta settings`; `None` if it only looks.
pub(super) fn settings(asked: &ChangeSettings) -> Option<Plan> {
    let switch = |what, is_on| format!("turn {what} {}", if is_on { "on" } else { "off" });
    let effects = [
        asked
            .replicas
            .map(|replicas| format!("set the number of replicas per Region to {replicas}")),
        asked.labels.as_ref().map(|it| format!("spread replicas across the labels {:?}", it.names)),
        asked.split_size.map(|size| match size {
            0 => "restore the default split size".to_owned(),
            size => format!("split Regions larger than {}", Size(size)),
        }),
        asked.split.map(|is_on| switch("splitting", is_on)),
        asked.merge.map(|is_on| switch("merging", is_on)),
        asked.min_regions.map(|count| format!("set the minimum number of Regions to {count}")),
        asked.store_limit.map(|count| format!("allow {count} concurrent operators per store")),
    ];
    effects.into_iter().flatten().reduce(|one, other| format!("{one}, and {other}")).map(Plan::new)
}

/// Of `namespace put`, which gives the namespace this name.
pub(super) fn namespace(known: &ClusterModel, asked: &PutNamespace, name: &str) -> Plan {
    let PutNamespace { id, reuse_keys, .. } = asked;
    Plan::new(match known.namespaces.contains_key(id) {
        false if *reuse_keys => {
            format!("create namespace {id} ({name:?}) with any keys that are left under its id")
        }
        false => format!("create namespace {id} ({name:?})"),
        true if asked.replaces_token() => {
            format!("change namespace {id} ({name:?}), and replace its token")
        }
        true => format!("change namespace {id} ({name:?})"),
    })
}

impl Answer for Plan {
    const SCHEMA: &'static str = "plan";

    fn page(&self, page: &mut Page) {
        page.text(&format!("This would {}.", self.effect));
        if self.confirmation.is_some() {
            page.text("This cannot be undone.");
        }
        page.dim("Dry run: nothing was changed. The actual request may still be rejected.");
    }
}
