//! Which Regions a command goes to, and the reply when it is not served here.
//!
//! A command's declaration says which Regions it concerns
//! ([`Scope`]): the one of its keys, the one of a slot, or every one. The bytes of a key decide its
//! slot, and a slot belongs to one Region:
//!
//! | situation | answer |
//! | --- | --- |
//! | all keys in one Region that is led here | it runs |
//! | `--cluster-mode`, keys of different slots | `CROSSSLOT Keys in request don't hash to the …` |
//! | keys in different Regions | the same, unless requests may [span](super::spanning) Regions |
//! | no Region for the slot | `CLUSTERDOWN Hash slot not served` |
//! | another store leads the Region | `MOVED slot address`; CLUSTERDOWN if that is unknown |
//! | the same, and the replica here has stopped or its disk is full | the same |
//! | the same, for a client that knows of no cluster (`--proxy`) | that store runs it |
//! | the same, for a read after READONLY, with a replica here | it runs |
//! | it leads, but may not serve yet | `TRYAGAIN`: nothing happened, ask again |
//! | too much waits | `BUSY`: nothing happened |
//! | the disk is full | `OOM`: nothing happened |
//! | the outcome of a write is unknown | `ERR outcome unknown`: it may have happened |
//! | its Region is being split, or is about to serve | it waits a little; then one of the above |
//! | the majority of its Region does not answer | `TRYAGAIN`, after the deadline of the Region |
//!
//! **Every Region** means those that this node leads, or with `--proxy` or `--whole-keyspace` all
//! of them: what other stores lead is then run there ([`remote`](crate::server::remote)). If a
//! leader is unknown the command waits, and then fails: it never answers for a part.
//!
//! # Regions change meanwhile
//!
//! A route may be wrong a moment later: the Region may have been split, or removed from this store.
//! So every route names the descriptor that it was made from, the Region compares the epoch when
//! the command runs, and a command that comes back is routed again. The client notices only a
//! delay, unless the wait exceeds the limit of the [`driver`](super::driver).

pub mod destination;
pub(crate) mod refusals;
pub(crate) mod scope;

use neokv_encoding::slot::{SLOTS, SlotRange, slot_of};
use neokv_raftstore::ReadError;
use neokv_resp::Reply;

use self::destination::{Destination, descriptor_of};
use self::refusals::{CROSSSLOT, moved, no_leader, not_served};
pub use self::refusals::{NoRoute, changing, read_refused, write_refused};
pub use super::driver::RouteWait;
use crate::command::declare::keys::keys;
use crate::command::declare::{Merge, Role, Scope};
use crate::command::{Args, Command, Handler};
use crate::peers::topology::{RegionInfo, Topology};
use crate::server::Context;
use crate::state::slots::SlotSet;

/// Finds Regions for one connection. It remembers those that it has found, but only for a batch of
/// commands, because Regions change.
///
/// Until it forgets, the same slot leads to the same Region. So two writes to one key that are
/// routed one after the other go to the same Region and keep their order there.
#[derive(Default)]
pub struct Router {
    /// Sorted by their first slots.
    known: Vec<Destination>,
}

/// Where a command runs.
pub(crate) enum Target<'r> {
    /// In one Region.
    One(Place<'r>),
    /// In several or none, whose replies become one.
    Every(Vec<Destination>, Merge),
    /// Its keys are in several Regions, so this store [coordinates](super::spanning) it.
    Spanning,
}

/// One Region, and why a command goes there.
pub struct Place<'r> {
    /// The Region.
    pub destination: &'r Destination,
    /// The slot of the command, for MOVED.
    pub slot: u16,
}

/// What a connection has said about where its commands may run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// READONLY: reads may go to a replica that does not lead.
    pub readonly: bool,
    /// ASKING: the next command may go to a replica that does not lead.
    pub asking: bool,
}

impl Access {
    /// Whether the command may go to a replica that does not lead.
    fn allows_follower(self, command: &Command) -> bool {
        self.asking || (self.readonly && matches!(command.handler, Handler::Read(..)))
    }
}

impl Router {
    /// Forgets the Regions: at the end of a batch, and when a command came back.
    pub fn forget(&mut self) {
        self.known.clear();
        // An idle connection keeps room for a few.
        self.known.shrink_to(4);
    }

