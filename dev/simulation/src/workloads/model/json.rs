//! The model of a JSON document with a counter and an array.

use fastrand::Rng;
use neokv_resp::client::Value;

use super::{Model, Step, bulk, draw_count, integer, read, words, write};

#[derive(Clone, Default)]
pub struct Fields {
    count: i64,
    list: Vec<u64>,
}

pub type Document = Option<Fields>;

/// A write that fails on a missing key, after one that creates it.
fn change(
    command: String,
    run: impl Fn(&mut Fields) -> Value + Send + Sync + 'static,
) -> Step<Document> {
    let step = write(command, move |it: &mut Document| run(it.get_or_insert_default()));
    let create = write(r#"JSON.SET @ $ {"count":0,"list":[]} NX"#, |it: &mut Document| {
        let reply = if it.is_none() { Value::Simple("OK".into()) } else { Value::Nil };
        it.get_or_insert_default();
        reply
    });
    Step { after: Some(Box::new(create)), ..step }
}

impl Model for Document {
    const READ: &str = "JSON.GET @";

    fn whole(&self) -> Value {
        let Some(Fields { count, list }) = self else { return Value::Nil };
        bulk(format!(r#"{{"count":{count},"list":[{}]}}"#, words(list).replace(' ', ",")))
    }

    fn exists(&self) -> bool {
        self.is_some()
    }

    fn draw(&self, rng: &mut Rng) -> Step<Document> {
        // Long numbers soon make chunks, and a counter of another length moves all of them.
        let new = Vec::from_iter((0..draw_count(rng)).map(|_| rng.u64(..)));
        let number = rng.i64(-200..200);
        match rng.u8(..12) {
            0..=3 => change(format!("JSON.ARRAPPEND @ list {}", words(&new)), move |it| {
                it.list.extend(&new);
                integer(it.list.len())
            }),
            4 | 5 => change(format!("JSON.NUMINCRBY @ count {number}"), move |it| {
                it.count += number;
                bulk(it.count)
            }),
            6 => change("JSON.ARRPOP @ list".into(), |it| it.list.pop().map_or(Value::Nil, bulk)),
            7 => write(format!("JSON.SET @ $.count {number} XX"), move |it: &mut Document| {
                let set = it.as_mut().map(|it| it.count = number);
                set.map_or(Value::Nil, |()| Value::Simple("OK".into()))
            }),
            8 => write(format!("JSON.DEL @ $.list[:{}]", new.len()), move |it: &mut Document| {
                let drain = |it: &mut Fields| it.list.drain(..new.len().min(it.list.len())).len();
                integer(it.as_mut().map_or(0, drain))
            }),
            9 => read("JSON.GET @ count", |it: &Document| {
                it.as_ref().map_or(Value::Nil, |it| bulk(it.count))
            }),
            _ => read("JSON.ARRLEN @ list", |it: &Document| {
                it.as_ref().map_or(Value::Nil, |it| integer(it.list.len()))
            }),
        }
    }
}
