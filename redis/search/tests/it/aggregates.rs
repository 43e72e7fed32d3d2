use neokv_resp::Protocol;
use neokv_search::{Result, Search, Table};

use crate::support::{Store, show, words};

fn table(arguments: &str, max_bytes: usize) -> Result<Table> {
    let mut store = Store::new("SCHEMA city TAG age NUMERIC bio TEXT");
    store.set("a", &[("city", "Oslo"), ("age", "30"), ("bio", "sails"), ("extra", "x")]);
    store.set("b", &[("city", "Rome"), ("age", "41")]);
    store.set("c", &[("city", "Oslo"), ("age", "9"), ("bio", "sailing and sails")]);
    store.set("d", &[("age", "1798900000123")]);
    let search = Search::parse_aggregate(store.index.definition(), &words(arguments))?;
    search.aggregate(store.parts(&search, &[0..8000, 8000..16384])?, max_bytes, &|| false)
}

fn reply(arguments: &str) -> String {
    let read = |mut table: Table| show(&table.read(None, Protocol::Resp2));
    table(arguments, usize::MAX).map_or_else(|error| error.to_string(), read)
}

#[test]
fn steps_run_in_their_order_on_the_rows_of_all_stores() {
    for (arguments, expected) in [
        ("@city:{rome} LOAD 4 @__key @age AS years", "[1 [__key=b years=41]]"),
        ("@age:[30] LOAD *", "[1 [city=Oslo age=30 bio=sails extra=x]]"),
        ("* SORTBY 2 @age DESC MAX 2", "[4 [age=1798900000123] [age=41]]"),
        ("* SORTBY 1 @age LIMIT 1 1", "[4 [age=30]]"),
        (
            "* GROUPBY 1 @city REDUCE COUNT 0 AS n REDUCE AVG 1 @age AS mean \
             SORTBY 4 @n DESC @city ASC",
            "[3 [city=Oslo n=2 mean=19.5] [city=Rome n=1 mean=41] \
             [city=Nil n=1 mean=1798900000123]]",
        ),
        (
            "@city:{oslo} GROUPBY 0 REDUCE SUM 1 @age REDUCE MIN 1 age AS low \
             REDUCE MAX 1 age AS high REDUCE TOLIST 1 @age AS all",
            "[1 [__generated_aliassumage=39 low=9 high=30 all=[30 9]]]",
        ),
        (
            "* APPLY (@age-1)/3*-2^2 AS x FILTER @x>50&&@city=='Rome'",
            "[1 [age=41 city=Rome x=53.3333333333]]",
        ),
        ("* FILTER !exists(@city) APPLY upper(substr('abc',1,-1)) AS s", "[1 [s=BC]]"),
        ("sail SCORER DISMAX ADDSCORES SORTBY 2 @__score DESC", "[2 [__score=2] [__score=1]]"),
    ] {
        assert_eq!(reply(arguments), expected, "{arguments}");
    }
}

#[test]
fn a_wrong_step_is_named() {
    for (arguments, expected) in [
        ("* FILTER @nope>1", "ERR Property 'nope' not loaded nor in schema"),
        ("* GROUPBY 1 @city SORTBY 1 @age", "ERR Property 'age' is not in the groups"),
        ("* APPLY @city+1 AS x", "ERR the operands of + must be numbers"),
        ("* APPLY 1+ AS x", "Syntax error at offset 2: expected a name at the end"),
        ("* APPLY timefmt(@age) AS x", "ERR 'timefmt()' is not supported; see docs/search.md"),
        ("* GROUPBY 0 REDUCE HLL 1 @age", "ERR 'REDUCE HLL' is not supported; see docs/search.md"),
    ] {
        assert_eq!(reply(arguments), expected);
    }
    assert!(reply(&format!("* {}", "LIMIT 0 1 ".repeat(9000))).contains("steps are longer than"));
    assert!(table("* APPLY 1 AS x", 300).is_err_and(|it| it.to_string().contains("300 bytes")));
}

