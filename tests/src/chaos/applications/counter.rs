//! A counter that a script raises, together with a journal of who raised it.

use std::io;

use neokv_resp::client::Value;

use super::books::Shared;
use super::{final_snapshot, number, texts};
use crate::cluster::client::{Client, Outcome};

const COUNT: &str = "{counter}count";
const JOURNAL: &str = "{counter}journal";

/// Returns by how much the counter is ahead of the journal.
const SCRIPT: &str = "local count = redis.call('INCR', KEYS[1]) \
                      return count - redis.call('RPUSH', KEYS[2], ARGV[1])";
const DIGEST: &str = "fb693d8c7747b53a1c1b833ca95e99664c72aea9";

/// Calls the script by its digest, and by its text where a store does not know it.
pub(super) fn step(client: &mut Client, books: &Shared) -> io::Result<()> {
    let job = books.open().new_job();
    let mut outcome = client.call(COUNT, &["EVALSHA", DIGEST, "2", COUNT, JOURNAL, &job]);
    if matches!(&outcome, Outcome::Answered(Value::Error(text)) if text.starts_with("NOSCRIPT")) {
        outcome = client.call(COUNT, &["EVAL", SCRIPT, "2", COUNT, JOURNAL, &job]);
    }
    let mut books = books.open();
    match books.enter(job, outcome)? {
        None => {}
        Some(Value::Integer(0)) => books.completed += 1,
        Some(ahead) => return Err(io::Error::other(format!("the counter is off by {ahead:?}"))),
    }
    Ok(())
}

/// The journal has each call once, and the counter is its length.
pub(super) fn check(client: &mut Client, books: &Shared) -> io::Result<()> {
    let reads = ["GET {counter}count", "LRANGE {counter}journal 0 -1"];
    let [count, journal] = final_snapshot(client, COUNT, reads)?;
    let (count, journal) = (number(&count)?, texts(&journal)?);
    if usize::try_from(count) != Ok(journal.len()) {
        return Err(io::Error::other(format!("{} calls have counted to {count}", journal.len())));
    }
    books.open().check(&journal)
}

#[cfg(test)]
mod tests {
    use super::{DIGEST, SCRIPT};
    use crate::process::Server;

    #[test]
    fn the_digest_is_that_of_the_script() {
        let server = Server::redis(&[]).unwrap();
        let loaded = server.connect().unwrap().call(&["SCRIPT", "LOAD", SCRIPT]).unwrap();
        assert_eq!(loaded.as_text(), Some(DIGEST));
    }
}
