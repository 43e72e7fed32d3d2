//! Messages and answers as they travel, and the first words on a stream.

use bytes::Bytes;
use neokv_encoding::region::Epoch;

use super::items::Items;
use super::proto::{Answer, Call, Failure, Hello, Kind, Reason, answer};
use super::settings::GrpcSettings;
use crate::transport::{Message, MessageKind, TransportError};

/// Calls that travel together.
pub(super) type Calls = Items<Call>;

/// Answers that travel together.
pub(super) type Answers = Items<Answer>;

/// Version of what stores say to each other.
pub(super) const VERSION: u32 = 1;

/// What a call weighs beside its body.
const AROUND: usize = 64;

/// Bytes of a call, as queues and frames count them.
pub(super) fn weight(body: &Bytes) -> usize {
    body.len().saturating_add(AROUND)
}

/// A message as it travels.
pub(super) fn call(number: u64, message: Message) -> Call {
    let Message { region, epoch: Epoch { version, conf_ver }, from, to, kind, body } = message;
    let kind = match kind {
        MessageKind::Append => Kind::Append,
        MessageKind::Heartbeat => Kind::Heartbeat,
        MessageKind::Vote => Kind::Vote,
        MessageKind::PreVote => Kind::PreVote,
        MessageKind::TransferLeader => Kind::TransferLeader,
        MessageKind::ReadIndex => Kind::ReadIndex,
        MessageKind::SnapshotOffer => Kind::SnapshotOffer,
        MessageKind::SnapshotChunk => Kind::SnapshotChunk,
        MessageKind::SnapshotEnd => Kind::SnapshotEnd,
        MessageKind::Digest => Kind::Digest,
        MessageKind::Command => Kind::Command,
        MessageKind::Probe => Kind::Probe,
        MessageKind::Reshape => Kind::Reshape,
        MessageKind::Hibernate => Kind::Hibernate,
        MessageKind::Confirm => Kind::Confirm,
    };
    Call {
        number,
        region,
        from_peer: from,
        to_peer: to,
        kind: kind.into(),
        body,
        version,
        conf_ver,
        remaining: 0,
    }
}

/// The message in a call. An error if this program does not know its kind.
pub(super) fn message(call: Call) -> Result<Message, TransportError> {
    let kind = match Kind::try_from(call.kind) {
        Ok(Kind::Append) => MessageKind::Append,
        Ok(Kind::Heartbeat) => MessageKind::Heartbeat,
        Ok(Kind::Vote) => MessageKind::Vote,
        Ok(Kind::PreVote) => MessageKind::PreVote,
        Ok(Kind::TransferLeader) => MessageKind::TransferLeader,
        Ok(Kind::ReadIndex) => MessageKind::ReadIndex,
        Ok(Kind::SnapshotOffer) => MessageKind::SnapshotOffer,
        Ok(Kind::SnapshotChunk) => MessageKind::SnapshotChunk,
        Ok(Kind::SnapshotEnd) => MessageKind::SnapshotEnd,
        Ok(Kind::Digest) => MessageKind::Digest,
        Ok(Kind::Command) => MessageKind::Command,
        Ok(Kind::Probe) => MessageKind::Probe,
        Ok(Kind::Reshape) => MessageKind::Reshape,
        Ok(Kind::Hibernate) => MessageKind::Hibernate,
        Ok(Kind::Confirm) => MessageKind::Confirm,
        Ok(Kind::Unknown) | Err(_) => {
            return Err(TransportError::Garbled(format!("unknown message kind {}", call.kind)));
        }
    };
    let Call { region, from_peer: from, to_peer: to, body, version, conf_ver, .. } = call;
    Ok(Message { region, epoch: Epoch { version, conf_ver }, from, to, kind, body })
}

/// The outcome of a call as it travels.
pub(super) fn answer(number: u64, outcome: Result<Bytes, TransportError>) -> Answer {
    let failure = |reason: Reason, store, why| {
        answer::Outcome::Failure(Failure { reason: reason.into(), store, why })
    };
    let outcome = match outcome {
        Ok(body) => answer::Outcome::Body(body),
        Err(TransportError::Unreachable { store, why, .. }) => {
            failure(Reason::Unreachable, store, why)
        }
        Err(TransportError::Refused { store, why }) => failure(Reason::Refused, store, why),
        Err(TransportError::Garbled(why)) => failure(Reason::Garbled, 0, why),
    };
    Answer { number, outcome: Some(outcome) }
}

/// The outcome in an answer.
pub(super) fn outcome(answer: Answer) -> Result<Bytes, TransportError> {
    let failure = match answer.outcome {
        Some(answer::Outcome::Body(body)) => return Ok(body),
        Some(answer::Outcome::Failure(failure)) => failure,
        None => {
            return Err(TransportError::Garbled(
                "the response contains neither a result nor an error".to_owned(),
            ));
        }
    };
    let Failure { reason, store, why } = failure;
    Err(match Reason::try_from(reason) {
        // It was reached and has the message, but no answer.
        Ok(Reason::Unreachable) => TransportError::Unreachable { store, why, sent: true },
        Ok(Reason::Refused) => TransportError::Refused { store, why },
        Ok(Reason::Garbled) => TransportError::Garbled(why),
        Ok(Reason::Unspecified) | Err(_) => {
            TransportError::Garbled(format!("unknown failure code {reason}: {why}"))
        }
    })
}

