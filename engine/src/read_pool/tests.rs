use std::io::{PipeWriter, Read as _};
use std::sync::Barrier;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, Sender};

use neokv_encoding::family::Family;

use super::gauge::Gauge;
use super::*;
use crate::rocks::read_probe::may_read_file;
use crate::{Durability, Options};

fn pool(threads: usize) -> (tempfile::TempDir, ReadPool) {
    let dir = tempfile::tempdir().unwrap();
    let pool = ReadPool::new(&Engine::open(dir.path(), &Options::default()).unwrap(), threads);
    (dir, pool)
}

fn load(work: impl FnOnce() + Send + 'static) -> Load {
    Load::new(|_| {
        work();
        Vec::new()
    })
}

/// The receiver ends with the loads.
fn submit(pool: &ReadPool, tenant: u32, loads: Vec<Load>) -> (Ticket, Receiver<()>) {
    let (done, ended) = mpsc::channel();
    (pool.submit((tenant, Purpose::Miss), loads, done), ended)
}

/// Occupies one more thread with a file read, until the result is dropped.
fn hang(pool: &ReadPool) -> PipeWriter {
    let ((mut pipe, release), before) = (std::io::pipe().unwrap(), pool.stats().running);
    submit(
        pool,
        0,
        vec![load(move || assert!(may_read_file(|| pipe.read_exact(&mut [0])).is_err()))],
    );
    while pool.stats().running == before {
        std::thread::sleep(Duration::from_millis(1));
        pool.remind(0);
    }
    release
}

