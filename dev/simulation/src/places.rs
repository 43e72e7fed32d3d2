//! What happens at the servers' marked places, while the faults last.
//!
//! A seed draws for each place how often it misbehaves. A fault that is aimed at a place sets a
//! trap there: one of the next stores that come is held for a moment, clients send a burst into it,
//! and then the fault begins.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use neokv_engine::simulation::{self, Place, Simulator};

use crate::clock::{self, Disk};
use crate::scenario::{FAULTS, METAS, Plot, Scenario};
use crate::{pace, threads};

/// How long a trap holds its place before the fault begins.
const TRAP_MS: u64 = 100;

#[derive(Default)]
struct Places {
    percent: BTreeMap<Place, u8>,
    counts: BTreeMap<Place, usize>,
    /// By host and place: what comes before the first time waits until the second.
    held: BTreeMap<(usize, Place), (u64, u64)>,
    /// When an evaluation was last repeated.
    repeated_ms: u64,
    plot: Option<Plot>,
    /// Whether the next delay of a step is its coordinator's wait for a lost answer.
    is_answer_lost: bool,
    traps: Vec<Place>,
    /// When a trap's fault begins, and where.
    trapped: Option<(u64, (usize, Place))>,
}

thread_local! {
    static PLACES: RefCell<Places> = RefCell::default();
}

/// Connects the servers to the simulation.
pub fn start(scenario: &Scenario) {
    PLACES.with_borrow_mut(|places| {
        (places.percent, places.plot) = (scenario.data_path.percent.clone(), scenario.plot);
    });
    simulation::activate(&Hooks);
}

pub fn repeated_ms() -> u64 {
    PLACES.with_borrow(|places| places.repeated_ms)
}

/// Holds what comes in the first third of a time until its end, so that later work overtakes it.
pub fn hold(host: usize, place: Place, during: &Range<u64>) {
    let times = (during.start + (during.end - during.start) / 3, during.end);
    PLACES.with_borrow_mut(|places| places.held.insert((host, place), times));
}

pub fn set_trap(place: Place) {
    PLACES.with_borrow_mut(|places| places.traps.push(place));
}

/// The host and the place of a trap whose fault must begin now.
pub fn take_trapped() -> Option<(usize, Place)> {
    PLACES.with_borrow_mut(|places| Some(places.trapped.take_if(|it| it.0 <= clock::now_ms())?.1))
}

/// How often each place has misbehaved.
pub fn counts() -> impl Iterator<Item = (String, usize)> {
    let count = |place| PLACES.with_borrow(|places| places.counts.get(place).copied().unwrap_or(0));
    Place::ALL.iter().map(move |place| (format!("times {}", place.name()), count(place)))
}

impl Places {
    fn chooses(&mut self, place: Place) -> bool {
        let percent = self.percent.get(&place);
        let is_chosen = percent.is_some_and(|percent| clock::draw(|rng| rng.u8(..100)) < *percent);
        *self.counts.entry(place).or_default() += usize::from(is_chosen);
        self.is_answer_lost =
            is_chosen && place == Place::LostStep && self.plot == Some(Plot::LostAnswers);
        is_chosen
    }

    fn delay_ms(&mut self, place: Place) -> u64 {
        let (host, now) = (clock::context().host, clock::now_ms());
        // Not always at the first pass, or no fault would come in the middle of a loop.
        let springs = || !METAS.contains(&host) && clock::draw(|rng| rng.u8(..3) == 0);
        let trap = self.traps.iter().position(|trap| *trap == place);
        if let Some(trap) = trap.filter(|_| self.trapped.is_none() && springs()) {
            self.traps.remove(trap);
            self.trapped = Some((now + TRAP_MS, (host, place)));
            self.held.insert((host, place), (now + TRAP_MS, now + TRAP_MS + 1));
            pace::force_burst();
        }
        if let Some((_, until_ms)) = self.held.get(&(host, place)).filter(|it| it.0 > now) {
            *self.counts.entry(place).or_default() += 1;
            return until_ms - now;
        } else if place == Place::LostStep {
            let is_late = match self.plot {
                Some(Plot::LateSteps) => true,
                Some(Plot::LostAnswers) => false,
                _ => clock::draw(|rng| rng.bool()),
            };
            return if is_late { clock::draw(|rng| rng.u64(100..1000)) } else { 0 };
        } else if std::mem::take(&mut self.is_answer_lost) {
            return clock::draw(|rng| rng.u64(100..400));
        } else if !self.chooses(place) {
            return 0;
        }
        clock::draw(|rng| match rng.u8(..100) {
            _ if place == Place::Received => rng.u64(1000..5000),
            ..80 => rng.u64(1..10),
            // A reader must often outlast a write-behind.
            80..95 if !matches!(place, Place::Miss | Place::Snapshot) => rng.u64(10..150),
            _ => rng.u64(150..800),
        })
    }
}

fn during_faults<T: Default>(decide: impl FnOnce(&mut Places) -> T) -> T {
    // The time of RocksDB's threads is 0.
    if FAULTS.contains(&clock::now_ms()) { PLACES.with_borrow_mut(decide) } else { T::default() }
}

struct Hooks;

impl Simulator for Hooks {
    fn disk_delay(&self) -> Duration {
        Duration::from_millis(clock::draw(|rng| rng.u64(..=clock::context().disk_ms)))
    }

    fn free_space(&self) -> u64 {
        match clock::context().disk {
            Disk::Free => 1 << 40,
            Disk::Low => 1 << 20,
            Disk::Full => 0,
        }
    }

    fn chooses(&self, place: Place) -> bool {
        during_faults(|places| places.chooses(place))
    }

    fn delay(&self, place: Place) -> Duration {
        Duration::from_millis(during_faults(|places| places.delay_ms(place)))
    }

    fn spawn(&self, work: Box<dyn FnOnce() + Send>) {
        threads::spawn(work);
    }

    fn allow_stalls(&self, are_allowed: bool) -> bool {
        threads::allow_stalls(are_allowed)
    }

    fn stall(&self, place: Place) {
        if place == Place::Repetition {
            PLACES.with_borrow_mut(|places| places.repeated_ms = clock::now_ms());
        }
        threads::stall(|| during_faults(|places| places.delay_ms(place)));
    }

    fn hurry(&self) {
        threads::hurry();
    }
}
