//! A store asks another one whether its replicas still follow the leaders here. `read::confirm`
//! tells what the answer proves. In the notation of [`super::wire`]:
//!
//! ```text
//!   questions   count u32 · count × (Region u64 · asked peer u64 · the leader's vote)
//!   answer      for each question: 0 unknown | 1 yes | 2 later term
//! ```

use bytes::Bytes;

use super::wire::{Reader, Writer};
use super::{Message, MessageKind, TransportError};
use crate::state::types::Vote;

/// Asks whether a peer's vote is still this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Question {
    pub(crate) region: u64,
    pub(crate) peer: u64,
    pub(crate) vote: Vote,
}

/// The answer to one question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The peer is not there, may not vote, or has not heard of this leader.
    Unknown = 0,
    /// Its durable vote is this one.
    Yes = 1,
    /// Its vote is of a later term.
    LaterTerm = 2,
}

/// The message between two stores. It names them where other messages name peers.
pub(crate) fn message(from: u64, to: u64, questions: &[Question]) -> Message {
    let mut out = Writer::new();
    out.count(questions.len());
    for Question { region, peer, vote } in questions {
        out.u64(*region).u64(*peer).vote(vote);
    }
    Message { from, to, kind: MessageKind::Confirm, ..Message::command(0, out.finish()) }
}

fn for_each_question(body: Bytes, mut visit: impl FnMut(Question)) -> Result<(), TransportError> {
    let mut from = Reader::new(body)?;
    for _ in 0..from.u32()? {
        visit(Question { region: from.u64()?, peer: from.u64()?, vote: from.vote()? });
    }
    from.finish()
}

/// The answer to the questions in a body.
pub(crate) fn answer_out(
    body: Bytes,
    verdict: impl Fn(Question) -> Verdict,
) -> Result<Bytes, TransportError> {
    let mut out = Writer::new();
    for_each_question(body, |question| {
        out.u8(verdict(question) as u8);
    })?;
    Ok(out.finish())
}

/// The verdicts in the answer to `count` questions.
pub(crate) fn verdicts_in(body: Bytes, count: usize) -> Result<Vec<Verdict>, TransportError> {
    let mut from = Reader::new(body)?;
    let verdicts = (0..count).map(|_| match from.u8()? {
        0 => Ok(Verdict::Unknown),
        1 => Ok(Verdict::Yes),
        2 => Ok(Verdict::LaterTerm),
        other => Err(TransportError::Garbled(format!("unknown confirmation verdict {other}"))),
    });
    let verdicts = verdicts.collect::<Result<_, _>>()?;
    from.finish().map(|()| verdicts)
}

/// What a body asks, for people.
pub(super) fn describe(body: Bytes) -> Option<String> {
    let mut parts = Vec::new();
    let part = |Question { region, vote, .. }| {
        parts.push(format!("Region {region} term {}", vote.leader_id.term));
    };
    for_each_question(body, part).ok().map(|()| parts.join(", "))
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_std::LeaderId;

    use super::*;

    fn body() -> Bytes {
        let vote = Vote { leader_id: LeaderId { term: 3, voted_for: 4 }, committed: true };
        message(1, 2, &[7, 8].map(|region| Question { region, peer: 5, vote })).body
    }

    #[test]
    fn questions_and_their_answer_in_bytes() {
        let question =
            |region| [[region, 5, 3, 4].map(u64::to_be_bytes).concat(), vec![1]].concat();
        assert_eq!(body(), [vec![1, 0, 0, 0, 2], question(7), question(8)].concat());
        let verdict = |it: Question| if it.region == 7 { Verdict::Yes } else { Verdict::LaterTerm };
        let answer = answer_out(body(), verdict).unwrap();
        assert_eq!(answer, [1, 1, 2][..]);
        assert_eq!(verdicts_in(answer, 2), Ok(vec![Verdict::Yes, Verdict::LaterTerm]));
    }

    #[test]
    fn corrupt_questions_and_answers_are_refused() {
        for length in 0..body().len() {
            assert!(answer_out(body().slice(..length), |_| Verdict::Yes).is_err(), "{length}");
        }
        assert!(answer_out(vec![1, 255, 255, 255, 255].into(), |_| Verdict::Yes).is_err());
        for answer in [&[1, 1][..], &[1, 1, 1, 1], &[1, 1, 3]] {
            assert!(verdicts_in(Bytes::copy_from_slice(answer), 2).is_err(), "{answer:?}");
        }
    }
}