    /// The Regions that `command` goes to with these arguments.
    pub(crate) fn target(
        &mut self,
        context: &Context,
        command: &Command,
        args: &Args,
        access: Access,
    ) -> Result<Target<'_>, NoRoute> {
        match command.scope() {
            // The Region of the first key; the other keys must be there too.
            Scope::Keys => {
                let slots = || keys(command.keys, args).map(|key| slot_of(key));
                let mut others = slots();
                let slot = others.next().unwrap_or(0);
                let found = self.find(context, command, slot, access.allows_follower(command));
                // Otherwise the handler refuses the keys that a pattern names in another Region.
                let has_patterns = command.keys.len() > 1 && context.services.may_span();
                if let Ok(destination) = found
                    && has_all(context, destination, slot, others)
                    && (!has_patterns
                        || has_all(context, destination, slot, unnamed_slots(command, args)))
                {
                    return Ok(Target::One(Place { destination, slot }));
                }
                let all = slots().chain(unnamed_slots(command, args));
                check_spanning(context, found.err(), Some(all)).map(|()| Target::Spanning)
            }
            Scope::EveryRegion(merge) => {
                let mut regions = regions_of(context, &scope::slots(context)?)?;
                if regions.len() != 1 {
                    return Ok(Target::Every(regions, merge));
                }
                // A single Region needs no merge.
                let only = regions.pop().ok_or_else(not_served)?;
                let slot = only.descriptor.slots.start;
                Ok(Target::One(Place { destination: self.remember(only), slot }))
            }
            Scope::Slot(slot_of) => {
                // Without a slot the handler refuses the command, in any Region.
                let slot = slot_of(args).unwrap_or(0);
                let destination =
                    self.find(context, command, slot, access.allows_follower(command))?;
                Ok(Target::One(Place { destination, slot }))
            }
            // Such commands run on the connection and are not routed.
            Scope::Server => Err(not_served()),
        }
    }

    /// Where a transaction, a script or a blocking command with keys in these slots runs. Without
    /// any, in a Region that is led here if there is one. It is never [`Target::Every`].
    pub(crate) fn target_of_slots<S: Iterator<Item = u16>>(
        &mut self,
        context: &Context,
        command: &Command,
        slots: impl Fn() -> S,
        allows_follower: bool,
    ) -> Result<Target<'_>, NoRoute> {
        let mut others = slots();
        let Some(slot) = others.next() else {
            let mut regions = every_region(context)?;
            let at = regions.iter().position(|region| !region.is_elsewhere()).unwrap_or(0);
            let region = regions.drain(at..).next().ok_or_else(not_served)?;
            let slot = region.descriptor.slots.start;
            return Ok(Target::One(Place { destination: self.remember(region), slot }));
        };
        let found = self.find(context, command, slot, allows_follower);
        if let Ok(destination) = found
            && has_all(context, destination, slot, others)
        {
            return Ok(Target::One(Place { destination, slot }));
        }
        // The connection sends each Region a WATCH of its own.
        let all = (!command.is(Role::Watches)).then(slots);
        check_spanning(context, found.err(), all).map(|()| Target::Spanning)
    }

    /// The Region of a slot: a known one, or a new look-up.
    pub(crate) fn find(
        &mut self,
        context: &Context,
        command: &Command,
        slot: u16,
        allows_follower: bool,
    ) -> Result<&Destination, NoRoute> {
        let after = self.known.partition_point(|known| known.descriptor.slots.start <= slot);
        let below = after.wrapping_sub(1);
        let is_known = self.known.get(below).is_some_and(|known| {
            let is_served = !known.is_elsewhere() || forwards(context, command);
            known.descriptor.slots.contains(slot) && is_served
        });
        if is_known {
            return self.known.get(below).ok_or_else(not_served);
        }
        let is_forwarded = forwards(context, command);
        Ok(self.remember(region_of_slot(context, slot, is_forwarded, allows_follower)?))
    }

    fn remember(&mut self, found: Destination) -> &Destination {
        let start = found.descriptor.slots.start;
        let at = self.known.binary_search_by_key(&start, |known| known.descriptor.slots.start);
        let at = at.inspect(|at| drop(self.known.remove(*at))).unwrap_or_else(|at| at);
        self.known.insert_mut(at, found)
    }
}

