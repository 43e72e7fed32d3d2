use neokv_resp::Protocol;
use neokv_search::{Document, Memory, Result, Search, Table};

use crate::support::{ALL, Store, show, words};

/// The reply to an aggregation, or its error. It must be the same from one store and from several.
pub fn aggregate(store: &Store, arguments: &[bytes::Bytes]) -> String {
    let run = |shares: &[std::ops::Range<u16>]| {
        let search = Search::parse_aggregate(store.index.definition(), arguments)?;
        let parts = store.parts(&search, shares)?;
        let mut table = search.aggregate(parts, &Memory::default(), &|| false)?;
        Ok(show(&table.read(None, Protocol::Resp2)))
    };
    let thirds = [0..5000, 5000..11000, 11000..16384];
    let replies: [Result<String>; 2] = [run(&[ALL]), run(&thirds)];
    let [whole, merged] = replies.map(|it| it.unwrap_or_else(|error| error.to_string()));
    assert_eq!(merged, whole, "{arguments:?}");
    whole
}

fn check(store: &Store, cases: &[(&str, &str)]) {
    for (arguments, expected) in cases {
        assert_eq!(aggregate(store, &words(arguments)), *expected, "{arguments}");
    }
}

fn people() -> Store {
    let mut store = Store::new("SCHEMA city TAG age NUMERIC bio TEXT");
    store.set("a", &[("city", "Oslo"), ("age", "30"), ("bio", "sails"), ("extra", "x")]);
    store.set("b", &[("city", "Rome"), ("age", "41")]);
    store.set("c", &[("city", "Oslo"), ("age", "9"), ("bio", "sailing and sails")]);
    store.set("d", &[("age", "1798900000123")]);
    store
}

fn table(arguments: &str, max_bytes: usize) -> Result<Table> {
    let store = people();
    let search = Search::parse_aggregate(store.index.definition(), &words(arguments))?;
    search.aggregate(
        store.parts(&search, &[0..8000, 8000..16384])?,
        &Memory::of(max_bytes),
        &|| false,
    )
}

fn reply(arguments: &str) -> String {
    aggregate(&people(), &words(arguments))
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
            "[1 [__generated_aliassumage=39 low=9 high=30 all=[9 30]]]",
        ),
        (
            "* APPLY (@age-1)/3*-2^2 AS x FILTER @x>50&&@city=='Rome'",
            "[1 [age=41 city=Rome x=53.3333333333]]",
        ),
        ("* FILTER !exists(@city) APPLY upper(substr('abc',1,-1)) AS s", "[1 [s=B]]"),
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
        ("* APPLY format(@age) AS x", "ERR 'format()' is not supported; see docs/search.md"),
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
    let parts = store.parts(&search, &[ALL]).unwrap();
    let mut table = search.aggregate(parts, &Memory::default(), &|| false).unwrap();
    assert_eq!(show(&table.read(None, Protocol::Resp2)), "[1 [sum=5]]");
}

