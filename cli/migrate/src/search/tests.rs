//! The descriptions of other servers, written by hand from what their source code does.

use bytes::Bytes;
use neokv_rdb::{ModuleData, ModuleField};
use neokv_resp::client::Value;

use super::command::Change;
use super::{Index, info, rdb};

/// A reply from words and brackets, which blanks separate. `''` is the empty word.
fn reply(text: &str) -> Value {
    let mut open = vec![Vec::new()];
    for word in text.split_whitespace() {
        let value = match word {
            "[" => {
                open.push(Vec::new());
                continue;
            }
            "]" => Value::Array(open.pop().unwrap()),
            _ => Value::Simple(word.replace("''", "")),
        };
        open.last_mut().unwrap().push(value);
    }
    Value::Array(open.pop().unwrap())
}

fn described(text: &str) -> Index {
    info::index("i".into(), &reply(text))
}

/// A reply of RediSearch with these further entries of its definition, and these fields.
fn of_redis(definition: &str, fields: &str) -> Index {
    described(&format!(
        "index_name i index_options [ ] index_definition [ key_type HASH prefixes [ '' ] \
         {definition} ] attributes [ {fields} ] num_docs 0"
    ))
}

/// The arguments of FT.CREATE, or why there are none.
fn created(index: &Index) -> String {
    let line = |words: Vec<Bytes>| String::from_utf8(words.join(&b' ')).unwrap();
    index.words_for_neokv().map_or_else(|why| why, line)
}

#[test]
fn a_reply_of_redis_becomes_a_definition() {
    let index = described(
        "index_name i index_options [ NOHL ] index_definition [ key_type JSON prefixes [ a: b: ] \
         default_language german default_score 0.5 indexes_all false ] attributes [ \
         [ identifier $.t attribute SORTABLE type TEXT WEIGHT 2 SORTABLE UNF NOSTEM INDEXEMPTY ] \
         [ identifier $.g attribute g type TAG SEPARATOR '' CASESENSITIVE ] \
         [ identifier $.h attribute h type TAG SEPARATOR , ] \
         [ identifier $.n attribute n type NUMERIC SORTABLE UNF NOINDEX ] \
         [ identifier $.v attribute v type VECTOR algorithm HNSW data_type FLOAT16 dim 3 \
           distance_metric IP M 8 ef_construction 50 INDEXMISSING ] ] stopwords_list [ ]",
    );
    assert_eq!(
        created(&index),
        "ON JSON PREFIX 2 a: b: LANGUAGE german SCORE 0.5 NOHL STOPWORDS 0 SCHEMA \
         $.t AS SORTABLE TEXT WEIGHT 2 NOSTEM INDEXEMPTY SORTABLE UNF $.g AS g TAG CASESENSITIVE \
         $.h AS h TAG SEPARATOR , $.n AS n NUMERIC SORTABLE UNF NOINDEX $.v AS v VECTOR HNSW 10 \
         TYPE FLOAT16 DIM 3 DISTANCE_METRIC IP M 8 EF_CONSTRUCTION 50 INDEXMISSING"
    );
    let unscored = of_redis("", "[ identifier p attribute p type GEO ]");
    assert_eq!(created(&unscored), "ON HASH SCORE 0 SCHEMA p GEO");
}

#[test]
fn a_reply_of_valkey_search_becomes_a_definition() {
    let of_valkey = |fields: &str| {
        created(&described(&format!(
            "index_name i index_definition [ key_type HASH prefixes [ a: ] default_score 1 ] \
             attributes [ {fields} ] backfill_in_progress 0"
        )))
    };
    let fields = "[ identifier a attribute a type TAG SEPARATOR ; CASESENSITIVE 0 size 1 ] \
        [ identifier b attribute b type TAG SEPARATOR , CASESENSITIVE 1 size 0 ] \
        [ identifier c attribute c type TAG SEPARATOR , CASESENSITIVE size 0 ] \
        [ identifier v attribute w type VECTOR index [ capacity 9 dimensions 2 distance_metric L2 \
          size 0 data_type FLOAT32 algorithm [ name HNSW m 4 ef_construction 9 ef_runtime 7 ] ] ]";
    assert_eq!(
        of_valkey(fields),
        "ON HASH PREFIX 1 a: SCHEMA a TAG SEPARATOR ; b TAG CASESENSITIVE c TAG CASESENSITIVE \
         v AS w VECTOR HNSW 12 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M 4 EF_CONSTRUCTION 9 \
         EF_RUNTIME 7"
    );
    assert!(of_valkey("[ identifier t attribute t type TEXT ]").contains("the tokenizer"));
}

