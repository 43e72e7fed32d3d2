//! The work of `neoctl recover apply` on the surviving machines, with the same code.

use std::collections::BTreeMap;
use std::io;

use neokv_engine::{Durability, Engine, Options};
use neokv_inspect::Source;
use neokv_inspect::recover::EndOfLog;

use crate::machine::Machine;
use crate::operator::{Loss, regions, store_on};
use crate::trace;

/// Makes the newest survivor of each Region its only voter. Those stores are stopped for that.
pub fn apply(Loss { stores: lost, known }: &Loss, machines: &mut [Machine]) -> io::Result<()> {
    let store = |it: &Machine| store_on(known, it.context.host).filter(|id| !lost.contains(id));
    let mut survivors: BTreeMap<u64, &mut Machine> =
        machines.iter_mut().filter_map(|it| Some((store(it)?, it))).collect();
    for (region, _) in regions(known) {
        let mut ends = Vec::new();
        for peer in &region.peers {
            let Some(machine) = survivors.get(&peer.store) else { continue };
            let source = Source::open(&machine.dir(), 0).map_err(io::Error::other)?;
            ends.push(EndOfLog::read(&source, &region, peer));
        }
        let newest = EndOfLog::newest(ends).map_err(io::Error::other)?;
        let Some(end) = newest.filter(|end| !end.has_quorum(&region, lost)) else { continue };
        let Some(machine) = survivors.get_mut(&end.store) else { continue };
        machine.crash(false)?;
        let engine = Engine::open(&machine.dir(), &Options::default()).map_err(io::Error::other)?;
        let mut batch = engine.log_batch();
        end.make_only_voter(&region, &mut batch).ok_or(io::ErrorKind::InvalidData)?;
        engine.write_log(batch, Durability::Synced).map_err(io::Error::other)?;
        trace::note("operator", format!("recovered Region {} from store {}", region.id, end.store));
    }
    Ok(())
}
