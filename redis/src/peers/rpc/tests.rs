//! Stores of two releases must agree on these bytes.

use neokv_raftstore::Outcome;
use neokv_resp::{Protocol, Reply};
use proptest::prelude::*;

use super::*;
use crate::testing::words;

const TARGET: Target = Target {
    is_essential: false,
    region: 7,
    version: 3,
    conf_ver: 2,
    namespace: 9,
    seed: 0,
    is_resp3: true,
    reply_bytes: 100,
};

#[test]
fn a_write_and_its_results_have_these_bytes() {
    let write = Body::Write(Requests::new([Forwarded::Command(words("INCR n"))]));
    let bytes = b"\x03\x0a\x0c\x08\x07\x10\x03\x18\x02\x20\x09\x30\x01\x38\x64\
                  \x1a\x19\x0a\x00\x12\x15*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";
    assert_eq!(Call::new(Some(TARGET), write).bytes, bytes[..]);
    let outcomes =
        vec![Outcome::Reply(Reply::Integer(1)), Outcome::Misrouted, Outcome::Needs { slot: 5 }];
    let results = Results::new(outcomes.clone(), Protocol::Resp3);
    let bytes = b"\x03\x0a\x10\x0a\x00\x0a\x02\x0a\x00\x0a\x02\x10\x05\x12\x04:1\r\n";
    assert_eq!(Response::Results(results.clone()).into_bytes(), bytes[..]);
    assert_eq!(results.parse(), Ok(outcomes));
}

#[test]
fn every_refusal_arrives() {
    use Refusal::*;
    let texts = [Unknown("u".into()), Stopped("s".into())];
    let others = [NotLeader(None), NotLeader(Some(4)), Changed, NotReady, Busy(5), NoSpace];
    for refusal in others.into_iter().chain(texts).chain([TooBig(9, 8)]) {
        let answer = Response::from_bytes(Response::refused(refusal.clone()).into_bytes());
        assert!(matches!(answer, Ok(Response::Refused(it)) if it.clone().refusal() == refusal));
    }
}

#[test]
fn a_list_beyond_the_limit_is_refused_before_it_is_decoded() {
    let invalidate = |keys: usize| {
        let mut bytes = vec![TAG, 0x4a];
        prost::encoding::encode_varint(3 * keys as u64, &mut bytes);
        bytes.extend(b"\x22\x01k".repeat(keys));
        bytes
    };
    assert!(receive(invalidate(MAX_ELEMENTS).into()).is_ok());
    // Protobuf joins the lists of a field that occurs twice.
    let twice = [&invalidate(MAX_ELEMENTS), &invalidate(100)[1..]].concat();
    for bytes in [invalidate(MAX_ELEMENTS + 100), twice] {
        assert_eq!(receive(bytes.into()).err(), Some(FormatError::Malformed("repeated")));
    }
}

proptest! {
    #[test]
    fn no_corruption_makes_decoding_panic(
        changes in proptest::collection::vec(any::<(usize, u8)>(), 1..4),
    ) {
        let corrupt = |bytes: &Bytes| {
            let mut copy = bytes.to_vec();
            changes.iter().for_each(|(at, byte)| copy[at % bytes.len()] = *byte);
            Bytes::from(copy)
        };
        let script = ["eval\nc\nu\n+get", "s", "0"].map(Bytes::from).to_vec();
        let commands = vec![(1, script), (1, words("client caching queued"))];
        let requests = Requests::new([Forwarded::Transaction { watches: vec![7], commands }]);
        let call = Call::new(Some(TARGET), Body::Write(requests));
        if let Ok((_, Body::Write(requests))) = receive(corrupt(&call.bytes)) {
            let _ = requests.parse();
        }
        let needs = Outcome::Needs { slot: 5 };
        let outcomes = vec![Outcome::Reply(Reply::Ok), Outcome::Misrouted, needs];
        let answer = Response::Results(Results::new(outcomes, Protocol::Resp3)).into_bytes();
        if let Ok(Response::Results(results)) = Response::from_bytes(corrupt(&answer)) {
            let _ = results.parse();
        }
    }
}
