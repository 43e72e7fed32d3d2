//! The forms in which a [`ToolRequest`] travels if the tool or the store is of release 0.1.7.

use bytes::Bytes;
use prost::Message;

use crate::tools::{
    ClearRegion, Commands, FeedNow, ForgetPositions, JournalQuestion, ReadFeed, ReadKeys, Refusal,
    ReplayPage, SetFence, Slots, ToolRequest, WriteRows,
};

/// The two questions of the inspection service that carry a [`ToolRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum Question {
    /// Rows of a backup. Other requests put their name in `family`, and a number in `clock`.
    Restore(WriteRows),
    /// An encoded [`JournalQuestion`].
    Journal(Bytes),
}

impl From<ToolRequest> for Question {
    fn from(request: ToolRequest) -> Question {
        let step = |name: &str, backup, rows, clock| {
            Question::Restore(WriteRows { backup, family: name.into(), rows, clock })
        };
        let number = |name, clock| step(name, String::new(), Bytes::new(), clock);
        let mut out = JournalQuestion::default();
        match request {
            ToolRequest::RecordBackup(ms) => return number("record-backup", ms),
            ToolRequest::RecordArchive(ms) => return number("record-archive", ms),
            ToolRequest::RecordHistory(id) => return number("record-history", id.into()),
            ToolRequest::CheckDatabases(()) => return number("check-databases", 0),
            ToolRequest::ClearRegion(it) => {
                return step("clear", it.backup, it.descriptor, it.clock);
            }
            ToolRequest::WriteRows(rows) => return Question::Restore(rows),
            ToolRequest::ReplayPage(it) => {
                return step("replay", it.backup, it.page, pack(it.slots));
            }
            ToolRequest::ForgetPositions(it) => {
                return step("forget", it.backup, Bytes::new(), pack(it.slots));
            }
            ToolRequest::ReadKeys(ReadKeys { namespace, commands }) => {
                (out.namespace, out.read_keys) = (namespace, Some(Commands { commands }));
            }
            ToolRequest::CheckFence(()) => out.check_fence = Some(()),
            ToolRequest::SetFence(SetFence { namespace, is_on }) => {
                (out.namespace, out.set_fence) = (namespace, Some(is_on));
            }
            ToolRequest::ConfirmFence(namespace) => {
                (out.namespace, out.confirm_fence) = (namespace, Some(()));
            }
            ToolRequest::HoldCommits(ms) => out.hold_commits = Some(ms),
            ToolRequest::ResumeCommits(()) => out.resume_commits = Some(()),
            ToolRequest::ReportLocks(()) => out.report_locks = Some(()),
            ToolRequest::ReadFeed(ReadFeed { after, seen, wait_ms }) => {
                (out.read_feed, out.seen, out.wait_ms) = (Some(after), seen, wait_ms);
            }
            ToolRequest::FeedNow(FeedNow { follows_time, is_anchored }) => {
                (out.feed_now, out.is_anchored) = (Some(follows_time), is_anchored);
            }
            ToolRequest::FeedOldest(()) => out.feed_oldest = Some(()),
            ToolRequest::ReportStoredBytes(()) => out.report_stored_bytes = Some(()),
        }
        Question::Journal(out.encode_to_vec().into())
    }
}

impl TryFrom<Question> for ToolRequest {
    type Error = &'static str;

    fn try_from(question: Question) -> Result<ToolRequest, &'static str> {
        match question {
            Question::Restore(rows) => from_restore(rows).ok_or("invalid id of a history"),
            Question::Journal(bytes) => from_journal(bytes).ok_or("unknown request"),
        }
    }
}

impl Refusal {
    /// The refusal that a failed [`Question`] means by this text, if any.
    pub fn from_text(text: &str) -> Option<Refusal> {
        let all = [Refusal::Unfinished(()), Refusal::ClusterMode(())];
        all.into_iter().find(|refusal| refusal.to_string() == text)
    }
}

/// Returns `None` if the ID of a history is too large.
fn from_restore(WriteRows { backup, family, rows, clock }: WriteRows) -> Option<ToolRequest> {
    Some(match family.as_str() {
        "record-backup" => ToolRequest::RecordBackup(clock),
        "record-archive" => ToolRequest::RecordArchive(clock),
        "record-history" => ToolRequest::RecordHistory(clock.try_into().ok()?),
        "check-databases" => ToolRequest::CheckDatabases(()),
        "clear" => ToolRequest::ClearRegion(ClearRegion { backup, descriptor: rows, clock }),
        "replay" => {
            ToolRequest::ReplayPage(ReplayPage { backup, slots: unpack(clock), page: rows })
        }
        "forget" => ToolRequest::ForgetPositions(ForgetPositions { backup, slots: unpack(clock) }),
        // Apply refuses a name that is no column family.
        _ => ToolRequest::WriteRows(WriteRows { backup, family, rows, clock }),
    })
}

