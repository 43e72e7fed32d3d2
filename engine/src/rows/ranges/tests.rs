//! Races between a scan that adds a range and the writes to it.

use super::super::Bounds;
use super::*;

const FAMILY: Family = Family::Metadata;

fn table() -> (RowTable, Readers) {
    (RowTable::new(Bounds::both(1 << 20, 1 << 20)), Readers::new())
}

fn commit(table: &RowTable, key: &[u8]) {
    let mut pending = table.begin();
    table.write(&mut pending, FAMILY, key, Some(b""));
    table.commit(&mut [pending]);
}

/// Adds a range without rows.
fn add(table: &RowTable, survey: &Survey<'_>, start: &[u8], end: &[u8]) {
    let block = Arc::new(Block::new(start..end, 0, std::iter::empty()));
    table.add_range(survey, table.set_of(FAMILY, start), &block);
}

/// The end of the range that starts at "aa".
fn end(table: &RowTable, scanner: Scanner<'_>) -> Option<String> {
    let block =
        table.range_ahead(table.set_of(FAMILY, b"aa"), (b"aa", Direction::Forward), scanner);
    block.map(|block| block.end().escape_ascii().to_string())
}

#[test]
fn a_row_that_is_put_and_written_back_during_a_survey_is_cut_out() {
    let (table, readers) = table();
    let ((), open) = table.open(&readers, || ());
    let survey = table.survey(&readers, Scanner::AsOf(open.at));
    commit(&table, b"mm");
    table.drain(&readers, |_| Ok::<_, ()>(())).unwrap();
    add(&table, &survey, b"aa", b"zz");
    assert_eq!(end(&table, Scanner::AsOf(1)).unwrap(), "mm");
}

#[test]
fn a_late_survey_serves_only_its_own_state() {
    let (table, readers) = table();
    let ((), open) = table.open(&readers, || ());
    commit(&table, b"mm");
    table.drain(&readers, |_| Ok::<_, ()>(())).unwrap();
    let survey = table.survey(&readers, Scanner::AsOf(open.at));
    add(&table, &survey, b"aa", b"cc");
    add(&table, &survey, b"cc", b"zz");
    assert_eq!(end(&table, Scanner::AsOf(0)).unwrap(), "zz");
    assert_eq!(end(&table, Scanner::AsOf(1)), None);
}

#[test]
fn a_batch_does_not_rely_on_the_deletes_of_another() {
    for is_taken_back in [false, true] {
        let (table, readers) = table();
        let (own, mut other) = (table.begin(), table.begin());
        table.write(&mut other, FAMILY, b"mm", None);
        let survey = table.survey(&readers, Scanner::Batch(&own));
        if is_taken_back {
            table.abandon(&mut other);
        }
        add(&table, &survey, b"aa", b"zz");
        assert_eq!(end(&table, Scanner::Batch(&own)).as_deref(), (!is_taken_back).then_some("mm"));
    }
}

#[test]
fn a_write_that_overtakes_a_batch_outdates_what_the_batch_has_retired() {
    let (table, readers) = table();
    add(&table, &table.survey(&readers, Scanner::AsOf(0)), b"aa", b"nn");
    let slow = table.begin();
    add(&table, &table.survey(&readers, Scanner::Batch(&slow)), b"nn", b"zz");
    assert_eq!(end(&table, Scanner::AsOf(0)).unwrap(), "nn");
    commit(&table, b"mm");
    assert_eq!(end(&table, Scanner::AsOf(1)), None);
    table.commit(&mut [slow]);
    assert_eq!(end(&table, Scanner::AsOf(2)).unwrap(), "mm");
}

#[test]
fn ranges_count_as_rows_and_stay_within_their_memory() {
    let (table, readers) = table();
    let survey = table.survey(&readers, Scanner::AsOf(0));
    for number in 0..10_000_u32 {
        let [start, end] = [2 * number, 2 * number + 1].map(u32::to_be_bytes);
        add(&table, &survey, &start, &end);
    }
    let bytes = table.stats().bytes;
    assert!((1000 << 10..=1024 << 10).contains(&bytes), "{bytes}");
    table.forget(&[(FAMILY, KeyRange::all())]);
    assert_eq!(table.stats().bytes, 0);
}