#[test]
fn what_a_reply_does_not_show_is_not_guessed() {
    let number = "[ identifier n attribute n type NUMERIC ]";
    for (definition, fields, cause) in [
        ("", "[ identifier v attribute v type VECTOR ]", "the options of its vector fields"),
        ("", "[ identifier t attribute t type TEXT ]", "the weight of its field \"t\""),
        ("", "[ identifier s attribute s type GEOSHAPE coord_system FLAT ]", "GEOSHAPE"),
        ("novelty 1", number, "the unknown option \"novelty\""),
        ("filter @a\\n", number, "a line break"),
        ("payload_field p", number, "PAYLOAD_FIELD"),
        ("indexes_all true", number, "INDEXALL"),
    ] {
        let index = of_redis(definition, fields);
        assert!(index.words_for_neokv().is_err_and(|why| why.contains(cause)), "{index:?}");
    }
}

#[test]
fn definitions_are_equal_whatever_a_server_adds_by_itself() {
    let index = |fields: &[&str]| {
        let list = |field: &&str| format!("[ identifier {field} ]");
        of_redis("default_score 1", &Vec::from_iter(fields.iter().map(list)).join(" "))
    };
    let text = "t type TEXT WEIGHT 0.1 SORTABLE";
    let vector = "v type VECTOR algorithm HNSW data_type INT8 dim 2 distance_metric L2 M 4 \
                  ef_construction 9";
    let original = index(&[text, "n type NUMERIC SORTABLE", vector]);
    let tuned = format!("{vector} ef_runtime 10");
    let precise = "t type TEXT WEIGHT 0.10000000149011612 SORTABLE";
    assert!(original.is_defined_like(&index(&["n type NUMERIC SORTABLE UNF", precise, &tuned])));
    assert!(index(&["v type VECTOR"]).is_defined_like(&index(&[vector])));
    for (left, right) in [
        (text, "t type TEXT WEIGHT 0.1 SORTABLE UNF"),
        (text, "t type TEXT WEIGHT 0.2 SORTABLE"),
        (text, "t attribute u type TEXT WEIGHT 0.1 SORTABLE"),
        (vector, &vector.replace("L2", "IP")),
        (vector, "v type VECTOR"),
    ] {
        assert!(!index(&[left]).is_defined_like(&index(&[right])), "{right}");
    }
    assert!(!original.is_defined_like(&index(&[text, vector])));
}

/// Data from integers, numbers with a point, and strings. `~` stands for a zero byte.
fn data(version: u16, text: &str) -> ModuleData {
    let field = |word: &str| match (word.parse(), word.parse()) {
        (Ok(integer), _) => ModuleField::Integer(integer),
        (_, Ok(double)) => ModuleField::Double(double),
        _ => ModuleField::String(word.replace('~', "\0").into()),
    };
    ModuleData { version, fields: text.split_whitespace().map(field).collect() }
}

/// One index on all hashes, with the default flags and one field.
fn with_field(version: u16, field: &str) -> String {
    let index_all = if version >= 24 { "0" } else { "" };
    let text = format!("1 1 i~ 83 1 {field} HASH~ 1 ~ 0 0 0 0 1.0 0 {index_all} 0 0");
    created(&rdb::indexes(&data(version, &text)).unwrap()[0]).replace("ON HASH SCHEMA ", "")
}

