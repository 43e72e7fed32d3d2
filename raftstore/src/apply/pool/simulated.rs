//! An apply thread of a simulation. It exists only while it has jobs.

use std::collections::VecDeque;
use std::sync::Arc;

use neokv_engine::simulation::{self, Place, Simulator};
use parking_lot::Mutex;

use super::{Job, Writer};

type Jobs = VecDeque<Box<dyn Job>>;

/// The jobs that wait for the thread, or `None` while it does not run.
#[derive(Clone, Default)]
pub(super) struct SimulatedThread(Arc<Mutex<Option<Jobs>>>);

impl SimulatedThread {
    pub(super) fn send(&self, simulator: &dyn Simulator, writer: &Writer, job: Box<dyn Job>) {
        let is_running = self.0.lock().is_some();
        self.0.lock().get_or_insert_default().push_back(job);
        if !is_running {
            let (this, writer) = (self.clone(), writer.clone());
            simulator.spawn(Box::new(move || this.work(&writer)));
        }
    }

    fn work(&self, writer: &Writer) {
        simulation::with_stalls(|| simulation::stall(Place::Apply));
        let mut jobs = Jobs::new();
        loop {
            jobs.append(self.0.lock().get_or_insert_default());
            if jobs.is_empty() {
                break;
            }
            writer.write(&mut jobs);
        }
        *self.0.lock() = None;
    }
}