/// Whether a command runs on the node that leads its Region, if that is another one: those about
/// slots or without keys do always, those about keys for clients that know of no cluster. Who
/// knows of it is told where to go.
pub fn forwards(context: &Context, command: &Command) -> bool {
    context.proxy || matches!(command.scope(), Scope::Slot(_) | Scope::EveryRegion(_))
}

/// Whether a command is about all keys of a database, as KEYS, SCAN and the flushes are.
pub(crate) fn needs_all_keys(command: &Command) -> bool {
    matches!(command.scope(), Scope::EveryRegion(_)) || command.is(Role::ScansSlots)
}

/// The lowest and the highest slot of the keys that a call's patterns may name.
pub(crate) fn unnamed_slots(command: &Command, args: &Args) -> impl Iterator<Item = u16> + use<> {
    let names_keys = command.unnamed_keys.is_some_and(|denial| denial(args).is_some());
    let words = if names_keys { args } else { &[] };
    let prefixes = words.iter().filter_map(|it| it.get(..it.iter().position(|it| *it == b'*')?));
    let ranges = prefixes.map(|prefix| match neokv_encoding::slot::hash_tag(prefix) == prefix {
        true => [0, SLOTS - 1],
        false => [slot_of(prefix); 2],
    });
    ranges.reduce(|[a, b], [low, high]| [low.min(a), high.max(b)]).into_iter().flatten()
}

/// The leader of a slot, on whichever store.
pub(crate) fn leader_of_slot(context: &Context, slot: u16) -> Result<Destination, NoRoute> {
    region_of_slot(context, slot, true, false)
}

/// The Region of a slot, if this node may run a command there.
fn region_of_slot(
    context: &Context,
    slot: u16,
    is_forwarded: bool,
    allows_follower: bool,
) -> Result<Destination, NoRoute> {
    let elsewhere = || context.topology.region_of_slot(slot).filter(|info| !info.is_here);
    let Some(region) = context.store.region_of_slot(slot) else {
        // It is elsewhere, or nowhere for the moment of a split.
        let info = elsewhere().ok_or_else(no_leader)?;
        return region_elsewhere(context, slot, is_forwarded, &info);
    };
    let descriptor = region.descriptor();
    if !descriptor.slots.contains(slot) {
        return Err(NoRoute::NotYet(changing()));
    }
    if let Err(error) = region.read_now(descriptor.epoch) {
        // The replica here has stopped, or its disk is full: the routes say who leads.
        if !region.is_informed()
            && let Some(info) = elsewhere()
        {
            return region_elsewhere(context, slot, is_forwarded, &info);
        }
        if let ReadError::NotLeader { leader, .. } = error
            && is_forwarded
        {
            return Destination::elsewhere(context, descriptor, leader).ok_or_else(no_leader);
        }
        check_replica(&*context.topology, slot, &error, allows_follower)?;
    }
    Ok(Destination::here(region, descriptor))
}

/// A Region without a replica here that could serve it.
fn region_elsewhere(
    context: &Context,
    slot: u16,
    is_forwarded: bool,
    info: &RegionInfo,
) -> Result<Destination, NoRoute> {
    if is_forwarded {
        let destination = Destination::elsewhere(context, descriptor_of(info), info.leader);
        return destination.ok_or_else(no_leader);
    }
    // The client would only come back: nobody leads it, or an old route says that we do.
    if info.leader.is_none() || info.is_led_here {
        return Err(no_leader());
    }
    Err(NoRoute::Refused(moved(&*context.topology, slot, info.leader)))
}

/// Whether a command goes to a replica that may not read its Region at once, for this reason.
///
/// # Errors
/// [`NoRoute`].
pub fn check_replica(
    topology: &dyn Topology,
    slot: u16,
    error: &ReadError,
    allows_follower: bool,
) -> Result<(), NoRoute> {
    match error {
        // It leads, with other voters: a read asks the majority later.
        ReadError::NeedsQuorum { .. } => Ok(()),
        // The replica decides itself: after READONLY it answers reads. All else it refuses with
        // NotLeader, which becomes MOVED to the leader.
        ReadError::NotLeader { leader: Some(_), .. } if allows_follower => Ok(()),
        // The client is sent to the leader, or told that the Region has stopped.
        ReadError::NotLeader { leader: Some(_), .. } | ReadError::Stopped { .. } => {
            Err(NoRoute::Refused(read_refused(topology, slot, error)))
        }
        // It starts, changes its shape, or elects a leader. Without a leader a follower cannot
        // serve either: it has nobody to ask how far it must have applied.
        _ => Err(NoRoute::NotYet(read_refused(topology, slot, error))),
    }
}