/// Returns `None` if the question is malformed, or that of a later release.
fn from_journal(bytes: Bytes) -> Option<ToolRequest> {
    Some(match JournalQuestion::decode(bytes).ok()? {
        JournalQuestion { read_keys: Some(Commands { commands }), namespace, .. } => {
            ToolRequest::ReadKeys(ReadKeys { namespace, commands })
        }
        JournalQuestion { check_fence: Some(()), .. } => ToolRequest::CheckFence(()),
        JournalQuestion { set_fence: Some(is_on), namespace, .. } => {
            ToolRequest::SetFence(SetFence { namespace, is_on })
        }
        JournalQuestion { confirm_fence: Some(()), namespace, .. } => {
            ToolRequest::ConfirmFence(namespace)
        }
        JournalQuestion { hold_commits: Some(ms), .. } => ToolRequest::HoldCommits(ms),
        JournalQuestion { resume_commits: Some(()), .. } => ToolRequest::ResumeCommits(()),
        JournalQuestion { report_locks: Some(()), .. } => ToolRequest::ReportLocks(()),
        JournalQuestion { read_feed: Some(after), seen, wait_ms, .. } => {
            ToolRequest::ReadFeed(ReadFeed { after, seen, wait_ms })
        }
        JournalQuestion { feed_now: Some(follows_time), is_anchored, .. } => {
            ToolRequest::FeedNow(FeedNow { follows_time, is_anchored })
        }
        JournalQuestion { feed_oldest: Some(()), .. } => ToolRequest::FeedOldest(()),
        JournalQuestion { report_stored_bytes: Some(()), .. } => ToolRequest::ReportStoredBytes(()),
        _ => return None,
    })
}

/// Packs slots into a `clock`, whose low 16 bits are their end.
fn pack(slots: Option<Slots>) -> u64 {
    slots.map_or(0, |it| u64::from(it.start) << 16 | u64::from(it.end))
}

