//! A script that NeoKV stops for a reason of its own has no effect.

use neokv_tests::client::Connection;

use crate::support::{ask, check, neokv, show};

/// Pops the job of `a` and then runs `rest`: as a script, as a function and in a transaction.
fn loses_no_job(client: &mut Connection, rest: &str, error: &str) {
    let body = format!("local job = redis.call('rpop', 'a') {rest}");
    let library = format!("#!lua name=l\nredis.register_function('f', function() {body} end)");
    client.call(&["FUNCTION", "LOAD", "REPLACE", &library]).unwrap();
    let script = ["EVAL", &body, "1", "a"];
    let forms: [&[&[&str]]; 3] =
        [&[&script], &[&["FCALL", "f", "1", "a"]], &[&["MULTI"], &script, &["EXEC"]]];
    for form in forms {
        check(client, &[("RPUSH a job", "1")]);
        let replies: String = form.iter().map(|words| show(&client.call(words).unwrap())).collect();
        assert_eq!(ask(client, "LPOP a"), "\"job\"", "{form:?}: {replies}");
        assert!(replies.contains(error) && replies.contains("were discarded"), "{replies}");
    }
}

#[test]
fn a_call_that_redis_would_run_undoes_its_script_even_under_pcall() {
    // `a` and `b` are in different Regions.
    let server = neokv(&["--initial-regions=2", "--cluster-mode"]);
    let mut client = server.connect().unwrap();
    check(&mut client, &[("SADD {a}set b", "1")]);
    for (words, error) in [
        ("'lpush', 'b', job", "the same slot"),
        ("'dbsize'", "needs other Regions"),
        ("'flushdb'", "needs other Regions"),
        ("'sort', '{a}set', 'alpha', 'get', '*'", "CROSSSLOT"),
        ("'srandmember', '{a}set', -2e6", "out of range"),
    ] {
        for call in ["redis.call(", "redis.pcall(", "pcall(redis.call, "] {
            loses_no_job(&mut client, &format!("{call}{words})"), error);
        }
    }
}

#[test]
fn a_missing_command_undoes_the_script_that_fails_for_it() {
    let server = neokv(&[]);
    let mut client = server.connect().unwrap();
    for words in ["'pubsub', 'numpat'", "'LOLWUT'", "'memory', 'stats'", "'cf.add', 'b', job"] {
        for call in ["redis.call", "return redis.pcall"] {
            loses_no_job(&mut client, &format!("{call}({words})"), "from script");
        }
    }
    // A probe goes on, and a typo is the script's own error.
    ask(&mut client, r#"EVAL "redis.pcall('cluster', 'info') redis.call('incr', 'n')" 0"#);
    ask(&mut client, r#"EVAL "redis.call('incr', 'n') redis.call('icnr', 'n')" 0"#);
    check(&mut client, &[("GET n", "\"2\"")]);
}

#[test]
fn a_key_of_another_slot_undoes_its_script() {
    let server = neokv(&["--cluster-mode=yes"]);
    loses_no_job(&mut server.connect().unwrap(), "redis.pcall('lpush', 'b', job)", "same slot");
}

#[test]
fn a_limit_that_is_lower_than_in_redis_undoes_the_script_that_it_ends() {
    let server = neokv(&[]);
    let mut client = server.connect().unwrap();
    let deep = "local t = {} for i = 1, 300 do t = {t} end";
    for (rest, error) in [
        (format!("{deep} return t").as_str(), "stack limit"),
        (format!("{deep} cjson.encode(t)").as_str(), "excessive nesting"),
        (format!("{deep} return {{err=select(2, pcall(cjson.encode, t))}}").as_str(), "nesting"),
        ("local t = {} for i = 1, 300 do t = {a = t} end cjson.encode(t)", "excessive nesting"),
        ("cjson.decode(('['):rep(300) .. (']'):rep(300))", "too many nested"),
        (r"cmsgpack.unpack(('\145'):rep(300) .. 'a')", "nested too deeply"),
        ("string.find(('a'):rep(300), ('a?'):rep(300))", "too complex"),
        ("local t = {} for i = 1, 7990 do t[i] = 'k' end redis.call('del', unpack(t))", "stack"),
        ("local function f() ('a'):gsub('a', f) end f()", "stack overflow"),
    ] {
        loses_no_job(&mut client, rest, error);
    }
    // A script can still set bad input aside.
    let caught = format!("{deep} pcall(cjson.encode, t) return redis.call('incr', 'bad')");
    client.call(&["EVAL", &caught, "0"]).unwrap();
    check(&mut client, &[("GET bad", "\"1\"")]);
}
