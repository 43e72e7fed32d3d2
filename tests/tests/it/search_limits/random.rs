//! Seeded definitions, documents and searches whose sizes are around the limits in the manual.

use super::MIB;

/// `h` covers hashes and `j` JSON documents, with the same fields.
pub const INDEXES: [&str; 2] = [
    "FT.CREATE h PREFIX 1 h: SCHEMA t TEXT g TAG SORTABLE n NUMERIC \
     v VECTOR FLAT 6 TYPE INT8 DIM 4 DISTANCE_METRIC L2",
    "FT.CREATE j ON JSON PREFIX 1 j: SCHEMA $.t AS t TEXT $.g AS g TAG $.n AS n NUMERIC \
     $.v AS v VECTOR FLAT 6 TYPE INT8 DIM 4 DISTANCE_METRIC L2",
];

pub const DOCUMENT_KINDS: u64 = 8;

type Command = Vec<Vec<u8>>;

pub struct Requests(fastrand::Rng);

fn words(line: &str) -> Command {
    line.split_whitespace().map(Vec::from).collect()
}

/// `count` pieces, each made from its number.
fn numbered(count: usize, piece: impl Fn(usize) -> String) -> String {
    (0..count).map(piece).collect()
}

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    [&open.repeat(depth), inner, &close.repeat(depth)].concat()
}

impl Requests {
    pub fn new(seed: u64) -> Requests {
        Requests(fastrand::Rng::with_seed(seed))
    }