/// Every Region, in the order of their slots, each with the node that leads it.
///
/// # Errors
/// [`NoRoute::NotYet`] while a split is under way or a leader is unknown, so that every slot is
/// covered exactly once.
pub fn every_region(context: &Context) -> Result<Vec<Destination>, NoRoute> {
    regions_of(context, &SlotSet::all())
}

/// Like [`every_region`], for the Regions that have any of these slots.
pub(crate) fn regions_of(context: &Context, slots: &SlotSet) -> Result<Vec<Destination>, NoRoute> {
    // The end of the slots seen so far: the next Region must begin there.
    let mut covered = 0;
    let mut regions = Vec::new();
    for info in context.topology.regions() {
        if info.slots.start != covered {
            return Err(no_leader());
        }
        covered = info.slots.end;
        if !slots.overlaps(info.slots) {
            continue;
        }
        let Some(region) = context.store.region(info.id).filter(|_| info.is_here) else {
            let destination = Destination::elsewhere(context, descriptor_of(&info), info.leader);
            regions.push(destination.ok_or_else(no_leader)?);
            continue;
        };
        let descriptor = region.descriptor();
        if descriptor.slots != info.slots {
            return Err(NoRoute::NotYet(changing()));
        }
        // A replica knows its leader sooner than others do. One that knows none is asked all the
        // same, and refuses.
        let destination = match region.read_now(descriptor.epoch) {
            Err(ReadError::NotLeader { leader: Some(leader), .. }) => {
                Destination::elsewhere(context, descriptor, Some(leader)).ok_or_else(no_leader)?
            }
            _ => Destination::here(region, descriptor),
        };
        regions.push(destination);
    }
    if covered != SlotRange::ALL.end {
        return Err(no_leader());
    }
    Ok(regions)
}

/// Whether the other keys are with the first one: in cluster mode in its slot, otherwise in its
/// Region.
fn has_all(
    context: &Context,
    destination: &Destination,
    first: u16,
    mut others: impl Iterator<Item = u16>,
) -> bool {
    let slots = destination.descriptor.slots;
    match context.cluster_mode {
        true => others.all(|slot| slot == first),
        false => slots == SlotRange::ALL || others.all(|slot| slots.contains(slot)),
    }
}

/// Checks that a request which no single Region takes can run as a spanning one. `first` is why
/// its first key has no route, and `slots` is `None` if its command never spans.
#[cold]
fn check_spanning(
    context: &Context,
    first: Option<NoRoute>,
    slots: Option<impl Iterator<Item = u16>>,
) -> Result<(), NoRoute> {
    let spans = |slots| spans_regions(context, slots);
    match (first, slots.filter(|_| context.services.may_span()).map(spans)) {
        // The coordinator waits for a Region that is not ready.
        (None | Some(NoRoute::NotYet(_)), Some(true)) => Ok(()),
        (Some(why), _) => Err(why),
        // The Regions have just merged, or the lowest has no leader.
        (None, Some(false)) => Err(NoRoute::NotYet(changing())),
        (None, None) => {
            context.services.count_cross_region();
            Err(NoRoute::Refused(Reply::error(CROSSSLOT)))
        }
    }
}

/// Whether these slots are known to be in several Regions.
fn spans_regions(context: &Context, slots: impl Iterator<Item = u16>) -> bool {
    let (low, high) = slots.fold((u16::MAX, 0), |(low, high), it| (it.min(low), it.max(high)));
    low < high && leader_of_slot(context, low).is_ok_and(|it| high >= it.descriptor.slots.end)
}

#[cfg(test)]
mod tests {
    use neokv_raftstore::ProposeError;

    use super::*;
    use crate::command::table::lookup;
    use crate::server::routing::refusals::NOT_SERVED;
    use crate::testing::FixedTopology;

    fn text(reply: Reply) -> String {
        let Reply::Error(text) = reply else { panic!("expected an error, got {reply:?}") };
        text.into_owned()
    }

