//! Stores of two releases must agree on these bytes.

use neokv_resp::{Protocol, Reply};
use proptest::prelude::*;

use super::compat::format::{self, Answer};
use super::wait_end::End;
use super::*;
use crate::clients::pubsub::Message;
use crate::config::EventClasses;
use crate::peers::notice::Notice;
use crate::testing::words;

const TARGET: Target = Target {
    region: 7,
    version: 3,
    conf_ver: 2,
    namespace: 9,
    seed: 0,
    is_resp3: true,
    reply_bytes: 100,
};

fn resp(line: &str) -> Bytes {
    command_bytes(&words(line))
}

/// Checks that both formats carry a request and its response. Returns their bytes at level 5.
fn exchange(request: &Body, response: &Response) -> (Bytes, Bytes) {
    let [_, released] = [6, 5].map(|level| {
        let call = Call::new(level, Some(TARGET), request.clone());
        assert_eq!(call.bytes[0] == TAG, level == 6);
        let (_, received, format) = receive(call.bytes.clone()).unwrap();
        assert_eq!(received, *request, "level {level}");
        let answer = format.encode(response.clone());
        assert_eq!(call.format.decode(answer.clone()).as_ref(), Ok(response), "level {level}");
        (call.bytes, answer)
    });
    released
}

fn forwarded(request: &Body, response: &Response, line: &str, outcomes: Outcomes) {
    let (request, answer) = exchange(request, response);
    let expected = format::Request { head: TARGET.head(Kind::Write), commands: vec![words(line)] };
    assert_eq!(format::Request::decode(request), Ok(expected));
    assert_eq!(Answer::decode(answer), Ok(Answer::Done(outcomes)));
}

#[test]
fn a_write_and_its_results_have_these_bytes() {
    let write = Body::Write(Requests::new([Forwarded::Command(words("INCR n"))]));
    let bytes = b"\x03\x0a\x0c\x08\x07\x10\x03\x18\x02\x20\x09\x30\x01\x38\x64\
                  \x1a\x19\x0a\x00\x12\x15*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";
    assert_eq!(Call::new(6, Some(TARGET), write).bytes, bytes[..]);
    let outcomes = vec![Some(Reply::Integer(1)), None, Some(Reroute(5).reply())];
    let results = Results::new(outcomes.clone(), Protocol::Resp3);
    let bytes = b"\x03\x0a\x10\x0a\x00\x0a\x02\x0a\x00\x0a\x02\x10\x05\x12\x04:1\r\n";
    assert_eq!(Format::Protobuf.encode(Response::Results(results.clone())), bytes[..]);
    assert_eq!(results.parse(), Ok(outcomes));
}

#[test]
fn no_error_of_a_script_passes_for_a_reroute() {
    let outcomes = vec![Some(Reroute(7).error())];
    assert_eq!(Results::new(outcomes.clone(), Protocol::Resp2).parse(), Ok(outcomes));
}

#[test]
fn transactions_users_and_reports_have_these_words_at_level_5() {
    let user = |index| {
        let [client, name, rules] = ["id=1", "u", "~a\n+get"].map(Bytes::from);
        Some(Box::new(User { client, name, rules, commands: vec![index] }))
    };
    let plain = Request::default;
    let queued = || Request {
        is_transaction: true,
        namespaces: vec![0, 1 << 24],
        watches: vec![77],
        ..plain()
    };
    for (request, commands, line) in [
        (queued(), "SET a 1,GET a", "exec 1 77 0 3 SET a 1 16777216 2 GET a"),
        (Request { user: user(0), ..plain() }, "eval s 0", "eval\nid=1\nu\n~a\n+get s 0"),
        (
            Request { report_keys: true, ..plain() },
            "DEL a",
            "exec 0 9 2 DEL a 9 3 client caching alone",
        ),
        (
            Request { user: user(1), report_keys: true, ..queued() },
            "GET a,eval s 0",
            "exec 1 77 0 2 GET a 16777216 3 eval\nid=1\nu\n~a\n+get s 0 0 3 client caching queued",
        ),
    ] {
        let commands = commands.split(',').flat_map(resp).collect();
        let write = Body::Write(Requests { requests: vec![request], commands });
        let (bytes, _) = exchange(&write, &Response::refused(Refusal::NotReady));
        let expected: Vec<_> = line.split(' ').map(Bytes::from).collect();
        assert_eq!(format::Request::decode(bytes).unwrap().commands, [expected]);
    }
    for line in ["exec", "exec 2 77", "exec 0 0 9 SET a 1", "leave x 1", "block 1"] {
        assert!(receive(TARGET.head(Kind::Write).request(&[&words(line)])).is_err(), "{line}");
    }
}

#[test]
fn waits_have_these_words_at_level_5() {
    let array = |line| Reply::Array(words(line).into_iter().map(Reply::Bulk).collect());
    let block = Block { command: resp("BLPOP a 0"), arrived: 123, limit_ms: 9, ..Block::default() };
    for (end, reply) in [
        (None, None),
        (Some(End::served(&Reply::bulk("v"), Protocol::Resp3)), Some(array("served v"))),
        (Some(End::Ready(Empty {})), Some(array("ready"))),
        (Some(End::TimedOut(resp("BLPOP a 0"))), Some(array("timeout BLPOP a 0"))),
    ] {
        let response = Response::WaitEnd(WaitEnd { token: 0, end: end.clone() });
        let line = "block 123 false 9 BLPOP a 0";
        forwarded(&Body::Block(block.clone()), &response, line, vec![reply.clone()]);
        let poll = Body::PollWaiters(PollWaiters { session: 7, number: 2 });
        let response = Response::WaitEnds(WaitEnds { ends: vec![WaitEnd { token: 4, end }] });
        let pair = Reply::Array(vec![Reply::bulk("4"), reply.unwrap_or(Reply::Nil)]);
        forwarded(&poll, &response, "poll 7 2", vec![Some(Reply::Array(vec![pair]))]);
    }
    let block = Some(Block { is_resumed: true, ..block });
    for (request, line) in [
        (Body::Park(Park { session: 7, token: 1, block }), "park 7 1 resume 123 false 9 BLPOP a 0"),
        (Body::Leave(Leave { session: 7, tokens: vec![1, 3] }), "leave 7 1 3"),
    ] {
        forwarded(&request, &Response::ack(false), line, vec![Some(Reply::Ok)]);
    }
}

