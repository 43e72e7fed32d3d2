//! The leader's part in format levels, and in the marks of the stores.

use std::time::Duration;

use neokv_encoding::level;
use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};

use super::MetaService;
use crate::decide::levels;
use crate::records::{Draft, Records};
use crate::registry::MetaError;
use crate::silence;

/// A store must have reported this recently to be known to run its reported release.
const RECENT: Duration = Duration::from_secs(5);

/// How often the stores' marks are recorded while they change.
const RECORD_MARKS: Duration = Duration::from_secs(2);

impl MetaService {
    /// The highest level that each server supports, or [`level::BASE`] if that is not known, with a
    /// sentence about it.
    fn supported_levels(&self, records: &Records) -> Vec<(u32, String)> {
        let classify = |name: String, supported: Option<u32>| match supported {
            Some(level) => (level, format!("{name} supports up to level {level}")),
            None => (level::BASE, format!("{name} is unreachable; start or remove it")),
        };
        let monitor = self.registry.region().config().monitor.as_deref();
        let others = self.registry.members().into_iter().filter(|id| *id != self.registry.server());
        let servers = others.map(|id| {
            let status = monitor.and_then(|monitor| monitor.status(id));
            classify(format!("meta server {id}"), status.map(|status| status.max_level))
        });
        let (now, lead) = (self.now(), self.lead.lock());
        let stores = records.stores().filter(|(_, store)| !store.left).map(|(id, _)| {
            let reports = &lead.reports;
            let is_here = reports.has_heard(id) && now.saturating_sub(reports.heard(id)) < RECENT;
            let supported = reports.health(id).map_or(level::BASE, |health| health.max_level);
            classify(format!("store {id}"), is_here.then_some(supported))
        });
        servers.chain(stores).collect()
    }

    /// The highest level that all meta servers are known to support. An unreachable one counts as
    /// [`level::BASE`].
    pub(super) fn members_level(&self) -> u32 {
        let Some(monitor) = self.registry.region().config().monitor.as_deref() else {
            // Only servers that share a process, and so a release, run without a monitor.
            return level::MAX;
        };
        let others = self.registry.members().into_iter().filter(|id| *id != self.registry.server());
        let supported = |id| monitor.status(id).map_or(level::BASE, |status| status.max_level);
        others.map(supported).fold(level::MAX, u32::min)
    }

    /// The highest level that all servers are known to support.
    pub(super) fn supported_level(&self, records: &Records) -> u32 {
        let levels = self.supported_levels(records).into_iter().map(|(level, _)| level);
        levels.fold(level::MAX, u32::min).max(levels::target(records))
    }

    /// The servers that are not known to support a level, a sentence each.
    pub(super) fn level_obstacles(&self, records: &Records, to: u32) -> Vec<String> {
        let levels = self.supported_levels(records).into_iter();
        let is_obstacle = |level: u32| level.max(levels::target(records)) < to;
        levels.filter(|(level, _)| is_obstacle(*level)).map(|(_, why)| why).collect()
    }

    /// The servers that keep the cluster from its next level, a sentence each.
    pub(super) fn next_level_obstacles(&self, records: &Records) -> Vec<String> {
        if levels::active(records) >= level::FLOOR {
            return self.level_obstacles(records, level::MAX);
        }
        let target = levels::target(records);
        if target < level::FLOOR {
            return self.level_obstacles(records, level::FLOOR);
        }
        // The raise has begun, and waits for the stores' markers.
        let lead = self.lead.lock();
        let has_confirmed = |id| lead.reports.health(id).is_some_and(|it| it.level >= target);
        let late = records.stores().filter(|(id, store)| !store.left && !has_confirmed(*id));
        late.map(|(id, _)| format!("store {id} has not confirmed level {target}")).collect()
    }

    /// Starts the raise to [`level::FLOOR`] once every server is known to support it. A rebuild can
    /// bring a lower level back, so this is tried at every tick.
    pub(super) async fn raise_to_floor(&self, records: &Records) -> Result<(), MetaError> {
        let obstacles = |records: &Records| self.level_obstacles(records, level::FLOOR);
        if levels::target(records) >= level::FLOOR || !obstacles(records).is_empty() {
            return Ok(());
        }
        let split_size = self.wishes.settings.reshaping.split_size;
        let raise = |draft: &mut Draft<'_>| {
            // Once more, because a store may have joined since.
            levels::raise_to_floor(draft, &obstacles(draft.records()), split_size)
        };
        self.registry.edit(raise).await?;
        tracing::info!(level = level::FLOOR, "raising the format level, so that stores can serve");
        Ok(())
    }

    /// Activates the target level once every store has confirmed it.
    pub(super) async fn activate_level(&self, records: &Records) -> Result<(), MetaError> {
        if levels::active(records) == levels::target(records) {
            return Ok(());
        }
        let level_of = |id| self.lead.lock().reports.health(id).map_or(0, |health| health.level);
        self.registry.edit(|draft| Ok(levels::activate(draft, level_of))).await.map(drop)
    }

    /// Records the stores' newest marks, and that they are alive, for the next leader.
    pub(super) async fn record_marks(&self) -> Result<(), MetaError> {
        let now = self.now();
        let is_due = now >= self.lead.lock().marks_recorded + RECORD_MARKS;
        if !is_due {
            return Ok(());
        }
        self.lead.lock().marks_recorded = now;
        let recorded = self.registry.edit(|draft| {
            let (records, lead) = (draft.records(), self.lead.lock());
            for (id, store) in records.stores().filter(|(_, store)| !store.left) {
                let mark = lead.reports.marks.current(id, records);
                let due = silence::renewal_due(records, id, &self.wishes.settings);
                let renews = lead.reports.has_heard(id) && lead.reports.heard(id) > due;
                if mark != store.mark || renews || lead.excused.contains(&id) {
                    draft.put(Name::Store(id), Kind::Store(proto::Store { mark, ..store.clone() }));
                }
            }
            Ok(())
        });
        recorded.await?;
        self.lead.lock().excused.clear();
        Ok(())
    }
}