    #[test]
    fn every_refusal_has_the_code_that_clients_act_on() {
        let write = |error: ProposeError| text(write_refused(&FixedTopology, 42, &error));
        let read = |error: ReadError| text(read_refused(&FixedTopology, 42, &error));
        assert_eq!(
            write(ProposeError::NotLeader { region: 1, leader: Some(7) }),
            "MOVED 42 10.0.0.7:6379"
        );
        assert_eq!(
            read(ReadError::NotLeader { region: 1, leader: Some(7) }),
            "MOVED 42 10.0.0.7:6379"
        );
        assert_eq!(write(ProposeError::NotLeader { region: 1, leader: Some(8) }), NOT_SERVED);
        assert_eq!(read(ReadError::NotLeader { region: 1, leader: None }), NOT_SERVED);
        let code = |text: String| text.split(' ').next().unwrap().to_owned();
        assert_eq!(code(write(ProposeError::NotReady { region: 1, why: "it starts" })), "TRYAGAIN");
        assert_eq!(code(read(ReadError::NotReady { region: 1, why: "it starts" })), "TRYAGAIN");
        assert_eq!(code(write(ProposeError::Busy { region: 1, waiting: 5 })), "BUSY");
        assert_eq!(code(write(ProposeError::NoSpace)), "OOM");
        assert_eq!(code(write(ProposeError::TooBig { bytes: 2, limit: 1 })), "ERR");
        assert_eq!(
            code(write(ProposeError::Stopped { region: 1, why: "damage".into() })),
            "CLUSTERDOWN"
        );
        assert_eq!(
            code(read(ReadError::Stopped { region: 1, why: "damage".into() })),
            "CLUSTERDOWN"
        );
    }

    #[test]
    fn moved_names_an_ipv6_address_without_brackets() {
        struct Ipv6;
        impl Topology for Ipv6 {
            fn regions(&self) -> Vec<RegionInfo> {
                Vec::new()
            }
            fn region_of_slot(&self, _: u16) -> Option<RegionInfo> {
                None
            }
            fn nodes(&self) -> Vec<crate::peers::topology::NodeInfo> {
                Vec::new()
            }
            fn address(&self, _: u64) -> Option<String> {
                Some("[fd00::7]:6379".to_owned())
            }
        }
        assert_eq!(text(moved(&Ipv6, 42, Some(7))), "MOVED 42 fd00::7:6379");
    }

    #[test]
    fn readonly_lets_reads_go_to_a_follower_and_asking_any_command() {
        let [get, set] = ["get", "set"].map(|name| lookup(name.as_bytes()).unwrap());
        let allowed = |readonly: bool, asking: bool| {
            let access = Access { readonly, asking };
            [get, set].map(|command| access.allows_follower(command))
        };
        assert_eq!(allowed(false, false), [false, false]);
        assert_eq!(allowed(true, false), [true, false]);
        assert_eq!(allowed(false, true), [true, true]);
        assert_eq!(allowed(true, true), [true, true]);
    }

    /// During an election a command waits, whether or not a follower may serve it.
    #[test]
    fn only_a_follower_that_knows_its_leader_may_be_asked() {
        let check = |error: &ReadError, allows_follower: bool| {
            check_replica(&FixedTopology, 42, error, allows_follower)
        };
        let led = ReadError::NotLeader { region: 1, leader: Some(7) };
        assert!(check(&led, true).is_ok());
        let Err(NoRoute::Refused(reply)) = check(&led, false) else { panic!("it runs") };
        assert_eq!(text(reply), "MOVED 42 10.0.0.7:6379");
        let electing = ReadError::NotLeader { region: 1, leader: None };
        for allows_follower in [false, true] {
            let waits = matches!(check(&electing, allows_follower), Err(NoRoute::NotYet(_)));
            assert!(waits, "allows_follower: {allows_follower}");
        }
        assert!(check(&ReadError::NeedsQuorum { region: 1 }, false).is_ok());
    }

    #[test]
    fn an_unknown_outcome_says_that_the_write_may_have_happened() {
        let unknown = ProposeError::Unknown { why: "leader lost".into() };
        let text = text(write_refused(&FixedTopology, 0, &unknown));
        assert_eq!(
            text,
            "ERR outcome unknown: leader lost. Check whether the write was applied before retrying"
        );
    }
}