#[test]
fn every_refusal_arrives() {
    use Refusal::*;
    let texts = [Unknown("u".into()), Stopped("s".into())];
    let others = [NotLeader(None), NotLeader(Some(4)), Changed, NotReady, Busy(5), NoSpace];
    for refusal in others.into_iter().chain(texts).chain([TooBig(9, 8)]) {
        let response = Response::refused(refusal.clone());
        let (_, answer) = exchange(&Body::Read(Requests::default()), &response);
        assert_eq!(Answer::decode(answer), Ok(Answer::Refused(refusal)));
    }
}

#[test]
fn notices_and_questions_have_these_bytes_at_level_5() {
    let at = Some(Position { sender: 1, run: 2, number: 3 });
    let count = |kind| Action::Subscribers(Subscribers { kind, name: "c".into(), count: 2 });
    let items = [count(0), count(1), count(2), Action::Lost(Empty {})].map(|it| Item::new(7, it));
    let stream = Body::Notices(Notices { first: at, items: items.to_vec() });
    let resync = Body::Resync(Resync { next: at, counts: items[..1].to_vec() });
    let needs_resync = Response::Ack(Ack { has_effect: false, needs_resync: true });
    let poll = Body::PollChanges(PollChanges { wait_ms: 65, ..PollChanges::default() });
    let changes = Response::Changes(Changes { is_complete: true, ..Changes::default() });
    let invalidate = Body::Invalidate(Invalidate { client: 65, ..Invalidate::default() });
    let check = |request: Body, lines: &str, response: Response, answer: &str| {
        let batch: Bytes = [2].into_iter().chain(lines.split(',').flat_map(resp)).collect();
        assert_eq!(exchange(&request, &response), (batch, answer.to_owned().into()));
    };
    check(stream, "1 2 3,channel 7 c 2,pattern 7 c 2,shard 7 c 2,lost 7", needs_resync, "\x02");
    check(resync, "1 2 0,resync 3,channel 7 c 2", Response::ack(false), "\0");
    check(poll, "0 0 0,changes 0 (A", changes, "\x10\x01");
    check(invalidate, "0 0 0,invalidate 0 \x08A", Response::ack(true), "\x01");
    let message =
        Message { namespace: 7, is_sharded: false, channel: "c".into(), payload: "hi".into() };
    let notices = [
        Notice::Publish(message),
        Notice::Unwatch { token: 9 },
        Notice::LoadScript { namespace: 0, body: "return".into() },
        Notice::FlushScripts { namespace: 0 },
        Notice::KillScripts { namespace: 0 },
        Notice::SelectEvents(EventClasses::parse("Ex").unwrap()),
    ];
    let stream =
        Body::Notices(Notices { first: at, items: notices.iter().map(Item::from).collect() });
    let lines = "1 2 3,publish 7 c hi,unwatch 9,load 0 return,flush 0,kill 0,events 4160";
    check(stream, lines, Response::ack(true), "\x01");

    let data = || Response::Data(Data { bytes: "d".into() });
    let running =
        |duration_ms, words| Response::RunningFunction(RunningFunction { duration_ms, words });
    let leaders = Response::Leaders(Leaders { store: 1, regions: vec![2], terms: vec![3] });
    let led = "\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03";
    let call = "*2\r\n$1\r\n5\r\n$1\r\nf\r\n";
    for (question, line, response, answer) in [
        (Question::ListClients(resp("list")), "list 0", data(), "d"),
        (Question::KillClients(resp("kill a")), "disconnect 0 a", Response::Count(12), "12"),
        (Question::UnblockClient(resp("unblock 5")), "unblock 0 5", Response::Count(0), "0"),
        (Question::AdoptCatalog("c".into()), "catalog 0 c", Response::ack(true), "\x01"),
        (Question::CatalogAfter(9), "catalog-after 9", data(), "d"),
        (Question::KillFunctions(7), "fkill 7", Response::ack(false), "\0"),
        (Question::RunningFunction(0), "fstats 0", running(0, vec![]), ""),
        (Question::RunningFunction(7), "fstats 7", running(5, words("f")), call),
        (Question::Leaders(Empty {}), "leaders 0", leaders, led),
    ] {
        check(question.into(), &format!("0 0 0,{line}"), response, answer);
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
        level in 5..=6u32,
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
        let call = Call::new(level, Some(TARGET), Body::Write(requests));
        if let Ok((_, Body::Write(requests), _)) = receive(corrupt(&call.bytes)) {
            let _ = requests.parse();
        }
        let outcomes = vec![Some(Reply::Ok), None, Some(Reroute(5).reply())];
        let answer = call.format.encode(Response::Results(Results::new(outcomes, Protocol::Resp3)));
        if let Ok(Response::Results(results)) = call.format.decode(corrupt(&answer)) {
            let _ = results.parse();
        }
    }
}
