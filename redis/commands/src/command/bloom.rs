//! Bloom filters: sets that may report an absent item as present, and take a few bits for each.
//!
//! [`neokv_encoding::bloom`] says which rows an item touches. The replies are those of Redis 8.
//!
//! * `open_filter`: reading and writing those rows.
//! * `block_cache`: the rows that a command has read already.
//! * `settings`: the options of BF.RESERVE and BF.INSERT.

mod block_cache;
mod open_filter;
mod settings;

use bytes::Bytes;
use neokv_encoding::bloom::{Filter, Item, MAX_SUB_FILTERS};
use neokv_encoding::level::BLOOM;
use neokv_resp::Reply;

use self::open_filter::{Added, OpenFilter};
use self::settings::{Insert, Settings};
use super::declare::argument::words::string;
use super::declare::{Argument, commands};
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Tx, View};

const CATEGORY: &[&str] = &["@bloom"];
const COST: &str = "O(F) per item, for F sub-filters";
const ITEM: Argument = string("item");

const NOT_FOUND: &str = "ERR not found";

/// The commands of this file.
pub(super) const COMMANDS: &[Command] = commands! { Generic, level: BLOOM;
    "bf.reserve", -4, Write(reserve), [Write DenyOom Fast], "8.0.0", "O(1)",
        "Create an empty Bloom filter with an error rate and a capacity.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[
            KEY,
            double("error_rate"),
            integer("capacity"),
            integer("expansion").after("EXPANSION").optional(),
            token("NONSCALING").optional(),
        ],
        categories: CATEGORY,
        events: Some(|it| it.each_changed('d', "bf.reserve")),
        effects: Some(Rule::Command);
    "bf.add", 3, Write(add), [Write DenyOom], "8.0.0", COST,
        "Add an item to a Bloom filter; returns 0 if it seems to be there already.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[KEY, ITEM],
        categories: CATEGORY,
        events: Some(|it| it.each_changed('d', "bf.add")),
        effects: Some(Rule::Command);
    "bf.madd", -3, Write(madd), [Write DenyOom], "8.0.0", COST,
        "Add several items to a Bloom filter.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[KEY, ITEM.multiple()],
        categories: CATEGORY,
        events: Some(|it| it.each_changed('d', "bf.add")),
        effects: Some(Rule::Items { after: None });
    "bf.insert", -4, Write(insert), [Write DenyOom], "8.0.0", COST,
        "Add several items to a Bloom filter, and create a missing one with these settings.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[
            KEY,
            integer("capacity").after("CAPACITY").optional(),
            double("error").after("ERROR").optional(),
            integer("expansion").after("EXPANSION").optional(),
            token("NOCREATE").optional(),
            token("NONSCALING").optional(),
            token("ITEMS"),
            ITEM.multiple(),
        ],
        categories: CATEGORY,
        events: Some(|it| it.each_changed('d', "bf.add")),
        effects: Some(Rule::Items { after: Some("ITEMS") });
    "bf.exists", 3, Read(exists, Budgeted), [ReadOnly], "8.0.0", COST,
        "Return 1 if a Bloom filter may have an item, and 0 if it certainly does not.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, ITEM],
        categories: CATEGORY;
    "bf.mexists", -3, Read(mexists, Budgeted), [ReadOnly], "8.0.0", COST,
        "Ask a Bloom filter for several items.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, ITEM.multiple()],
        categories: CATEGORY;
    "bf.card", 2, Read(card, Budgeted), [ReadOnly Fast], "8.0.0", "O(1)",
        "Return how many items were added to a Bloom filter as new.",
        keys: &[one(&[Ro])],
        arguments: &[KEY],
        categories: CATEGORY;
    "bf.info", -2, Read(info, Budgeted), [ReadOnly Fast], "8.0.0", "O(F) for F sub-filters",
        "Describe a Bloom filter.",
        keys: &[one(&[Ro])],
        arguments: &[
            KEY,
            one_of("single_value", &[
                token("CAPACITY"),
                token("SIZE"),
                token("FILTERS"),
                token("ITEMS"),
                token("EXPANSION"),
            ]).optional(),
        ],
        categories: CATEGORY;
};

/// A line of BF.INFO.
struct Fact {
    /// The word that asks for it alone.
    keyword: &'static str,
    title: &'static str,
    value: fn(&Filter) -> Option<u64>,
}

const FACTS: [Fact; 5] = [
    Fact { keyword: "CAPACITY", title: "Capacity", value: |filter| Some(filter.capacity()) },
    Fact {
        keyword: "SIZE",
        title: "Size",
        value: |filter| filter.sub_filters().map(|it| it.bytes()).reduce(u64::saturating_add),
    },
    Fact {
        keyword: "FILTERS",
        title: "Number of filters",
        value: |filter| Some(filter.sub_filters().count() as u64),
    },
    Fact { keyword: "ITEMS", title: "Number of items inserted", value: |it| Some(it.items()) },
    Fact {
        keyword: "EXPANSION",
        title: "Expansion rate",
        value: |filter| filter.expansion().map(u64::from),
    },
];

