//! `import-users`: creating the users of an ACL file, by one ACL SETUSER each.

use std::fs::File;
use std::io::Read;

use neokv_redis::command::acl::file::{self, FileUser};
use neokv_resp::client::Value;
use serde::Serialize;

use super::Destination;
use crate::args::{Globals, ImportUsers};
use crate::code::{Code, Exit};
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::Plan;
use crate::output::table::Page;
use crate::output::{Answer, escape, print};

/// More than the catalog has room for.
const MAX_BYTES: u64 = 16 << 20;

/// What an import of users did, or in a dry run would do.
#[derive(Serialize)]
struct ImportedUsers {
    from: String,
    dry_run: bool,
    users: Vec<String>,
}

pub(super) fn run(
    args: &Globals,
    options: &ImportUsers,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (from, users) = read(options, environment)?;
    let plan = Plan::new(format!("create the users of {from}, and replace those that exist"));
    let names = users.iter().map(|user| user.name.clone()).collect();
    let answer = ImportedUsers { from, dry_run: args.guard.dry_run, users: names };
    let Some(token) = plan.allow(args.guard, environment)? else {
        return print(&answer, None, &args.output, environment);
    };
    let Destination { stores, header, .. } = Destination::find(args, Some(token), environment)?;
    let (address, mut connection) = stores.connect_to_any()?;
    for (done, user) in users.iter().enumerate() {
        if let Value::Error(why) = connection.call(&user.command)? {
            return Err(CliError::Transfer {
                code: &Code::REDIS,
                what: "the server refused a user",
                place: address,
                why: format!("{:?}: {why}; {done} of {} were imported", user.name, users.len()),
                hint: "fix the cause above, then run the same import again; it can be repeated",
            });
        }
    }
    print(&answer, Some(&header), &args.output, environment)
}

/// The input in words, and its users.
fn read(
    options: &ImportUsers,
    environment: &mut Environment<'_>,
) -> Result<(String, Vec<FileUser>), CliError> {
    let is_stdin = options.file.as_os_str() == "-";
    let from = if is_stdin { "standard input".into() } else { options.file.display().to_string() };
    let mut bytes = Vec::new();
    let mut take = |input: &mut dyn Read| input.take(MAX_BYTES + 1).read_to_end(&mut bytes);
    match is_stdin {
        true => take(&mut *environment.stdin),
        false => File::open(&options.file).and_then(|mut file| take(&mut file)),
    }
    .map_err(|why| CliError::local(format!("read {from}"), why))?;
    let users = match bytes.len() as u64 > MAX_BYTES {
        true => Err(format!("it is larger than {} MiB", MAX_BYTES >> 20)),
        false => file::parse(&bytes),
    };
    let hint = "correct the file; nothing was imported";
    let invalid = |why| CliError::usage(format!("{from} is not a valid ACL file"), why, hint);
    let users = users.map_err(invalid)?;
    Ok((from, users))
}

impl Answer for ImportedUsers {
    const SCHEMA: &'static str = "import-users";

    fn page(&self, page: &mut Page) {
        let names = escape::display(self.users.join(", ").as_bytes());
        let state = if self.dry_run { "can be imported" } else { "imported" };
        page.facts(&[
            ("from", self.from.clone(), ""),
            ("users", self.users.len().to_string(), state),
            ("names", if names.is_empty() { "-".into() } else { names }, ""),
        ]);
        if self.dry_run {
            page.blank();
            page.dim("Dry run: only the file was checked, and nothing was written.");
        }
    }
}