    /// A size below, at or past a limit.
    fn around(&mut self, limit: usize) -> usize {
        self.pick(&[limit / 2, limit - limit / 16, limit - 1, limit, limit + 1, limit + limit / 4])
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.usize(..choices.len())]
    }

    /// An index of no keys.
    pub fn definition(&mut self) -> Command {
        let schema = match self.0.u8(..3) {
            0 => numbered(self.around(1024), |it| format!(" f{it} TEXT")),
            1 => format!("{} TAG", "f".repeat(self.around(256 << 10))),
            _ => format!(
                "v VECTOR HNSW 6 TYPE FLOAT64 DISTANCE_METRIC IP DIM {}",
                self.around(32_768)
            ),
        };
        words(&format!("FT.CREATE e{} PREFIX 1 e: SCHEMA {schema}", self.0.u64(..)))
    }

    pub fn ordinary_document(&mut self, number: usize) -> Command {
        let t = format!("w{}", self.0.u8(..5));
        let g = self.0.u8(..5);
        words(&match number % 2 {
            0 => format!("HSET h:{number} t {t} g {g} n {number} v abcd"),
            _ => {
                format!(r#"JSON.SET j:{number} $ {{"t":"{t}","g":{g},"n":{number},"v":[1,2,3,4]}}"#)
            }
        })
    }

    /// A document of one of the [`DOCUMENT_KINDS`].
    pub fn extreme_document(&mut self, kind: u64) -> Command {
        let hash = |field: &str, value: String| {
            [words(&format!("HSET h:big{kind} n 0 {field}")), vec![value.into()]].concat()
        };
        let json = |field: &str, value: String| {
            words(&format!(r#"JSON.SET j:big{kind} $ {{"{field}":{value}}}"#))
        };
        match kind {
            0 => hash("t", "x".repeat(self.around(64 << 10))),
            1 => json("g", format!("[{}0]", numbered(self.around(100_000), |it| format!("{it},")))),
            2 => hash("g", numbered(self.around(500_000), |it| format!("{it},"))),
            3 => json("other", nested("[", "0", "]", self.around(128))),
            4 => hash("t", " ".repeat(self.around(16 * MIB))),
            5 => json("other", format!("[{}0]", "0,".repeat(self.around(MIB)))),
            6 => {
                let fields = numbered(self.around(100_000), |it| format!(" f{it} 1"));
                words(&format!("HSET h:wide n 0{fields}"))
            }
            _ => hash("other", "a,".repeat(self.around(4 * MIB))),
        }
    }

    /// FT.SEARCH or FT.AGGREGATE. Either its query or its options are extreme, so that the limit of
    /// one does not hide the other.
    pub fn search(&mut self) -> Command {
        let is_aggregate = self.0.bool();
        let name = if is_aggregate { "FT.AGGREGATE" } else { "FT.SEARCH" };
        let mut command = words(&format!("{name} {}", self.pick(&["h", "j"])));
        if self.0.u8(..3) == 0 {
            command.push(self.query().into());
        } else {
            command.push(self.pick(&["*", "*", "w1|w2", "*=>[KNN 50 @v $v]"]).into());
            for _ in 0..self.0.u8(1..3) {
                command.extend(words(&if is_aggregate { self.step() } else { self.option() }));
            }
        }
        let timeout = self.pick(&[1, 1000, 1000, 1000]);
        command.extend(words(&format!("PARAMS 2 v abcd DIALECT {}", self.0.u8(2..4))));
        command.extend(words(&format!("TIMEOUT {timeout}")));
        command
    }

    fn query(&mut self) -> String {
        match self.0.u8(..9) {
            0 => "x".repeat(self.around(MIB)),
            1 => nested(self.pick(&["(", "-(", "~(w1 "]), "w2", ")", self.around(64)),
            2 => numbered(self.around(16_384), |it| format!("w{it}|")) + "w1",
            3 => format!("@g:{{{}1}}", numbered(self.around(16_384), |it| format!("{it}*|"))),
            4 => format!("\"{}\"", "w1 ".repeat(self.around(16_384))),
            5 => format!("%%%{}%%%", "x".repeat(self.around(256))),
            6 => format!("w'{}'", "*x".repeat(self.around(2048))),
            7 => "@n:[-inf inf] ".repeat(self.around(8192)),
            _ => format!("*=>[KNN {} @v $v]", self.around(1_000_000)),
        }
    }

    /// A list for RETURN or LOAD, in which one value has many names.
    fn columns(&mut self) -> String {
        let count = self.around(2048);
        let source = self.pick(&["t", "g", "n", "other", "$", "$..*"]);
        format!("{} {}", 3 * count, numbered(count, |it| format!("{source} AS c{it} ")))
    }

    fn option(&mut self) -> String {
        match self.0.u8(..6) {
            0 => format!("LIMIT 0 {}", self.around(1_000_000)),
            1 => format!("LIMIT {} 1", self.around(1_000_000)),
            2 => format!("LIMIT 0 1000 RETURN {}", self.columns()),
            3 => "WITHSCORES ".repeat(self.around(32_768)),
            4 => format!("LIMIT 0 1000 SORTBY {} DESC", self.pick(&["t", "g", "n"])),
            _ => format!("LIMIT 0 {}", u64::MAX),
        }
    }

    fn step(&mut self) -> String {
        let property = self.pick(&["@t", "@g", "@n", "@other"]);
        let step = match self.0.u8(..10) {
            0 => format!("LOAD {}", self.columns()),
            1 => format!("APPLY {} AS x", self.expression(property)),
            2 => format!("FILTER {}", self.expression(property)),
            3 => numbered(self.around(1500), |it| format!("APPLY upper({property}) AS a{it} ")),
            4 => {
                let count = self.around(64);
                format!("GROUPBY {count} {}", format!("{property} ").repeat(count))
            }
            5 => {
                let reducer = self.pick(&["TOLIST", "COUNT_DISTINCT", "STDDEV", "FIRST_VALUE"]);
                let reducers = format!("REDUCE {reducer} 1 {property} ").repeat(self.around(1000));
                format!("GROUPBY 1 @__key {reducers}")
            }
            6 => format!("APPLY split({property}) AS s GROUPBY 2 @s @s REDUCE TOLIST 1 @s"),
            7 => {
                let count = self.around(64);
                format!("SORTBY {count} {} MAX {}", format!("{property} ").repeat(count), u64::MAX)
            }
            8 => format!("LOAD * LIMIT {} {}", self.pick(&[0, u64::MAX]), u64::MAX),
            _ => format!("LOAD * WITHCURSOR COUNT {} MAXIDLE 100", self.pick(&[0, 1, u64::MAX])),
        };
        format!("LOAD 1 @other {step}")
    }

    fn expression(&mut self, property: &str) -> String {
        match self.0.u8(..6) {
            0 => nested(&format!("contains(upper({property}),"), "'a'", ")", self.around(63)),
            1 => format!("strlen(upper({property}))+").repeat(self.around(3400)) + "1",
            2 => format!("contains({property},substr({property},0,{}))", self.around(MIB)),
            3 => format!("timefmt(@n*1e10,'{}')", "%c".repeat(self.around(512))),
            4 => "2^".repeat(self.around(64)) + property,
            _ => "!".repeat(self.around(64)) + property,
        }
    }
}
