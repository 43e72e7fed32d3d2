//! A bank whose transfers read two balances and set both, guarded by WATCH.
//!
//! Accounts begin at zero and may be overdrawn, so the total is always zero. A transfer that
//! overwrites another one changes it.

use std::io;

use neokv_resp::client::Value;

use super::books::Shared;
use super::{commands, elements, final_snapshot, number, snapshot, texts, unexpected};
use crate::cluster::client::{Client, Outcome};

const JOURNAL: &str = "{bank}journal";
const ACCOUNTS: u8 = 4;

/// Without the tag, each account is in another quarter of the slots.
fn account(books: &Shared, number: u8) -> String {
    if books.open().spans { format!("bank{number}") } else { format!("{{bank}}{number}") }
}

fn read_balances(books: &Shared) -> String {
    (0..ACCOUNTS).fold("MGET".into(), |line, number| format!("{line} {}", account(books, number)))
}

/// A transfer, and now and then an audit.
pub(super) fn step(client: &mut Client, books: &Shared) -> io::Result<()> {
    transfer(client, books)?;
    if fastrand::u8(..4) == 0
        && let Some(replies) = snapshot(client, JOURNAL, &[&read_balances(books)])
    {
        replies.iter().try_for_each(audit)?;
    }
    Ok(())
}

fn transfer(client: &mut Client, books: &Shared) -> io::Result<()> {
    let first = fastrand::u8(..ACCOUNTS);
    let second = (first + fastrand::u8(1..ACCOUNTS)) % ACCOUNTS;
    let [from, to] = [first, second].map(|number| account(books, number));
    let reads = commands(&[&format!("WATCH {from} {to}"), &format!("MGET {from} {to}")]);
    let read = client.pipeline(JOURNAL, &reads);
    let [Outcome::Answered(Value::Simple(_)), Outcome::Answered(Value::Array(balances))] =
        read.as_slice()
    else {
        return Ok(());
    };
    let [source, target] = balances.as_slice() else { return Err(unexpected(balances)) };
    // Long enough for the other client, or a fault, to come between WATCH and EXEC.
    std::thread::sleep(std::time::Duration::from_millis(fastrand::u64(..30)));
    let (job, amount) = (books.open().new_job(), fastrand::i64(1..100));
    let writes = commands(&[
        "MULTI",
        &format!("SET {from} {}", number(source)? - amount),
        &format!("SET {to} {}", number(target)? + amount),
        &format!("RPUSH {JOURNAL} {job}"),
        "EXEC",
    ]);
    match client.continue_pipeline(&writes).pop() {
        None | Some(Outcome::Answered(Value::NilArray)) => {}
        Some(Outcome::Answered(Value::Error(text))) if text.starts_with("EXECABORT") => {}
        // Until an upgrade has finished.
        Some(Outcome::Answered(Value::Error(text)))
            if text.starts_with("CROSSSLOT") && books.open().spans => {}
        Some(outcome) => {
            let mut books = books.open();
            let is_done = books.enter(job, outcome)?.is_some();
            books.completed += usize::from(is_done);
        }
    }
    Ok(())
}

fn audit(balances: &Value) -> io::Result<()> {
    match elements(balances)?.iter().map(number).sum::<io::Result<i64>>()? {
        0 => Ok(()),
        total => Err(io::Error::other(format!("the total is {total}, not 0: {balances:?}"))),
    }
}

/// The total is right, and the journal has each transfer once.
pub(super) fn check(client: &mut Client, books: &Shared) -> io::Result<()> {
    let reads = [&*read_balances(books), "LRANGE {bank}journal 0 -1"];
    let [balances, journal] = final_snapshot(client, JOURNAL, reads)?;
    audit(&balances)?;
    books.open().check(&texts(&journal)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_transfer_is_found() {
        let balances = |last| Value::Array(vec![Value::Bulk("-7".into()), Value::Nil, last]);
        audit(&balances(Value::Bulk("7".into()))).unwrap();
        assert!(audit(&balances(Value::Nil)).is_err());
    }
}