/// Bytes of an answer, as frames count them.
pub(super) fn answer_weight(answer: &Answer) -> usize {
    let bytes = match &answer.outcome {
        Some(answer::Outcome::Body(body)) => body.len(),
        Some(answer::Outcome::Failure(failure)) => failure.why.len(),
        None => 0,
    };
    bytes.saturating_add(AROUND)
}

/// What a client says first.
pub(super) fn hello(settings: &GrpcSettings, store: u64) -> Hello {
    let GrpcSettings { cluster, store: own, .. } = settings;
    let lineage = settings.introduction();
    Hello { version: VERSION, cluster: *cluster, from_store: *own, to_store: store, lineage }
}

/// Whether a server takes a client that says this; if not, why.
pub(super) fn check(settings: &GrpcSettings, hello: &Hello) -> Result<(), String> {
    let GrpcSettings { cluster, store, .. } = settings;
    let Hello { version, cluster: theirs, from_store, to_store, .. } = hello;
    if *version != VERSION {
        return Err(format!(
            "store {store} uses inter-store protocol version {VERSION} but store {from_store} \
             uses version {version}; run the same release on both"
        ));
    }
    if theirs != cluster {
        return Err(format!(
            "this store belongs to cluster {cluster:x} but store {from_store} belongs to cluster \
             {theirs:x}; check the configured store addresses"
        ));
    }
    if to_store != store {
        return Err(format!(
            "this is store {store}, not store {to_store}; check the address of store {to_store}"
        ));
    }
    if from_store == store {
        return Err(format!(
            "both ends of the connection have store id {store}; give each store a unique id"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_survives_the_way() {
        for kind in [
            MessageKind::Append,
            MessageKind::Heartbeat,
            MessageKind::Vote,
            MessageKind::PreVote,
            MessageKind::TransferLeader,
            MessageKind::ReadIndex,
            MessageKind::SnapshotOffer,
            MessageKind::SnapshotChunk,
            MessageKind::SnapshotEnd,
            MessageKind::Command,
            MessageKind::Confirm,
        ] {
            let (epoch, body) = (Epoch { version: 4, conf_ver: 5 }, Bytes::from_static(b"body"));
            let sent = Message { region: 1, epoch, from: 2, to: 3, kind, body };
            let call = call(9, sent.clone());
            assert_eq!(call.number, 9);
            let back = message(call).unwrap();
            assert_eq!((back.region, back.from, back.to, back.kind), (1, 2, 3, kind));
            assert_eq!((back.epoch, back.body), (epoch, sent.body));
        }
        for kind in [0, 99, -1] {
            let error = message(Call { kind, ..Call::default() }).unwrap_err();
            assert_eq!(error, TransportError::Garbled(format!("unknown message kind {kind}")));
        }
    }

    #[test]
    fn every_outcome_survives_the_way() {
        for sent in [
            Ok(Bytes::from_static(b"answer")),
            Ok(Bytes::new()),
            Err(TransportError::Unreachable { store: 3, why: "it is down".to_owned(), sent: true }),
            Err(TransportError::Refused { store: 2, why: "its disk is full".to_owned() }),
            Err(TransportError::Garbled("version 9".to_owned())),
        ] {
            assert_eq!(outcome(answer(1, sent.clone())), sent);
        }
        assert!(matches!(outcome(Answer::default()), Err(TransportError::Garbled(_))));
        let failure = Failure { reason: 77, store: 1, why: "new".to_owned() };
        let unknown = Answer { number: 1, outcome: Some(answer::Outcome::Failure(failure)) };
        let why = "unknown failure code 77: new".to_owned();
        assert_eq!(outcome(unknown), Err(TransportError::Garbled(why)));
    }

    #[test]
    fn who_is_refused_is_told_why() {
        let server = GrpcSettings::new(0xA1, 2);
        let good = hello(&GrpcSettings::new(0xA1, 1), 2);
        assert_eq!(check(&server, &good), Ok(()));
        for (hello, why) in [
            (
                Hello { version: 9, cluster: 5, ..good.clone() },
                "store 2 uses inter-store protocol version 1 but store 1 uses version 9; run the \
                 same release on both",
            ),
            (
                Hello { cluster: 0xB2, ..good.clone() },
                "this store belongs to cluster a1 but store 1 belongs to cluster b2; check the \
                 configured store addresses",
            ),
            (
                Hello { to_store: 3, ..good.clone() },
                "this is store 2, not store 3; check the address of store 3",
            ),
            (
                Hello { from_store: 2, ..good.clone() },
                "both ends of the connection have store id 2; give each store a unique id",
            ),
        ] {
            assert_eq!(check(&server, &hello), Err(why.to_owned()));
        }
    }
}