#[test]
fn every_layout_of_a_field_is_read() {
    let flat = "v VECTOR FLAT 6 TYPE FLOAT64 DIM 4 DISTANCE_METRIC COSINE";
    let graph = "v VECTOR HNSW 12 TYPE FLOAT64 DIM 4 DISTANCE_METRIC COSINE M 8 EF_CONSTRUCTION 9 \
                 EF_RUNTIME 7";
    for (version, field, expected) in [
        (17, "t~ 1 3 0 0 2.5", "t TEXT WEIGHT 2.5 NOSTEM SORTABLE"),
        (
            23,
            "g~ 1 path~ 8 768 0 3 ;",
            "path AS g TAG SEPARATOR ; CASESENSITIVE INDEXEMPTY INDEXMISSING",
        ),
        (19, "v~ 0 16 0 0 0 1 4 2 99 99", flat),
        (20, "v~ 0 16 0 0 32 1 1 4 2 99 8 9 7", graph),
        (21, "v~ 0 16 0 0 32 0 1 4 2 0 99 99", flat),
        (24, "v~ 0 16 0 0 32 2 1 1024 1 4 2 0 99 8 9 7", graph),
        (26, "v~ 0 16 0 0 32 0 1 4 2 0", flat),
        (26, "v~ 0 16 0 0 32 2 1 1024 1 4 2 0 8 9 7 0.01", graph),
        (27, "v~ 0 16 0 0 32 0 1 4 2 0", flat),
        (27, "v~ 0 16 0 0 32 2 1 1024 1 4 2 0 8 9 7 0.01 1", graph),
        (
            26,
            "v~ 0 16 0 0 32 2 3 1024 0 4 2 0 0 32 200 0 10 0.01",
            "NeoKV lacks SVS-VAMANA, in its field \"v\"",
        ),
        (22, "s~ 0 32 0 0", "NeoKV lacks GEOSHAPE, in its field \"s\""),
        (23, "s~ 0 32 0 0 1", "NeoKV lacks GEOSHAPE, in its field \"s\""),
        (26, "t~ 0 1 8 0 0 1.0", "NeoKV lacks PHONETIC, in its field \"t\""),
    ] {
        assert_eq!(with_field(version, field), expected, "version {version}");
    }
}

#[test]
fn an_index_is_read_whole_or_not_at_all() {
    let text = "1 2 i~ 347 1 n~ 1 $.n~ 2 0 0 JSON~ 2 a:~ b:~ 0 0 0 0 0.5 9 0 2 der die \
                1 auto~ 1 cars~ 0 2 x~ y~ \
                j~ 595 1 n~ 0 2 0 0 HASH~ 1 ~ 1 @n>1~ 0 1 s~ 0 1.0 0 0 60000 0";
    let whole = data(26, text);
    let [first, second] = &rdb::indexes(&whole).unwrap()[..] else { panic!("not two") };
    assert_eq!(
        created(first),
        "ON JSON PREFIX 2 a: b: LANGUAGE german SCORE 0.5 STOPWORDS 2 der die \
         SCHEMA $.n AS n NUMERIC"
    );
    assert!(first.has_synonyms && !second.has_synonyms);
    assert_eq!(first.aliases, ["x", "y"].map(Bytes::from).into());
    let words = second.schema.as_ref().unwrap().words().join(&b' ');
    assert_eq!(words, b"ON HASH FILTER @n>1 SCORE_FIELD s TEMPORARY 60 SCHEMA n NUMERIC");

    assert_eq!(rdb::indexes(&data(28, text)), None);
    assert_eq!(rdb::indexes(&data(26, &format!("{text} 0"))), None);
    for at in 1..whole.fields.len() {
        let mut damaged = whole.clone();
        damaged.fields[at] = ModuleField::Integer(u64::MAX);
        drop(rdb::indexes(&damaged));
        damaged.fields.truncate(at);
        assert_eq!(rdb::indexes(&damaged), None);
    }
}

#[test]
fn only_a_dictionary_with_words_counts() {
    let names = |text| rdb::dictionaries(&data(1, text));
    assert_eq!(names("1"), Some(vec![]));
    assert_eq!(names("2 2 empty~ 0 slang~ 1 word~ 1.0"), Some(vec!["slang".into()]));
    assert_eq!(names("2 1 slang~ 2 word~ 1.0"), None);
}

#[test]
fn a_drop_that_deletes_documents_is_not_taken_for_a_change() {
    for (line, expected) in [
        ("_FT._DROPINDEXIFX i _FORCEKEEPDOCS", Some(Change::Drop)),
        ("ft.dropindex i", Some(Change::Drop)),
        ("FT.DROP i KEEPDOCS", Some(Change::Drop)),
        ("FT.DROPINDEX i DD", None),
        ("FT._DROPIFX i", None),
        ("FT.ALIASDEL DD", Some(Change::RemoveAlias)),
        ("FT.SYNUPDATE i group word", None),
    ] {
        assert_eq!(
            Change::of(&Vec::from_iter(line.split(' ').map(Bytes::from))),
            expected,
            "{line}"
        );
    }
}