#[test]
fn a_cursor_gives_its_rows_in_pages() {
    let mut table = table("* LOAD 1 @__key WITHCURSOR COUNT 1 MAXIDLE 50", usize::MAX).unwrap();
    assert_eq!(table.max_idle().unwrap().as_millis(), 50);
    assert_eq!(show(&table.read(None, Protocol::Resp2)), "[4 [__key=a]]");
    assert_eq!(show(&table.read(Some(2), Protocol::Resp2)), "[4 [__key=b] [__key=c]]");
    assert!(!table.is_empty());
    assert_eq!(show(&table.read(Some(9), Protocol::Resp2)), "[4 [__key=d]]");
    assert!(table.is_empty());
}

#[test]
fn a_json_number_is_a_number_in_every_dialect() {
    let mut store = Store::new("ON JSON SCHEMA $.n AS n NUMERIC");
    store.set("a", &[("$.n", "5")]);
    let arguments = words("* GROUPBY 0 REDUCE SUM 1 @n AS sum DIALECT 3");
    let search = Search::parse_aggregate(store.index.definition(), &arguments).unwrap();
    let parts = store.parts(&search, &[crate::support::ALL]).unwrap();
    let mut table = search.aggregate(parts, usize::MAX, &|| false).unwrap();
    assert_eq!(show(&table.read(None, Protocol::Resp2)), "[1 [sum=5]]");
}

#[test]
fn steps_read_all_values_of_a_json_path_or_a_list() {
    let mut store = Store::new("ON JSON SCHEMA $.t[*] AS t TAG $.n AS n NUMERIC");
    let tags = |tags: &[&'static str]| Vec::from_iter(tags.iter().map(|it| ("$.t[*]", *it)));
    store.set("a", &[tags(&[r#""x""#, r#""y""#, r#""x""#]), vec![("$.n", "[1,2,null]")]].concat());
    store.set("b", &[tags(&[r#""y""#]), vec![("$.n", "1.0")]].concat());
    store.set("c", &[("$.n", "[]")]);
    let reply = |arguments: &str| {
        let search = Search::parse_aggregate(store.index.definition(), &words(arguments))?;
        let parts = store.parts(&search, &[0..8000, 8000..16384])?;
        let mut table = search.aggregate(parts, 100_000, &|| false)?;
        Ok(show(&table.read(None, Protocol::Resp2)))
    };
    let reply = |it: &str| reply(it).unwrap_or_else(|error: neokv_search::Error| error.to_string());
    for (arguments, expected) in [
        ("* GROUPBY 1 @t REDUCE SUM 1 @n AS s", "[3 [t=x s=3] [t=y s=4] [t=Nil s=0]]"),
        (
            "* GROUPBY 2 @t @n REDUCE COUNT 0 AS c",
            "[5 [t=x n=1 c=1] [t=x n=2 c=1] [t=y n=1 c=2] [t=y n=2 c=1] [t=Nil n=Nil c=1]]",
        ),
        (
            "* GROUPBY 0 REDUCE COUNT_DISTINCT 1 @n AS d REDUCE TOLIST 1 @n AS l",
            "[1 [d=2 l=[1 2]]]",
        ),
        (
            "@t:{y} GROUPBY 1 @__key REDUCE TOLIST 1 @t AS l GROUPBY 1 @l REDUCE COUNT 0 AS c",
            "[2 [l=x c=1] [l=y c=2]]",
        ),
        ("* FILTER exists(@n) GROUPBY 0 REDUCE COUNT 0 AS c", "[1 [c=2]]"),
        ("* FILTER @t=='y'", "ERR 't' has several values; an expression needs one"),
    ] {
        assert_eq!([reply(arguments), reply(&format!("{arguments} DIALECT 3"))], [expected; 2]);
    }
    assert_eq!(reply("@t:{x} LOAD 1 @t"), "[1 [t=x]]");
    assert_eq!(reply("@t:{x} LOAD 1 @t DIALECT 3"), r#"[1 [t=["x","y","x"]]]"#);
    assert!(reply(&format!("* GROUPBY 60{}", " @t".repeat(60))).contains("100000 bytes"));
}
