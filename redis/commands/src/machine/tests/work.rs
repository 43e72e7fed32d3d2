//! The limit on work that writes nothing.

use super::transaction::{statement, transaction};
use super::*;
use crate::testing::show;

const REFUSAL: &str = "ERR the command would read too much data while other writes wait; split it \
                       into smaller commands";

/// The last level without the limit.
const UNLIMITED: u32 = level::WORK_LIMIT - 1;

/// Takes about 32,768 steps, for the bytes of the list in [`with_long_list`].
const SCAN: &str = "LREM list 0 absent";

fn with_long_list() -> Bench {
    let mut bench = Bench::new();
    let push = format!("RPUSH list {}", "x".repeat(64 << 10));
    let replies = bench.apply(vec![client(&push); 256]).unwrap();
    assert_eq!(replies.last(), Some(&Reply::Integer(256)));
    bench
}

/// With a filter of 255 sub-filters, and a call that finds each of its items in the last one.
fn with_slow_filter(items: usize) -> (Bench, String) {
    let mut bench = Bench::new();
    bench.run("BF.RESERVE f 1e-9 1 EXPANSION 1");
    (0..255).for_each(|item| assert_eq!(bench.run(&format!("BF.ADD f {item}")), "true"));
    (bench, format!("BF.MADD f{}", " 254".repeat(items)))
}

fn exec(bench: &mut Bench, lines: &[&str]) -> String {
    show(&bench.apply(vec![transaction(lines)]).unwrap()[0])
}

#[test]
fn a_transaction_that_reads_too_much_is_undone_except_in_an_old_entry() {
    let mut bench = with_long_list();
    let lines = [&["INCR n"][..], &[SCAN; 260]].concat();
    assert_eq!(exec(&mut bench, &lines), TOO_MUCH_WORK);
    assert_eq!(exec(&mut bench, &["INCR n", SCAN, SCAN]), "[1, 0, 0]");
    bench.level = UNLIMITED;
    assert_eq!(exec(&mut bench, &lines), format!("[2{}]", ", 0".repeat(260)));
}

#[test]
fn a_command_that_reads_too_much_is_refused() {
    let mut bench = Bench::new();
    bench.apply(vec![client(&format!("SADD set {}", "x".repeat(1 << 20)))]).unwrap();
    let union = |count| client(&format!("ZUNIONSTORE to {count}{}", " set".repeat(count)));
    assert_eq!(show(&bench.apply(vec![union(4200)]).unwrap()[0]), REFUSAL);
    assert_eq!(bench.run("EXISTS to"), "0");
    assert_eq!(show(&bench.apply(vec![union(2)]).unwrap()[0]), "1");
}

#[test]
fn an_entry_ends_after_much_reading_unless_it_is_old() {
    let mut bench = with_long_list();
    assert_eq!(bench.apply(vec![client(SCAN); 20]).unwrap().len(), 16);
    bench.level = UNLIMITED;
    assert_eq!(bench.apply(vec![client(SCAN); 20]).unwrap().len(), 20);
}

#[test]
fn an_evaluation_counts_reads_and_writes_together() {
    let bench = with_long_list();
    let cx = bench.evaluation();
    let mut draft = Draft::new(&cx, Bounds::default(), &bench.cursors);
    draft.limit_work();
    let scans = [SCAN, "LPOS list absent"].map(|line| statement(OPEN_NAMESPACE, line));
    let results = scans.iter().cycle().take(260).map(|scan| draft.run(scan));
    let refused = results.enumerate().find(|(_, it)| matches!(it, Err(CommandError::TooMuchWork)));
    assert!(matches!(refused, Some((250..=255, _))), "{refused:?}");
    draft.begin_request();
    assert!(draft.run(&scans[0]).is_ok());
}

#[test]
fn present_items_of_a_filter_count_in_a_transaction() {
    let (mut bench, add) = with_slow_filter(16_000);
    assert_eq!(bench.run(&add), format!("[{}]", ["false"; 16_000].join(", ")));
    assert_eq!(exec(&mut bench, &[&add, &add]), TOO_MUCH_WORK);
}

#[test]
fn a_command_reads_a_block_of_a_small_filter_about_once() {
    let (bench, add) = with_slow_filter(1000);
    let ask = statement(OPEN_NAMESPACE, &add.replace("BF.MADD", "BF.MEXISTS"));
    let crate::command::Handler::Read(handler, _) = ask.command.handler else { panic!("no read") };
    let budget = neokv_engine::ReadBudget { rows: u32::MAX, bytes: usize::MAX };
    bench.warm(|read| drop(handler(&bench.view_over(read), &ask.args)));
    let read = bench.engine.budgeted_read(budget);
    handler(&bench.view_over(&read), &ask.args).unwrap();
    // A lookup counts as eight rows, and a block in the command's cache as one.
    assert!(read.rows_read() < 2 * 255 * 1000, "{}", read.rows_read());
}

#[test]
fn items_that_would_grow_a_filter_too_far_are_refused_before_any_is_read() {
    let bench = Bench::new();
    let items = String::from_iter((0..400_000).map(|item| format!(" {item}")));
    let add = statement(OPEN_NAMESPACE, &format!("BF.MADD f{items}"));
    // With room for only a few blocks, the work would end in another error.
    let bounds = Bounds { entry_bytes: u64::MAX, command_bytes: 4096 };
    let cx = bench.evaluation();
    let mut draft = Draft::new(&cx, bounds, &bench.cursors);
    draft.limit_work();
    let error = draft.run(&add).unwrap_err();
    assert!(error.to_string().ends_with("send fewer items at once"), "{error}");
}

#[test]
fn the_scan_for_a_rank_is_no_work() {
    let mut bench = Bench::new();
    let members = String::from_iter((0..20_000).map(|it| format!(" {it}")));
    assert_eq!(bench.run(&format!("SADD set{members}")), "20000");
    // The scans and builds of 30 sets without an index would end the entry.
    let copies = (0..30).map(|it| format!("copy{it}"));
    copies.clone().for_each(|copy| assert_eq!(bench.run(&format!("COPY set {copy}")), "1"));
    let pops = Vec::from_iter(copies.map(|copy| client(&format!("SPOP {copy}"))));
    assert_eq!(bench.apply(pops).unwrap().len(), 30);
}