#[test]
fn steps_read_all_values_of_a_json_path_or_a_list() {
    let mut store = Store::new("ON JSON SCHEMA $.t[*] AS t TAG $.n AS n NUMERIC");
    let tags = |tags: &[&'static str]| Vec::from_iter(tags.iter().map(|it| ("$.t[*]", *it)));
    store.set("a", &[tags(&[r#""x""#, r#""y""#, r#""x""#]), vec![("$.n", "[1,2,null]")]].concat());
    store.set("b", &[tags(&[r#""y""#]), vec![("$.n", "1.0")]].concat());
    store.set("c", &[("$.n", "[]")]);
    let reply = |arguments: &str| aggregate(&store, &words(arguments));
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
    let arguments = words(&format!("* GROUPBY 60{}", " @t".repeat(60)));
    let search = Search::parse_aggregate(store.index.definition(), &arguments).unwrap();
    let scope = store.scope(ALL).limited(&Memory::of(1_000_000), &|| false);
    assert!(search.run(&scope, None).unwrap_err().to_string().contains("1000000 bytes"));
}

#[test]
fn the_sortby_and_the_limit_after_a_groupby_are_one_step() {
    let mut store = Store::new("SCHEMA n NUMERIC");
    (1..=12).for_each(|n| store.set(&format!("k{n:02}"), &[("n", &n.to_string())]));
    check(
        &store,
        &[
            ("* LIMIT 0 3 SORTBY 2 @n DESC", "[12 [n=12] [n=11] [n=10]]"),
            ("* LIMIT 1 5 SORTBY 2 @n DESC MAX 2", "[12 [n=11] [n=10]]"),
            ("* SORTBY 1 @n MAX 1 LIMIT 2 2", "[12 [n=3] [n=4]]"),
            ("* LOAD 1 @n LIMIT 0 1 LIMIT 10 5", "[12 [n=11] [n=12]]"),
            ("* SORTBY 1 @n GROUPBY 0 REDUCE COUNT 0 AS c", "[1 [c=10]]"),
            ("* SORTBY 2 @n DESC FILTER @n%2==0 LIMIT 0 4", "[10 [n=12] [n=10]]"),
            ("* LIMIT 0 3 GROUPBY 1 @n SORTBY 2 @n DESC", "[3 [n=3] [n=2] [n=1]]"),
            ("* SORTBY 2 @n DESC GROUPBY 0 REDUCE FIRST_VALUE 1 @n AS f", "[1 [f=12]]"),
            ("* LIMIT 0 0", "[12]"),
        ],
    );
    assert!(aggregate(&store, &words("* SORTBY 1 @n SORTBY 1 @n")).contains("Multiple SORTBY"));
}

#[test]
fn a_sortable_field_is_in_lower_case_unless_it_is_loaded() {
    let schema = "a TAG SORTABLE b TEXT SORTABLE c TAG SORTABLE UNF d TAG CASESENSITIVE SORTABLE";
    let mut store = Store::new(&format!("SCHEMA {schema} e TAG"));
    for city in ["Oslo", "oslo", "bergen"] {
        store.set(city, &["a", "b", "c", "d", "e"].map(|field| (field, city)));
    }
    let groups = |load: &str, field: &str| {
        let arguments = format!("* {load} GROUPBY 1 @{field} REDUCE COUNT 0 AS n");
        aggregate(&store, &words(&arguments)).replace(&format!("[{field}="), "[")
    };
    assert_eq!([groups("", "a"), groups("", "b")], ["[2 [bergen n=1] [oslo n=2]]"; 2]);
    for (load, field) in [("", "c"), ("", "d"), ("", "e"), ("LOAD 1 @a", "a"), ("LOAD *", "a")] {
        assert_eq!(groups(load, field), "[3 [Oslo n=1] [bergen n=1] [oslo n=1]]");
    }
    check(&store, &[("* LOAD 1 @e SORTBY 1 @a MAX 2", "[3 [e=bergen a=bergen] [e=Oslo a=oslo]]")]);

    let mut store = Store::new("ON JSON SCHEMA $.a AS a TAG SORTABLE");
    store.set("k", &[("$.a", r#""Oslo""#)]);
    check(&store, &[("* GROUPBY 1 @a", "[1 [a=Oslo]]")]);
}

#[test]
fn first_value_takes_the_row_that_is_first_by_another_property() {
    let first = |args: &str| {
        reply(&format!("* GROUPBY 0 REDUCE FIRST_VALUE {} {args} AS f", args.split(' ').count()))
    };
    assert_eq!(first("@age"), "[1 [f=30]]");
    assert_eq!(first("@__key BY @age"), "[1 [f=c]]");
    assert_eq!(first("@__key by @age desc"), "[1 [f=d]]");
    assert_eq!(first("@city BY @age DESC"), "[1 [f=Nil]]");
    // A row without the property is last in both orders, and ties go by key.
    assert_eq!(first("@__key BY @city ASC"), "[1 [f=a]]");
    assert_eq!(first("@__key BY @city DESC"), "[1 [f=b]]");
    assert_eq!(first("@age BY"), "ERR BY lacks an argument");
    assert_eq!(first("@age BY @nope"), "ERR Property 'nope' not loaded nor in schema");
    let unnamed = reply("* GROUPBY 0 REDUCE FIRST_VALUE 4 @city BY @age ASC");
    assert_eq!(unnamed, "[1 [__generated_aliasfirst_valuecity,by,age,asc=Oslo]]");
}

#[test]
fn steps_read_long_values_and_no_expired_ones() {
    let mut store = Store::new("SCHEMA t TAG n NUMERIC");
    store.set("a", &[("t", &"x".repeat(300)), ("n", "1.50")]);
    let mut document = Document::new(0);
    document.push("t", "y", 0);
    document.push("n", "7", 2000);
    store.put("b", Some(document));
    let arguments = "* APPLY strlen(@t) AS t FILTER @n!=0||1";
    check(&store, &[(arguments, "[2 [n=1.5 t=300] [n=7 t=1]]")]);
    store.now_ms = 2000;
    check(&store, &[(arguments, "[2 [n=1.5 t=300] [t=1]]")]);
}

#[test]
fn reducers_do_not_depend_on_the_order_of_the_rows() {
    let mut store = Store::new("SCHEMA g TAG n NUMERIC");
    let random = &mut fastrand::Rng::with_seed(3);
    let mut rows = vec![("big", 1e30), ("big", -1e30)];
    rows.extend((0..300).map(|it| ("big", f64::from(it % 7))));
    rows.extend([1.0, 2.0, 3.0].map(|it| ("near", 1e15 + it)));
    random.shuffle(&mut rows);
    for (group, number) in rows {
        store.set(&random.u64(..).to_string(), &[("g", group), ("n", &number.to_string())]);
    }
    check(
        &store,
        &[
            (
                "@g:{big} GROUPBY 1 @g REDUCE SUM 1 @n AS s REDUCE COUNT_DISTINCT 1 @n AS d \
                 REDUCE MIN 1 @n AS low REDUCE TOLIST 1 @n AS all",
                "[1 [g=big s=897 d=9 low=-1e+30 all=[-1e+30 0 1 2 3 4 5 6 1e+30]]]",
            ),
            (
                "@g:{near} GROUPBY 0 REDUCE STDDEV 1 @n AS s REDUCE AVG 1 @n AS a",
                "[1 [s=1 a=1000000000000002]]",
            ),
        ],
    );
}