fn unpack(clock: u64) -> Option<Slots> {
    Some(Slots { start: (clock >> 16).try_into().ok()?, end: (clock & 0xffff).try_into().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::Id;
    use crate::journal::feed::FeedError;
    use crate::slot::SlotRange;
    use crate::tools::{Command, Contended, CutOverReply, FeedReply, FeedReport, Lock, LockReport};

    fn restore(backup: &str, family: &str, rows: &'static str, clock: u64) -> Question {
        let (backup, family) = (backup.into(), family.into());
        Question::Restore(WriteRows { backup, family, rows: rows.into(), clock })
    }

    fn journal(bytes: &'static [u8]) -> Question {
        Question::Journal(bytes.into())
    }

    #[track_caller]
    fn check(request: ToolRequest, released: Question) {
        assert_eq!(Question::from(request.clone()), released);
        assert_eq!(ToolRequest::try_from(released), Ok(request));
    }

    #[test]
    fn requests_of_backups_and_restores_keep_their_names_and_numbers() {
        check(ToolRequest::RecordBackup(7), restore("", "record-backup", "", 7));
        check(ToolRequest::RecordArchive(8), restore("", "record-archive", "", 8));
        check(ToolRequest::RecordHistory(9), restore("", "record-history", "", 9));
        check(ToolRequest::CheckDatabases(()), restore("", "check-databases", "", 0));
        let clear = ClearRegion { backup: "b".into(), descriptor: "d".into(), clock: 5 };
        check(ToolRequest::ClearRegion(clear), restore("b", "clear", "d", 5));
        let (backup, family) = ("b".into(), "subkey".into());
        let rows = WriteRows { backup, family, rows: "r".into(), clock: 6 };
        check(ToolRequest::WriteRows(rows), restore("b", "subkey", "r", 6));
        let slots = Some(SlotRange { start: 3, end: 16384 }.into());
        let replay = ReplayPage { backup: "b".into(), slots, page: "p".into() };
        check(ToolRequest::ReplayPage(replay), restore("b", "replay", "p", 0x3_4000));
        let forget = ForgetPositions { backup: "b".into(), slots };
        check(ToolRequest::ForgetPositions(forget), restore("b", "forget", "", 0x3_4000));
    }

    #[test]
    fn the_other_requests_keep_their_bytes() {
        let commands = vec![Command { args: vec!["GET".into(), "k".into()] }];
        let read = ToolRequest::ReadKeys(ReadKeys { namespace: 7, commands });
        check(read, journal(b"\x80\x01\x07\x8a\x01\x0a\x0a\x08\x0a\x03GET\x0a\x01k"));
        let fence = |namespace, is_on| ToolRequest::SetFence(SetFence { namespace, is_on });
        check(fence(7, true), journal(b"\x80\x01\x07\x90\x01\x01"));
        check(fence(0, false), journal(b"\x90\x01\x00"));
        check(ToolRequest::ConfirmFence(7), journal(b"\x80\x01\x07\x9a\x01\x00"));
        check(ToolRequest::CheckFence(()), journal(b"\xa2\x01\x00"));

        check(ToolRequest::HoldCommits(300), journal(b"\x80\x02\xac\x02"));
        check(ToolRequest::HoldCommits(0), journal(b"\x80\x02\x00"));
        check(ToolRequest::ResumeCommits(()), journal(b"\x8a\x02\x00"));
        check(ToolRequest::ReportLocks(()), journal(b"\x92\x02\x00"));
        check(ToolRequest::ReportStoredBytes(()), journal(b"\x82\x03\x00"));

        let read = ReadFeed { after: "5-0".into(), seen: vec!["4-1".into()], wait_ms: 9 };
        check(ToolRequest::ReadFeed(read), journal(b"\x0a\x035-0\x20\x09\x2a\x034-1"));
        let now =
            |follows_time, is_anchored| ToolRequest::FeedNow(FeedNow { follows_time, is_anchored });
        check(now(true, false), journal(b"\x10\x01"));
        check(now(false, true), journal(b"\x10\x00\x30\x01"));
        check(ToolRequest::FeedOldest(()), journal(b"\x1a\x00"));
    }

    #[test]
    fn responses_keep_their_bytes() {
        let reply = CutOverReply { failure: Some("f".into()), replies: vec!["r".into()] };
        assert_eq!(reply.encode_to_vec(), b"\x0a\x01f\x12\x01r");

        let locks = vec![Lock { key: "k".into(), holder: "h".into() }];
        let contended = vec![Contended { key: "c".into(), waits: 3 }];
        assert_eq!(
            LockReport { locks, oldest_ms: 2, contended }.encode_to_vec(),
            b"\x0a\x06\x0a\x01k\x12\x01h\x10\x02\x1a\x05\x0a\x01c\x10\x03"
        );

        let feed = |outcome| FeedReply::new(outcome, FeedReport::default()).encode_to_vec();
        assert_eq!(feed(Ok((Id::OLDEST, "p".into()))), b"\x0a\x030-0\x12\x01p\x32\x00");
        assert_eq!(feed(Err(FeedError::Off)), b"\x1a\x00\x32\x00");
        assert_eq!(feed(Err(FeedError::Lost(Id::OLDEST))), b"\x22\x030-0\x32\x00");
        assert_eq!(feed(Err(FeedError::Stalled("s".into()))), b"\x2a\x01s\x32\x00");
        let report = FeedReport {
            retention_ms: 1,
            max_bytes: 2,
            bytes: 3,
            reader_lag_ms: 4,
            stalled_ms: 5,
            stall: "s".into(),
            lost_reads: 7,
        };
        let bytes = b"\x08\x01\x10\x02\x18\x03\x20\x04\x28\x05\x32\x01s\x38\x07";
        assert_eq!(report.encode_to_vec(), bytes);
    }

    #[test]
    fn refusals_keep_their_texts() {
        let unfinished = "the step has made progress, and must be sent again";
        assert_eq!(Refusal::from_text(unfinished), Some(Refusal::Unfinished(())));
        let cluster_mode = "this store runs in cluster mode";
        assert_eq!(Refusal::from_text(cluster_mode), Some(Refusal::ClusterMode(())));
        assert_eq!(Refusal::from_text("the disk is full"), None);
    }

    #[test]
    fn invalid_questions_are_refused() {
        let history = restore("", "record-history", "", 1 << 32);
        assert_eq!(ToolRequest::try_from(history), Err("invalid id of a history"));
        // Empty, truncated, only a namespace, and a field of a later release.
        for bytes in [&b""[..], b"\x0a\x05", b"\x80\x01\x07", b"\x9a\x02\x00"] {
            assert_eq!(ToolRequest::try_from(journal(bytes)), Err("unknown request"));
        }
        for clock in [0x2_0001, 0x4001, 1 << 32, u64::MAX] {
            assert_eq!(unpack(clock).and_then(Slots::range), None, "{clock:x}");
        }
    }
}
