//! Rules and what they allow. The expectations are those of `redis-server`, unless a test says so.

use proptest::prelude::*;

use super::*;
use crate::command::table;
use crate::testing::words;

fn user(rules: &str) -> Result<User, RuleError> {
    User::new("u", 7).with(&join_selectors(&words(rules))?, table::table())
}

fn check(rules: &str, call: &str) -> Result<(), Denial> {
    let args = words(call);
    user(rules).unwrap().permissions.check(table::find_logged(&args).unwrap(), &args)
}

#[test]
fn rules_are_described_without_those_that_were_overridden() {
    for (rules, expected) in [
        ("off", "off resetchannels -@all"),
        ("on >x NOPASS allkeys allchannels allcommands", "on nopass ~* &* +@all"),
        ("+@all -@hash +HGET -@slow -@hash", "off resetchannels +@all +hget -@slow -@hash"),
        (
            "+config|get +select|0 +config -debug",
            "off resetchannels -@all +select|0 +config -debug",
        ),
        ("%R~a %W~a %R~B %rw~c &d &d", "off ~a %R~B ~c resetchannels &d -@all"),
        ("%R~* ~a %W~*", "off ~* resetchannels -@all"),
        ("( +get ~a )", "off resetchannels -@all (~a resetchannels -@all +get)"),
        ("on ~a (+get) reset () clearselectors", "off resetchannels -@all"),
    ] {
        let described = user(rules).unwrap().rules().join(&b' ');
        assert_eq!(String::from_utf8(described).unwrap(), expected);
    }
}

#[test]
fn an_invalid_rule_is_named() {
    for (rules, expected) in [
        ("+gett", "'+gett': Unknown command"),
        ("-@none", "'-@none': Unknown command"),
        ("-get|a", "'-get|a': Unknown command"),
        ("+config|gett", "'+config|gett': Unknown command"),
        ("+config|get|a", "'+config|get|a': Allowing first-arg"),
        ("~* ~a", "'~a': Adding a pattern after"),
        ("&* &a", "'&a': Adding a pattern after"),
        ("%~a", "'%~a': Syntax error"),
        ("~a\nb", "Syntax error"),
        ("(on)", "'(on)': Syntax error"),
        ("(+get ~a", "Unmatched parenthesis"),
        ("#12", "The password hash must be"),
        ("db=1", "Database rules are not supported"),
        (&format!("~{}", "k".repeat(16 << 10)), "at most 16384 bytes"),
    ] {
        let error = user(rules).unwrap_err().to_string();
        assert!(error.contains(expected), "{rules:.20}: {error}");
    }
}

#[test]
fn a_call_needs_one_selector_that_allows_all_of_it() {
    for (rules, call, expected) in [
        ("~* +@read -get +@string", "get a", Ok(())),
        ("~* +@string -get", "get a", Err(Denial::Command)),
        ("+client -client|kill", "client kill a", Err(Denial::Command)),
        ("+client -client|kill", "client id", Ok(())),
        ("+select|1", "select 1", Ok(())),
        ("+select|1", "select 10", Err(Denial::Command)),
        ("-@all", "auth a b", Ok(())),
        ("+@all ~a*", "mset a b b a", Err(Denial::Key(3))),
        ("+@all %W~a", "set a b", Ok(())),
        ("+@all %W~a", "set a b get", Err(Denial::Key(1))),
        ("+@all %W~a", "exists a", Ok(())),
        ("+@all %R~a %W~b", "copy a b", Ok(())),
        ("(+@all %R~a) (+@all %W~b)", "copy a b", Err(Denial::Key(2))),
        ("+@all &a*", "publish ab b", Ok(())),
        ("+@all &a*", "ssubscribe ab b", Err(Denial::Channel(2))),
        ("+@all &a*", "psubscribe a* ab*", Err(Denial::Channel(2))),
        ("+@all", "unsubscribe a", Ok(())),
        ("+@all ~a", "sort a by nosort get #", Ok(())),
        ("+@all ~a %R~*", "sort a by * get * store a", Ok(())),
    ] {
        assert_eq!(check(rules, call), expected, "{rules}: {call}");
    }
    for call in ["sort a by a*", "sort_ro a get # get a*->f"] {
        assert!(matches!(check("+@all ~a*", call), Err(Denial::UnnamedKeys(_))), "{call}");
    }
}

/// Redis allows all of these.
#[test]
fn keys_that_a_call_does_not_name_count_too() {
    for (rules, call, expected) in [
        ("+@all ~a* %R~*", "flushall", Err(Denial::AllKeys)),
        ("+@all ~a*", "swapdb 0 1", Err(Denial::AllKeys)),
        ("+@all %W~*", "flushdb", Ok(())),
        ("+@all %W~*", "sync", Err(Denial::AllKeys)),
        ("+@all %R~*", "sync", Ok(())),
        ("+@all ~a* &*", "monitor", Err(Denial::AllKeys)),
        ("+@all ~* &a", "monitor", Err(Denial::AllChannels)),
        ("+@all %R~* &*", "monitor", Ok(())),
        ("+@all %R~a", "xreadgroup group g c streams a >", Err(Denial::Key(5))),
        ("+@all %W~a", "xclaim a g c 0 1", Err(Denial::Key(1))),
        ("+@all ~a*", "client tracking on", Ok(())),
        ("+@all ~a*", "client tracking on bcast", Err(Denial::AllKeys)),
        ("+@all ~a?*", "client tracking on bcast prefix ab prefix a", Err(Denial::Key(7))),
        ("+@all ~a\\*", "client tracking on bcast prefix a*", Err(Denial::Key(5))),
    ] {
        assert_eq!(check(rules, call), expected, "{rules}: {call}");
    }
}

#[test]
fn the_rules_that_match_select_follow_its_declaration() {
    let select = table::lookup(b"select").unwrap();
    assert!(std::iter::once(select.name).chain(categories(select)).eq(selector::SELECT));
}

#[test]
fn every_category_of_a_command_can_be_named() {
    for command in table::all() {
        assert!(categories(command).all(|it| CATEGORIES.contains(&it)), "{}", command.name);
    }
}

#[test]
fn a_record_has_these_bytes_and_a_corrupt_one_allows_nothing() {
    let record = user("on >x ~a (+get)").unwrap().encode();
    let expected = "7\non\n#2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881\n~a\n\
                    resetchannels\n-@all\n(resetchannels -@all +get)";
    assert_eq!(record, expected);
    assert_eq!(User::decode(DEFAULT, b"0\non\nnopass\n+@all\n?"), User::new(DEFAULT, DEFAULT_ID));
}

proptest! {
    #[test]
    fn a_user_is_read_back_from_its_record(
        rules in proptest::collection::vec(
            r"(~|%R~|%W~|&)[a*()\n]{0,2}|\((~|&)[a*()]{0,2} \+get\)|[+-](@all|client(\|id)?)",
            0..8,
        ),
    ) {
        let apply = |user: User, rule: &String| {
            user.clone().with(&[rule.clone().into()], table::table()).unwrap_or(user)
        };
        let user = rules.iter().fold(User::new("u", 7), apply);
        prop_assert_eq!(User::decode("u", &user.encode()), user);
    }
}
