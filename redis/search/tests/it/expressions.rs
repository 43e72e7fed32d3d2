//! The values of expressions.

use bytes::Bytes;

use crate::aggregates::aggregate;
use crate::support::{Store, words};

/// Evaluates each expression in a row where `n` is 3 and `gone` is missing.
fn check(cases: &[(&str, &str)]) {
    let mut store = Store::new("SCHEMA n NUMERIC t TAG gone NUMERIC");
    store.set("a", &[("n", "3"), ("t", "red, blue,,green ")]);
    for (expression, expected) in cases {
        let mut arguments = words("* APPLY");
        arguments.push(Bytes::from(expression.to_string()));
        arguments.extend(words("AS x"));
        let reply = aggregate(&store, &arguments);
        let value = reply.split_once("x=").and_then(|(_, rest)| rest.strip_suffix("]]"));
        assert_eq!(value.unwrap_or(&reply), *expected, "{expression}");
    }
}

#[test]
fn operators_bind_as_in_redis() {
    check(&[
        ("!@n==2", "1"),
        ("!@n<5", "0"),
        ("!@n==3 || 1", "1"),
        ("!0 && 0", "0"),
        ("(!@n)==2", "0"),
        ("1 || 0 && 0", "1"),
        ("2^3^2", "512"),
        ("2*@n^2", "18"),
        ("@n-1-1", "1"),
        ("0 && @t+1", "0"),
        ("@n < 'x'", "ERR < cannot compare a number with a text"),
        ("@n != 'x'", "1"),
        ("@n < '10'", "1"),
    ]);
}

#[test]
fn numbers_may_be_infinite_and_are_written_as_in_c() {
    check(&[
        ("@n < inf", "1"),
        ("+inf", "inf"),
        ("-inf*@n", "-inf"),
        ("inf-inf", "nan"),
        ("1/0", "inf"),
        ("abs('x')", "nan"),
        ("''+1", "1"),
        ("1/3e4", "3.33333333333e-05"),
        ("0.0001", "0.0001"),
        ("1e12+0.5", "1e+12"),
        ("2^62", "4611686018427387904"),
        ("2^63", "9.22337203685e+18"),
    ]);
}

#[test]
fn null_is_a_value_and_a_missing_property_is_none() {
    check(&[
        ("NULL", "Nil"),
        ("NULL==NULL", "1"),
        ("@n==NULL", "0"),
        ("@n!=NULL", "1"),
        ("NULL<-inf", "1"),
        ("exists(NULL)", "0"),
        ("@gone==NULL", "1"),
        ("@gone!=NULL", "0"),
        ("@gone<5", "Nil"),
        ("@gone+1<5", "Nil"),
        ("abs(@gone)<5", "Nil"),
    ]);
}

#[test]
fn functions_cut_and_count_texts() {
    check(&[
        ("substr('hello', 1, -1)", "ell"),
        ("substr('hello', -2, 9)", "lo"),
        ("substr('hello', 4, -3)", ""),
        ("substr('hello', -6, 2)", ""),
        ("contains('aaa', 'aa')", "2"),
        ("contains('aaa', '')", "4"),
        ("lower(@n)", "Nil"),
        ("split(@t)", "[red blue green]"),
        ("split('a;-b-|c', ';|', '-')", "[a b c]"),
        ("split('a')", "[a]"),
        ("upper(split(@t))", "ERR 'split' has several values; an expression needs one"),
    ]);
    let mut store = Store::new("SCHEMA t TAG");
    store.set("a", &[("t", "x,y")]);
    store.set("b", &[("t", "y")]);
    let arguments = words("* APPLY split(@t) AS s GROUPBY 1 @s REDUCE COUNT 0 AS n");
    assert_eq!(aggregate(&store, &arguments), "[2 [s=x n=1] [s=y n=2]]");
}

#[test]
fn functions_read_and_write_dates() {
    // 1709214327 is Thursday, 29 February 2024, 13:45:27.
    check(&[
        ("timefmt(1709214327)", "2024-02-29T13:45:27Z"),
        ("timefmt(1709214327.9, '%a %d %b %y, %I:%M %p')", "Thu 29 Feb 24, 01:45 PM"),
        ("timefmt(-1)", "1969-12-31T23:59:59Z"),
        ("timefmt(inf)", "Nil"),
        ("timefmt('x')", "Nil"),
        ("parsetime('2024-02-29T13:45:27Z', '%FT%TZ')", "1709214327"),
        ("parsetime('29 Feb 24, 01:45 PM', '%d %b %y, %I:%M %p')", "1709214300"),
        ("parsetime('20240229 and more', '%Y%m%d')", "1709164800"),
        ("parsetime('2024 060', '%Y %j')", "1709164800"),
        ("parsetime('soon', '%F')", "Nil"),
        ("minute(1709214327)", "1709214300"),
        ("hour(1709214327)", "1709211600"),
        ("day(1709214327)", "1709164800"),
        ("month(1709214327)", "1706745600"),
        ("year(1709214327)", "2024"),
        ("monthofyear(1709214327)", "1"),
        ("dayofyear(1709214327)", "59"),
        ("dayofmonth(1709214327)", "29"),
        ("dayofweek(1709214327)", "4"),
        ("year(-1)", "Nil"),
        ("day(1e300)", "Nil"),
    ]);
}