fn until(has_happened: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !has_happened() {
        assert!(Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn tell(sender: &Sender<u32>, number: u32) -> Load {
    let sender = sender.clone();
    load(move || sender.send(number).unwrap())
}

#[test]
fn tenants_take_turns_and_a_cancelled_request_has_none() {
    let (_dir, pool) = pool(1);
    let (hung, (sender, order)) = (hang(&pool), mpsc::channel());
    submit(&pool, 1, [10, 11, 12, 13].map(|it| tell(&sender, it)).into());
    let (cancelled, ended) = submit(&pool, 2, vec![tell(&sender, 0)]);
    submit(&pool, 2, [20, 21].map(|it| tell(&sender, it)).into());
    pool.cancel(&cancelled);
    assert!(ended.recv().is_err());
    assert_eq!(pool.stats().queued, 6);
    drop((hung, sender));
    assert_eq!(Vec::from_iter(order), [10, 20, 11, 21, 12, 13]);
}

#[test]
fn the_loads_of_the_store_keep_their_priority_and_wait_for_no_client() {
    let (_dir, pool) = pool(1);
    let niceness = || rustix::process::getpriority_process(None).unwrap();
    let niceness_of = |tenant| {
        let (sender, told) = mpsc::channel();
        submit(&pool, tenant, vec![load(move || sender.send(niceness()).unwrap())]);
        told.recv_timeout(Duration::from_secs(60)).unwrap()
    };
    let hung = hang(&pool);
    assert_eq!(niceness_of(ReadPool::STORE), niceness());
    drop(hung);
    assert_eq!(niceness_of(0), (niceness() + 10).min(19));
}

#[test]
fn a_tenant_leaves_room_for_others() {
    let (_dir, pool) = pool(1);
    let _hung = hang(&pool);
    let fill = |tenant| {
        while pool.has_room(tenant) {
            submit(&pool, tenant, vec![load(|| ())]);
        }
        pool.stats().queued
    };
    assert_eq!([1, 2].map(fill), [queue::MAX_LOADS / 2, queue::MAX_LOADS / 4 * 3]);
}

#[test]
fn a_request_ends_after_the_loads_that_follow_and_despite_a_panic() {
    let ((_dir, pool), (sender, told)) = (pool(1), mpsc::channel());
    let first = Load::new(move |_| vec![tell(&sender, 1), load(|| panic!("on purpose"))]);
    assert!(submit(&pool, 0, vec![first]).1.recv().is_err());
    assert_eq!(told.try_recv(), Ok(1));
}

#[test]
fn threads_are_added_while_all_are_stuck() {
    let (_dir, pool) = pool(ReadPool::MAX_THREADS);
    let hung: Vec<_> = (0..pool.0.cores + 3).map(|_| hang(&pool)).collect();
    until(|| pool.waits_for_disk(0, None));
    let stats = pool.stats();
    assert_eq!(stats.running, hung.len());
    assert!(stats.stalled > Duration::ZERO && stats.stalled == stats.oldest);
}

#[test]
fn a_call_of_rocksdb_that_only_needs_a_core_is_not_the_disks() {
    let ((_dir, pool), is_computing) = (pool(1), Arc::new(AtomicBool::new(false)));
    let flag = Arc::clone(&is_computing);
    let compute = move || {
        flag.store(true, Ordering::SeqCst);
        while flag.load(Ordering::SeqCst) {
            std::thread::yield_now();
        }
    };
    let (ticket, _) = submit(&pool, 0, vec![load(|| may_read_file(compute))]);
    until(|| is_computing.load(Ordering::SeqCst));
    let (stats, waits) = (pool.stats(), [Some(&ticket), None].map(|it| pool.waits_for_disk(0, it)));
    is_computing.store(false, Ordering::SeqCst);
    assert_eq!((stats.running, stats.stalled, waits), (1, Duration::ZERO, [false; 2]));
}

#[test]
fn a_request_is_judged_by_its_own_load_or_else_by_those_ahead() {
    let ((_dir, pool), (_release, released)) = (pool(2), mpsc::channel::<()>());
    let (on_futex, _) = submit(&pool, 0, vec![load(move || _ = may_read_file(|| released.recv()))]);
    until(|| pool.stats().running == 1);
    assert_eq!(pool.stats().stalled, Duration::ZERO);

    let _hung = hang(&pool);
    let (queued, _) = submit(&pool, 0, vec![load(|| ())]);
    until(|| pool.waits_for_disk(0, Some(&queued)));
    assert!(!pool.waits_for_disk(0, Some(&on_futex)));
    assert!(!pool.waits_for_disk(ReadPool::STORE, None));
}

#[test]
fn a_slow_disk_gets_many_reads_at_once() {
    let (_dir, pool) = pool(ReadPool::MAX_THREADS);
    pool.0.state.lock().gauge.record(1, 0, Duration::from_micros(500), Instant::now());
    let all = std::iter::repeat_n(Arc::new(Barrier::new(20)), 20);
    let loads = all.map(|all| load(move || _ = all.wait())).collect();
    let ended = submit(&pool, 0, loads).1.recv_timeout(Duration::from_secs(60));
    assert_eq!(ended, Err(mpsc::RecvTimeoutError::Disconnected));
}

#[test]
fn one_late_read_does_not_make_the_page_cache_slow() {
    let (mut gauge, now) = (Gauge::default(), Instant::now());
    assert!(!gauge.is_fast(now));
    gauge.record(2, 0, Duration::from_micros(20), now);
    gauge.record(1, 0, Duration::from_millis(100), now);
    assert_eq!((gauge.is_fast(now), gauge.threads_per_core()), (true, 1));
    assert!(!gauge.is_fast(now + Duration::from_secs(2)));
    (0..500).for_each(|_| gauge.record(1, 0, Duration::from_micros(500), now));
    assert_eq!((gauge.is_fast(now), gauge.threads_per_core()), (false, 24));
}

#[test]
fn only_the_read_of_a_load_counts_as_the_disks_time() {
    let (_dir, pool) = pool(1);
    let mut batch = pool.engine().log_batch();
    batch.put(Family::RaftLog, b"key", b"value");
    pool.engine().write_log(batch, Durability::Buffered).unwrap();
    pool.engine().flush().unwrap();
    pool.engine().wait_for_background_work().unwrap();
    let (sender, took) = mpsc::channel();
    let preempted = Load::new(move |engine| {
        let began = Instant::now();
        engine.get(Family::RaftLog, b"key").unwrap();
        sender.send(began.elapsed()).unwrap();
        std::thread::sleep(Duration::from_millis(100));
        Vec::new()
    });
    // The only thread records a load before it takes the next.
    assert!(submit(&pool, 0, vec![preempted, load(|| ())]).1.recv().is_err());
    let wait = pool.stats().wait;
    assert!(Duration::ZERO < wait && wait <= took.recv().unwrap(), "{wait:?}");
}

#[test]
fn hits_end_loading_in_advance() {
    let (_dir, pool) = pool(1);
    pool.engine().0.credit.record(1, 2);
    pool.engine().count_hits(63);
    assert!(pool.loads_in_advance());
    pool.engine().count_hits(1);
    assert!(!pool.loads_in_advance());
}

#[test]
fn one_miss_does_not_pay_for_a_large_batch() {
    let (_dir, pool) = pool(1);
    pool.engine().count_hits(320);
    pool.engine().0.credit.record(0, 9);
    pool.remind(ReadPool::STORE);
    assert!(!pool.loads_in_advance());
    pool.engine().0.credit.record(0, 1);
    assert!(pool.loads_in_advance());

    // A client's wait for the disk cancels any debt.
    pool.engine().count_hits(u64::MAX);
    pool.remind(0);
    assert!(pool.loads_in_advance());
}

#[test]
fn few_loads_run_at_once_while_rows_are_large() {
    let (_dir, pool) = pool(64);
    // A time in the future keeps the measurement current.
    let later = Instant::now() + Duration::from_secs(600);
    pool.0.state.lock().gauge.record(1, 15 << 20, Duration::from_millis(50), later);
    let (row, (sender, copies)) = (Arc::new(()), mpsc::channel());
    let reads = (0..40).map(|_| {
        let (row, sender) = (Arc::downgrade(&row), sender.clone());
        load(move || {
            let _copy = row.upgrade();
            std::thread::sleep(Duration::from_millis(5));
            sender.send(row.strong_count() - 1).unwrap();
        })
    });
    submit(&pool, 0, reads.collect());
    let most = copies.iter().take(40).max().unwrap();
    assert!(most <= 2, "{most}");
}

#[test]
fn a_dropped_pool_has_let_go_of_its_engine() {
    let (dir, pool) = pool(1);
    let (begin, begun) = mpsc::channel();
    let slow = move || {
        begin.send(()).unwrap();
        std::thread::sleep(Duration::from_millis(200));
    };
    submit(&pool, 0, vec![load(slow)]);
    begun.recv().unwrap();
    drop(pool);
    Engine::open(dir.path(), &Options::default()).unwrap();
}
