//! What the lessons on a cluster share: starting it, and waiting for its state.

use super::class::{Class, Result};
use crate::environment::now_ms;
use crate::playground::network::Network;
use crate::playground::{Playground, until};
use crate::survey::{Region, Survey, Surveyor};

/// Shows the introduction, and starts a cluster with this many Regions.
pub(super) fn start_cluster(
    class: &mut Class<'_>,
    playground: &mut Playground,
    regions: u16,
    text: &str,
) -> Result {
    class.say(text)?;
    let count = if regions == 1 { "one Region".into() } else { format!("{regions} Regions") };
    class.say(&format!(
        "Starting a meta server and three stores with {count}. This takes a few seconds."
    ))?;
    playground.start_cluster(1, regions)?;
    class.target = playground.target();
    class.address = playground.address(1);
    Ok(())
}

/// Starts a cluster with one Region and writes a key. Returns the id of the Region.
pub(super) fn begin(class: &mut Class<'_>, playground: &mut Playground, text: &str) -> Result<u64> {
    start_cluster(class, playground, 1, text)?;
    class.redis("SET colour red")?;
    let id = settled(class, 3)?.0.descriptor.id;
    class.neoctl(&format!("region peers {id}")).map(|()| id)
}

/// Surveys the cluster until `find` returns something.
pub(super) fn observe<T>(
    class: &Class<'_>,
    what: &str,
    mut find: impl FnMut(Survey) -> Option<T>,
) -> Result<T> {
    let mut surveyor = Surveyor::new(&class.target)?;
    until(what, || Ok(find(surveyor.survey(now_ms())?)))
}

/// Whether a Region has a leader, and this many of its voters have applied all of the log.
pub(super) fn is_settled(region: &Region, replicas: usize) -> bool {
    let end = (term(region), region.most(|it| it.last));
    let level =
        region.replicas.values().filter(|it| (it.term, it.applied) == end && it.role != "learner");
    region.leader().is_some() && level.count() >= replicas
}

/// Waits until the first Region [`is_settled`]. Returns it and the store of its leader, to which
/// Redis commands go from now on.
pub(super) fn settled(class: &mut Class<'_>, replicas: usize) -> Result<(Region, u64)> {
    let (region, leader, clients) = observe(class, "the replicas agree", |mut survey| {
        let region = survey.regions.into_values().next().filter(|it| is_settled(it, replicas))?;
        let leader = region.leader()?;
        Some((region, leader, survey.stores.remove(&leader)??))
    })?;
    class.address = clients.address;
    Ok((region, leader))
}

/// The newest term of a Region.
pub(super) fn term(region: &Region) -> u64 {
    region.most(|replica| replica.term)
}

/// Another one of the three stores.
pub(super) fn next_store(store: u64) -> u64 {
    store % 3 + 1
}

/// The Redis address of a store.
pub(super) fn address(playground: &Playground, store: u64) -> String {
    playground.address(u16::try_from(store).unwrap_or(1))
}

pub(super) fn kill(class: &mut Class<'_>, playground: &mut Playground, store: u64) -> Result {
    playground.process(&format!("store-{store}"))?.kill();
    class.typed(&format!("(store {store} is killed)"), "")
}

pub(super) fn restart(class: &mut Class<'_>, playground: &mut Playground, store: u64) -> Result {
    class.typed(&format!("(store {store} is restarted)"), "")?;
    playground.process(&format!("store-{store}"))?.start()
}

pub(super) fn heal(class: &mut Class<'_>, network: &Network) -> Result {
    network.heal();
    class.typed("(the partition heals)", "")
}
