//! What LCS answers.

use crate::testing::Bench;

#[test]
fn subsequence_length_and_positions() {
    Bench::new().check(&[
        ("MSET a xxstore-1 b stoYre-", "OK"),
        ("LCS a b", r#""store-""#),
        ("LCS b a LEN", "6"),
        ("LCS a b IDX", r#"{"matches": [[[5, 7], [4, 6]], [[2, 4], [0, 2]]], "len": 6}"#),
        ("LCS a b IDX MINMATCHLEN 4", r#"{"matches": [], "len": 6}"#),
        ("LCS b b IDX WITHMATCHLEN", r#"{"matches": [[[0, 6], [0, 6], 7]], "len": 7}"#),
        ("LCS a none", r#""""#),
        // A tie drops from the second string, whichever is longer.
        ("MSET a ab b bax", "OK"),
        ("LCS a b", r#""b""#),
        ("LCS b a", r#""a""#),
    ]);
}

#[test]
fn refusals() {
    Bench::new().check(&[
        ("RPUSH l a", "1"),
        ("LCS a l x", "ERR The specified keys must contain string values"),
        ("LCS a b MINMATCHLEN", "ERR syntax error"),
        ("LCS a b IDX LEN", "ERR If you want both the length and indexes, please just use IDX."),
        ("SETRANGE a 11584 x", "11585"),
        ("LCS a a", "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"),
    ]);
}

#[test]
fn the_length_alone_is_that_of_the_subsequence() {
    let mut random = neokv_raftstore::SplitMix64::new(1);
    for _ in 0..500 {
        let letters = 1 + random.below(6);
        let mut text = || {
            let length = random.below(200);
            Vec::from_iter((0..length).map(|_| u8::try_from(random.below(letters)).unwrap()))
        };
        let a = text();
        let b = text();
        let expected: usize = super::matches(&a, &b).iter().map(|it| it.length).sum();
        assert_eq!(super::common_length(&a, &b), expected, "{a:?} {b:?}");
    }
}
