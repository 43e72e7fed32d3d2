//! The ACL file of Redis and Valkey: a line `user NAME RULE…` for each user.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::access::acl::{self, DEFAULT, User};
use crate::command::table;

/// A user of a file.
#[derive(Debug)]
#[non_exhaustive]
pub struct FileUser {
    /// Its name.
    pub name: String,
    /// The words of the command that creates or replaces it. Passwords appear only as hashes.
    pub command: Vec<Vec<u8>>,
}

/// Checks a file, and returns its users. `default` is the last one, because its new rules may
/// forbid creating the others.
///
/// # Errors
/// The number of the first invalid line, and what is wrong with it.
pub fn parse(file: &[u8]) -> Result<Vec<FileUser>, String> {
    let (mut users, mut names) = (Vec::new(), BTreeSet::new());
    let line_end = if file.contains(&b'\n') { b'\n' } else { b'\r' };
    for (number, line) in (1u64..).zip(file.split(|byte| *byte == line_end)) {
        // Files that were joined have a byte order mark each.
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii();
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        let user = parse_line(line).map_err(|why| format!("line {number}: {why}"))?;
        if !names.insert(user.name.clone()) {
            return Err(format!("line {number}: the user {:?} is defined twice", user.name));
        }
        users.push(user);
    }
    users.sort_by_key(|user| user.name == DEFAULT);
    Ok(users)
}

fn parse_line(line: &[u8]) -> Result<FileUser, String> {
    let words = line.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
    let words: Vec<Bytes> = words.map(Bytes::copy_from_slice).collect();
    let (name, rules) = match words.as_slice() {
        [keyword, name, rules @ ..] if keyword == "user" => (User::check_name(name)?, rules),
        _ => return Err("a line must begin with the word 'user' and a name".to_owned()),
    };
    let rules = User::check_size(rules).and_then(|()| acl::join_selectors(rules));
    // With the longest id, so that the size that is checked here is not exceeded on the server.
    let user = rules.and_then(|rules| User::new(name, u64::MAX).with(&rules, table::table()));
    let head = ["ACL", "SETUSER", name, "reset"].map(Vec::from).into();
    let command = [head, user.map_err(|error| error.to_string())?.rules()].concat();
    Ok(FileUser { name: name.to_owned(), command })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_becomes_commands_without_passwords() {
        let file = "user default off\r\n\n# The shop.\n  user a on  >x -debug (+get ~a) alldbs\n";
        let commands = parse(file.as_bytes()).unwrap().into_iter().map(|it| it.command.join(&b','));
        assert_eq!(
            commands.map(|it| String::from_utf8(it).unwrap()).collect::<Vec<_>>(),
            [
                "ACL,SETUSER,a,reset,on,\
                 #2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881,\
                 resetchannels,-@all,-debug,(~a resetchannels -@all +get)",
                "ACL,SETUSER,default,reset,off,resetchannels,-@all"
            ]
        );
    }

    #[test]
    fn an_error_names_its_line_and_no_password() {
        for (file, expected) in [
            ("user a\nuser a", "line 2: the user \"a\" is defined twice"),
            ("requirepass sesame", "line 1: a line must begin"),
            ("\nuser a -flushal", "line 2: Error in ACL SETUSER modifier '-flushal': Unknown"),
            ("user a <sesame", "line 1: Error in ACL SETUSER modifier '<(redacted)'"),
            ("user a on\t>sesame", "line 1: Error in ACL SETUSER modifier 'on\t>(redacted)'"),
            ("user a \">sesame\"", "line 1: Error in ACL SETUSER modifier '\">(redacted)'"),
            ("user a (+get >sesame)", "line 1: Error in ACL SETUSER modifier '(+get >(redacted)'"),
        ] {
            let error = parse(file.as_bytes()).unwrap_err();
            assert!(error.starts_with(expected) && !error.contains("sesame"), "{error}");
        }
    }
}
