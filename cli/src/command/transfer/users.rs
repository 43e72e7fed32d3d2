//! `import-users`: creating the users of an ACL file, by one ACL SETUSER each.

use std::collections::BTreeMap;

use neokv_migrate::redis::in_words;
use neokv_options::{TextError, read_text, read_text_file};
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
    let (from, mut users) = read(options, environment)?;
    let replacing = if options.replace { ", and replace those that exist" } else { "" };
    let plan = Plan::new(format!("create the users of {from}{replacing}"));
    let answer = |users: &[FileUser]| ImportedUsers {
        from: from.clone(),
        dry_run: args.guard.dry_run,
        users: users.iter().map(|user| user.name.clone()).collect(),
    };
    let Some(token) = plan.allow(args.guard, environment)? else {
        return print(&answer(&users), None, &args.output, environment);
    };
    let Destination { stores, header, .. } = Destination::find(args, Some(token), environment)?;
    let (address, mut connection) = stores.connect_to_any()?;
    let existing = existing(&connection.call(&["ACL", "LIST"])?);
    if !options.replace {
        let conflicts = existing.clone().and_then(|existing| conflicts(existing, &users));
        let conflicts = conflicts.map_err(|why| refused(&address, why))?;
        if !conflicts.is_empty() && !options.keep_existing {
            let why = format!("it has other rules or passwords for {conflicts:?}");
            return Err(refused(&address, why));
        }
        users.retain(|user| !conflicts.contains(&user.name));
        for name in conflicts {
            environment.note(&format!("kept the target's user {name:?}"));
        }
    }
    let existing = existing.unwrap_or_default();
    for (done, user) in users.iter().enumerate() {
        // The command begins with `reset`, which a `default` with --requirepass or a token refuses.
        if existing.get(&user.name) == Some(&user.command) {
            continue;
        }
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
    print(&answer(&users), Some(&header), &args.output, environment)
}

/// By the name of each user, the command that would create it.
type Existing = BTreeMap<String, Vec<Vec<u8>>>;

/// The users in a reply to ACL LIST.
fn existing(listed: &Value) -> Result<Existing, String> {
    let Value::Array(lines) = listed else {
        return Err(format!("ACL LIST answered {}", in_words(listed)));
    };
    let mut existing = BTreeMap::new();
    for line in lines {
        let Value::Bulk(line) = line else { continue };
        existing.extend(file::parse(line)?.into_iter().map(|user| (user.name, user.command)));
    }
    Ok(existing)
}

/// The names of those `users` that exist with other rules.
fn conflicts(mut existing: Existing, users: &[FileUser]) -> Result<Vec<String>, String> {
    // Every server begins with this user, so nobody has chosen its rules.
    for initial in file::parse(b"user default on nopass ~* &* +@all")? {
        existing.retain(|_, command| *command != initial.command);
    }
    let differs = |user: &&FileUser| existing.get(&user.name).is_some_and(|it| *it != user.command);
    Ok(users.iter().filter(differs).map(|user| user.name.clone()).collect())
}

fn refused(address: &str, why: String) -> CliError {
    CliError::Transfer {
        code: &Code::NOT_EMPTY,
        what: "the import could replace users of the target",
        place: address.to_owned(),
        why,
        hint: "add --replace to overwrite them, or --keep-existing to keep them; nothing was \
               imported",
    }
}

/// The input in words, and its users.
fn read(
    options: &ImportUsers,
    environment: &mut Environment<'_>,
) -> Result<(String, Vec<FileUser>), CliError> {
    let is_stdin = options.file.as_os_str() == "-";
    let from = if is_stdin { "standard input".into() } else { options.file.display().to_string() };
    let text = match is_stdin {
        true => read_text(&mut *environment.stdin, MAX_BYTES),
        false => read_text_file(&options.file, MAX_BYTES),
    };
    let users = match text {
        Ok(text) => file::parse(text.as_bytes()),
        Err(TextError::Io(why)) => return Err(CliError::local(format!("read {from}"), why)),
        Err(other) => Err(other.to_string()),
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
