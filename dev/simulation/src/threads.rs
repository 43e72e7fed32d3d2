//! The servers' threads, as coroutines on the simulated thread.
//!
//! Apply, an evaluation or a write-behind is ordinary blocking code. On a stack of its own it can
//! stop half way, while the rest of the simulation runs. It stops only where it sleeps or at a
//! marked place, so the order stays a function of the seed.

#![allow(unsafe_code)]

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

use crate::clock;

const STACK_BYTES: usize = 8 << 20;

/// Maximum stalls in one piece of work. A command may pass a place once for each of its rows.
const MAX_STALLS: u32 = 4;

/// Why a thread runs.
#[derive(Clone, Copy, PartialEq)]
enum Turn {
    Due,
    /// Another thread waits for a lock that it may hold.
    Hurried,
    /// Its process has died.
    Last,
}

/// Why a thread does not run.
struct Wait {
    until_ms: u64,
    is_stall: bool,
}

type Thread = Coroutine<Turn, Wait, ()>;

/// The thread that runs.
#[derive(Clone, Copy)]
struct Current {
    yielder: *const Yielder<Turn, Wait>,
    turn: Turn,
    /// `None` where it may not stall.
    stalls_left: Option<u32>,
}

thread_local! {
    static CURRENT: Cell<Option<Current>> = const { Cell::new(None) };
    /// Each with its host.
    static WAITING: RefCell<Vec<(usize, Wait, Thread)>> = const { RefCell::new(Vec::new()) };
    static STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

/// Runs work on a new thread of the current host, until it ends or waits.
pub fn spawn(work: Box<dyn FnOnce() + Send>) {
    let stack = STACKS.with_borrow_mut(Vec::pop).map_or_else(|| DefaultStack::new(STACK_BYTES), Ok);
    let stack = stack.unwrap_or_else(|error| panic!("failed to allocate a stack: {error}"));
    let thread = Thread::with_stack(stack, move |yielder, turn| {
        CURRENT.set(Some(Current { yielder, turn, stalls_left: None }));
        // The panic hook has put it into the trace.
        let _panicked = catch_unwind(AssertUnwindSafe(work));
    });
    resume(thread, Turn::Due);
}

fn resume(mut thread: Thread, turn: Turn) {
    let outer = CURRENT.take();
    let result = thread.resume(turn);
    CURRENT.set(outer);
    match result {
        CoroutineResult::Yield(wait) => {
            WAITING.with_borrow_mut(|it| it.push((clock::context().host, wait, thread)))
        }
        CoroutineResult::Return(()) => STACKS.with_borrow_mut(|it| it.push(thread.into_stack())),
    }
}

fn suspend(current: Current, ms: u64, is_stall: bool) {
    // SAFETY: `CURRENT` names a yielder only while its coroutine runs, which is the caller.
    let yielder = unsafe { &*current.yielder };
    let turn = yielder.suspend(Wait { until_ms: clock::now_ms() + ms, is_stall });
    CURRENT.set(Some(Current { turn, ..current }));
}

/// Lets the current thread sleep. False if the caller is a task.
pub fn sleep(ms: u64) -> bool {
    CURRENT.get().inspect(|current| suspend(*current, ms, false)).is_some()
}

/// Stalls the current thread for the milliseconds that `draw` returns, if it may stall.
pub fn stall(draw: impl FnOnce() -> u64) {
    if let Some(current @ Current { turn: Turn::Due, stalls_left: Some(left @ 1..), .. }) =
        CURRENT.get()
        && let ms @ 1.. = draw()
    {
        suspend(Current { stalls_left: Some(left - 1), ..current }, ms, true);
    }
}

/// Sets whether the current thread may stall, and returns the previous setting.
pub fn allow_stalls(are_allowed: bool) -> bool {
    let Some(before) = CURRENT.get() else { return false };
    let current = Current { stalls_left: are_allowed.then_some(MAX_STALLS), ..before };
    CURRENT.set(Some(current));
    if !are_allowed && current.turn == Turn::Hurried {
        // From here on it could need a lock of the thread that has hurried it.
        suspend(current, 0, false);
    }
    before.stalls_left.is_some()
}

/// The position of the current host's first thread with such a wait.
fn find(is_it: impl Fn(&Wait) -> bool) -> Option<usize> {
    let own = clock::context().host;
    WAITING.with_borrow(|all| all.iter().position(|(host, wait, _)| *host == own && is_it(wait)))
}

fn resume_all(turn: Turn, is_it: impl Fn(&Wait) -> bool) {
    while let Some(at) = find(&is_it) {
        let (.., thread) = WAITING.with_borrow_mut(|all| all.remove(at));
        resume(thread, turn);
    }
}

fn is_due(wait: &Wait) -> bool {
    wait.until_ms <= clock::now_ms()
}

/// Whether the wait of one of the current host's threads is over.
pub fn is_any_due() -> bool {
    find(is_due).is_some()
}

pub fn resume_due() {
    resume_all(Turn::Due, is_due);
}

/// Runs the current host's stalled threads until they hold no lock.
pub fn hurry() {
    resume_all(Turn::Hurried, |wait| wait.is_stall);
}

/// Runs all threads of the current host to their end.
pub fn finish() {
    resume_all(Turn::Last, |_| true);
}