fn reserve(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let key = args::get(args, 1)?;
    let settings = Settings::of_reserve(args)?;
    if OpenFilter::open(&tx.view(), key)?.is_some() {
        return Err(CommandError::custom("ERR item exists"));
    }
    OpenFilter::create(tx, key, settings.filter())?.store(tx)?;
    Ok(Reply::Ok)
}

fn add(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let mut filter = open_or_create(tx, args::get(args, 1)?, Some(Settings::DEFAULT))?;
    let reply = match filter.add(tx, Item::new(args::get(args, 2)?))? {
        Added::New => Reply::Boolean(true),
        Added::Present => Reply::Boolean(false),
        Added::NoRoom => return Err(CommandError::custom(why_full(filter.filter()))),
    };
    filter.store(tx)?;
    Ok(reply)
}

fn madd(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let filter = open_or_create(tx, args::get(args, 1)?, Some(Settings::DEFAULT))?;
    add_all(tx, filter, args::rest(args, 2))
}

fn insert(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let Insert { settings, items } = Insert::parse(args)?;
    let filter = open_or_create(tx, args::get(args, 1)?, settings)?;
    add_all(tx, filter, items)
}

/// Without `settings`, the filter must exist.
fn open_or_create(
    tx: &mut Tx<'_>,
    key: &Bytes,
    settings: Option<Settings>,
) -> Result<OpenFilter, CommandError> {
    match (OpenFilter::open(&tx.view(), key)?, settings) {
        (Some(filter), _) => Ok(filter),
        (None, Some(settings)) => OpenFilter::create(tx, key, settings.filter()),
        (None, None) => Err(CommandError::custom(NOT_FOUND)),
    }
}

fn add_all(tx: &mut Tx<'_>, mut filter: OpenFilter, items: &Args) -> CommandResult {
    filter.expect_items(&tx.view(), items.len(), items.len())?;
    let mut replies = Vec::with_capacity(items.len());
    for item in items {
        match filter.add(tx, Item::new(item))? {
            Added::New => replies.push(Reply::Boolean(true)),
            Added::Present => replies.push(Reply::Boolean(false)),
            // As in Redis, the earlier items stay, and the reply ends with the error.
            Added::NoRoom => {
                replies.push(Reply::error(why_full(filter.filter())));
                break;
            }
        }
    }
    filter.store(tx)?;
    Ok(Reply::Array(replies))
}

fn why_full(filter: &Filter) -> String {
    match filter.expansion() {
        None => "ERR non scaling filter is full".to_owned(),
        Some(_) => format!(
            "ERR the filter has reached its limit of {MAX_SUB_FILTERS} sub-filters; use a new one \
             with a larger capacity or expansion"
        ),
    }
}

fn exists(view: &View<'_>, args: &Args) -> CommandResult {
    let mut filter = OpenFilter::open(view, args::get(args, 1)?)?;
    answer(view, filter.as_mut(), args::get(args, 2)?)
}

fn mexists(view: &View<'_>, args: &Args) -> CommandResult {
    let mut filter = OpenFilter::open(view, args::get(args, 1)?)?;
    let items = args::rest(args, 2);
    if let Some(filter) = &mut filter {
        // A budgeted read gives up here, before the cache is allocated.
        view.expect_rows(items.len() as u64)?;
        filter.expect_items(view, items.len(), 0)?;
    }
    let answers = items.iter().map(|item| answer(view, filter.as_mut(), item));
    answers.collect::<Result<_, _>>().map(Reply::Array)
}

fn answer(view: &View<'_>, filter: Option<&mut OpenFilter>, item: &[u8]) -> CommandResult {
    let Some(filter) = filter else { return Ok(Reply::Boolean(false)) };
    Ok(Reply::Boolean(filter.contains(view, Item::new(item))?))
}

fn card(view: &View<'_>, args: &Args) -> CommandResult {
    let filter = OpenFilter::open(view, args::get(args, 1)?)?;
    Ok(Reply::count(filter.map_or(0, |it| it.filter().items())))
}

fn info(view: &View<'_>, args: &Args) -> CommandResult {
    if args.len() > 3 {
        return Err(CommandError::WrongArity("bf.info"));
    }
    let filter = OpenFilter::open(view, args::get(args, 1)?)?;
    let filter = filter.ok_or_else(|| CommandError::custom(NOT_FOUND))?;
    let value = |fact: &Fact| (fact.value)(filter.filter()).map_or(Reply::Nil, Reply::count);
    let Some(word) = args.get(2) else {
        let lines = FACTS.iter().map(|fact| (Reply::simple(fact.title), value(fact)));
        return Ok(Reply::Map(lines.collect()));
    };
    let fact = FACTS.iter().find(|fact| args::is(word, fact.keyword));
    let fact = fact.ok_or_else(|| CommandError::custom("ERR Invalid information value"))?;
    Ok(Reply::Array(vec![value(fact)]))
}

#[cfg(test)]
mod tests;
