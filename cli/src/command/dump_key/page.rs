//! Prints the rows of a key: each group with what it is, its first row byte by byte, and all of
//! them as a list.

use neokv_encoding::double;
use neokv_encoding::family::Family;
use neokv_encoding::key::{SubkeyKey, list_position};
use neokv_encoding::metadata::{Element, KeyType, LIST_MIDDLE, Packed};
use neokv_encoding::opaque::Opaque;
use neokv_encoding::rank::{Node, Root};
use neokv_encoding::search::{IndexId, Kind, decode_strings};
use neokv_encoding::slot::hash_tag;
use neokv_encoding::spanning::{self, RowKey};
use neokv_encoding::{field_expiry, side, stream};
use neokv_inspect::key::Key;
use neokv_inspect::key_dump::{KeyRow, KeyRows, KeyState, Role, RowGroup};

use crate::args::Annotate;
use crate::command::joined;
use crate::output::escape;
use crate::output::json::Timestamp;
use crate::output::stored_key::in_words;
use crate::output::table::{self, Overflow, Page, Table};

/// `is_behind`: the log has entries that the rows do not reflect.
pub(super) fn write(dump: &KeyRows, annotate: Annotate, is_behind: bool, page: &mut Page) {
    page.heading(&summary(dump));
    page.dim(&place(dump));
    if dump.groups.is_empty() {
        page.blank();
        page.text(if is_behind {
            "No rows were found for this key in the applied data."
        } else {
            "Nothing is stored for this key."
        });
    }
    for group in dump.groups.iter().filter(|group| !dump.is_packed(group)) {
        page.blank();
        write_group(group, dump, annotate, page);
        if group.family == Family::Metadata
            && let Some(packed) = dump.packed()
        {
            page.blank();
            write_packed(&packed, page);
        }
    }
    if !dump.problems.is_empty() {
        page.blank();
    }
    for problem in &dump.problems {
        page.problem(problem);
    }
}

/// `"cart": hash with 2 elements, never expires`.
fn summary(dump: &KeyRows) -> String {
    let key = quoted(&dump.user.key);
    let Some(kind) = dump.kind else {
        return match dump.state {
            KeyState::Meta => format!("{key}: cluster metadata record"),
            KeyState::Damaged => format!("{key}: corrupt record"),
            _ if dump
                .groups
                .iter()
                .all(|it| it.transaction_row().is_some() || it.is_search_index()) =>
            {
                format!("{key}: absent")
            }
            _ => format!("{key}: absent, but rows of earlier versions remain"),
        };
    };
    let size = match dump.size {
        None => String::new(),
        Some(size) if kind.is_blob() => format!(" of {size} bytes in chunks"),
        Some(1) if Opaque::of(kind).is_some() => " in 1 row".into(),
        Some(size) if Opaque::of(kind).is_some() => format!(" in {size} rows"),
        Some(1) => " with 1 element".into(),
        Some(size) => format!(" with {size} elements"),
    };
    let expiry = match (dump.state, dump.expire_ms.map(Timestamp)) {
        (KeyState::Expired, Some(at)) => format!("expired {at}, not yet deleted"),
        (_, Some(at)) => format!("expires {at}"),
        (_, None) => "never expires".into(),
    };
    format!("{key}: {}{size}, {expiry}", kind.name())
}

fn place(dump: &KeyRows) -> String {
    let (user, hashed) = (&dump.user, hash_tag(&dump.user.key));
    let hashed =
        if hashed == user.key { String::new() } else { format!(" (hash tag {})", quoted(hashed)) };
    let region = match dump.region {
        Some(region) => format!("Region {region}"),
        None => "not in any Region on this store".into(),
    };
    format!("slot {}{hashed} · namespace {} · {region}", user.slot, user.namespace)
}

fn write_group(group: &RowGroup, dump: &KeyRows, annotate: Annotate, page: &mut Page) {
    let rows = match (group.rows.len(), group.more) {
        (1, false) => "1 row".to_string(),
        (count, false) => format!("{count} rows"),
        (count, true) => format!("first {count} rows"),
    };
    page.heading(&format!("── {} · {rows} · {}", group.family, meaning(group, dump)));
    let annotated = match annotate {
        Annotate::First => 1,
        Annotate::All => usize::MAX,
        Annotate::None => 0,
    };
    for row in group.rows.iter().take(annotated) {
        page.blank();
        page.explained(&row.explained_key(), &row.key);
        if !row.value.is_empty() {
            page.blank();
            page.explained(&row.explained_value(), &row.value);
        }
    }
    if annotated < group.rows.len() || group.more {
        page.blank();
        page.table(&list(group, dump));
    }
    if (1..group.rows.len()).contains(&annotated) {
        page.dim("use --annotate all to explain the bytes of every row");
    }
    if group.more {
        page.dim("more rows exist; raise --limit, or use --limit 0 to show all");
    }
}

/// The elements of a packed collection, a line each.
fn write_packed(packed: &Packed<&[u8]>, page: &mut Page) {
    let (kind, bytes) = (packed.header().kind, packed.packed_len());
    page.heading(&format!("── packed · {bytes} bytes · the elements are stored in the record"));
    let titles = match kind {
        KeyType::Hash => vec!["field", "value"],
        KeyType::List => vec!["position", "element"],
        KeyType::Zset => vec!["member", "score"],
        _ => vec!["member"],
    };
    let row = |it: Element<'_>| {
        let value = match (kind, double::decode_value(it.value())) {
            (KeyType::Zset, Ok(score)) => neokv_resp::format_double(score),
            _ => quoted(it.value()),
        };
        let mut cells = vec![subkey_text(Some(kind), it.subkey()), value];
        cells.truncate(titles.len());
        table::Row::new(cells)
    };
    let rows = packed.elements().map(row).collect();
    page.blank();
    page.table(&Table { titles, rows, overflow: Overflow::Cut });
    page.dim("by default they move to subkey rows beyond 64 elements or 1,024 bytes");
    page.dim("the server option --packed-bytes sets this limit");
}

fn meaning(group: &RowGroup, dump: &KeyRows) -> &'static str {
    match (group.role, group.family) {
        (Role::Orphan, _) if dump.packed().is_some() => {
            "orphaned rows, since a packed key owns none; removed by compaction"
        }
        (Role::Orphan, _) => "orphaned rows from other versions of this key; removed by compaction",
        (Role::Shadowed, _) => "legacy-format row, superseded by the metadata record",
        (Role::Stale, _) => "stale expiry index entry, removed in the background",
        (Role::Damaged, _) => "corrupt keys",
        _ if group.is_search_index() => "search index: what it holds of the key, and where",
        _ if group.is_side() && !group.rows.iter().any(is_of_rank_index) => {
            "field expiry: each time by its field, and the fields by their times"
        }
        _ if group.is_side() && !group.rows.iter().all(is_of_rank_index) => {
            "rank index, used by HRANDFIELD; then field expiry"
        }
        _ if group.is_side() && dump.kind == Some(KeyType::Zset) => {
            "rank index: counts of members, used by ZRANK and ZCOUNT"
        }
        _ if group.is_side() => "rank index: counts of members, used by random draws",
        (Role::Live, Family::Metadata) if dump.packed().is_some() => "type, expiry and elements",
        (Role::Live, Family::Metadata) => "type and expiry",
        (Role::Live, Family::Expire) => match group.transaction_row() {
            Some(RowKey::Lock(_)) => "lock of a transaction across Regions; other requests wait",
            Some(RowKey::Record(_)) => "record of that transaction; once committed, its writes",
            None => "expiry index entry",
        },
        (Role::Live, Family::ZsetScore) => "score index: members sorted by score, used by ZRANGE",
        (Role::Live, _) => match dump.kind {
            Some(KeyType::Hash) => "fields and values",
            Some(KeyType::List) => "elements by position",
            Some(KeyType::Set) => "members",
            Some(KeyType::Zset) => "members and their scores, used by ZSCORE",
            Some(KeyType::Stream) => "entries, groups, consumers, pending entries and state",
            Some(kind) if let Some(opaque) = Opaque::of(kind) => opaque.rows,
            Some(KeyType::String) if dump.version.is_some() => {
                "string chunks; missing chunks read as zeros"
            }
            Some(_) if dump.version.is_some() => "chunks of the value",
            _ => "legacy-format string; the next write migrates it",
        },
    }
}

/// All rows of a group, a line each.
pub(super) fn list(group: &RowGroup, dump: &KeyRows) -> Table {
    if group.is_search_index() {
        let rows = group.rows.iter().map(|row| table::Row::new(index_cells(row))).collect();
        return Table { titles: vec!["row", "value"], rows, overflow: Overflow::Cut };
    }
    if group.is_side() && !group.rows.iter().any(is_of_rank_index) {
        let rows = group.rows.iter().map(|row| table::Row::new(expiry_cells(row))).collect();
        return Table { titles: vec!["by", "field", "expires"], rows, overflow: Overflow::Cut };
    }
    if group.is_side() {
        let rows = group.rows.iter().map(|row| table::Row::new(side_cells(row))).collect();
        return Table { titles: vec!["row", ">members", ">bytes"], rows, overflow: Overflow::Cut };
    }
    let kind = dump.kind.filter(|_| group.role == Role::Live);
    let titles = match (group.family, kind) {
        _ if matches!(group.role, Role::Shadowed | Role::Damaged) => vec!["key", "value"],
        (Family::Expire, _) if group.transaction_row().is_none() => vec!["expires", "key"],
        (Family::ZsetScore, Some(_)) => vec![">score", "member"],
        (Family::ZsetScore, None) => vec![">version", ">score", "member"],
        (Family::Subkey, Some(KeyType::Hash)) => vec!["field", "value"],
        (Family::Subkey, Some(KeyType::List)) => vec!["position", "element"],
        (Family::Subkey, Some(KeyType::Set)) => vec!["member"],
        (Family::Subkey, Some(KeyType::Zset)) => vec!["member", "score"],
        (Family::Subkey, Some(KeyType::Stream)) => vec!["row", "value"],
        (Family::Subkey, Some(kind)) if Opaque::of(kind).is_some() => vec!["row", "value"],
        (Family::Subkey, Some(_)) if dump.version.is_some() => {
            vec![">chunk", "bytes"]
        }
        (Family::Subkey, None) => vec![">version", "subkey", "value"],
        _ => vec!["key", "value"],
    };
    let row = |row| table::Row::new(cells(row, titles.len()));
    let rows = group.rows.iter().map(row).collect();
    Table { titles, rows, overflow: Overflow::Cut }
}

fn index_cells(row: &KeyRow) -> Vec<String> {
    let key = in_words(&row.explained_key());
    // The fields before the kind are the same in all rows of an index.
    let own = key.split_once(" · kind ").map_or(key.as_str(), |(_, own)| own);
    let is_definition =
        IndexId::of_row(&row.key).is_some_and(|it| it.1 == [Kind::Definition as u8]);
    let value = match decode_strings(&row.value) {
        Ok(words) if is_definition => joined(words.iter().map(|it| escape::display(it)), " "),
        _ => in_words(&row.explained_value()),
    };
    vec![own.into(), value]
}

fn is_of_rank_index(row: &KeyRow) -> bool {
    SubkeyKey::decode(&row.key).is_ok_and(|key| side::Subkey::decode(&key.subkey).is_ok())
}

fn expiry_cells(row: &KeyRow) -> Vec<String> {
    let subkey = SubkeyKey::decode(&row.key).map(|key| key.subkey).unwrap_or_default();
    let (by, field, time) = match field_expiry::Row::decode(&subkey) {
        Ok(field_expiry::Row::ByField(field)) => {
            ("field", field, field_expiry::decode_time(&row.value).ok())
        }
        Ok(field_expiry::Row::ByTime(ms, field)) => ("time", field, Some(ms)),
        Err(_) => ("?", &row.key[..], None),
    };
    vec![by.into(), quoted(field), time.map(|ms| Timestamp(ms).to_string()).unwrap_or_default()]
}

fn side_cells(row: &KeyRow) -> Vec<String> {
    let subkey = SubkeyKey::decode(&row.key).and_then(|key| side::Subkey::decode(&key.subkey));
    let node = match subkey {
        Ok(side::Subkey::RankRoot) => Root::decode(&row.value).map(|root| root.node).ok(),
        Ok(side::Subkey::RankNode(_)) => Node::decode(&row.value).ok(),
        _ => None,
    };
    vec![
        // The expiring fields of a hash follow its rank index.
        subkey.map_or_else(|_| format!("by {}", expiry_cells(row).join(" ")), |it| it.to_string()),
        node.map(|node| node.members().to_string()).unwrap_or_default(),
        row.value.len().to_string(),
    ]
}

fn cells(row: &KeyRow, columns: usize) -> Vec<String> {
    let mut cells = match Key::decode(row.family, &row.key) {
        Ok(Key::Expire(expire)) => {
            vec![Timestamp(expire.expire_ms).to_string(), quoted(&expire.key)]
        }
        Ok(Key::ZsetScore(score)) => {
            let member = quoted(&score.member);
            vec![score.version.to_string(), neokv_resp::format_double(score.score), member]
        }
        Ok(Key::Subkey(SubkeyKey { subkey, .. }))
            if let Some(opaque) = row.part_of.and_then(Opaque::of)
                && let Ok(words) = (opaque.describe)(&subkey, &row.value) =>
        {
            words.into()
        }
        Ok(Key::Subkey(SubkeyKey { version, subkey, .. })) => {
            vec![version.to_string(), subkey_text(row.part_of, &subkey), part_value(row)]
        }
        Ok(Key::V1String(user) | Key::Metadata(user)) => {
            vec![quoted(&user.key), in_words(&row.explained_value())]
        }
        _ if row.family == Family::Expire && spanning::is_row(&row.key) => {
            vec![in_words(&row.explained_key()), in_words(&row.explained_value())]
        }
        _ => vec![quoted(&row.key), quoted(&row.value)],
    };
    // Live rows share their version: the column is left out, and so is the value of a set's member.
    if row.part_of.is_some() && cells.len() == 3 {
        cells.remove(0);
    }
    cells.resize(columns, String::new());
    cells
}

fn subkey_text(kind: Option<KeyType>, subkey: &[u8]) -> String {
    match (kind, list_position(subkey)) {
        (Some(KeyType::List), Some(position)) => {
            let sign = if position < LIST_MIDDLE { '-' } else { '+' };
            format!("middle {sign} {}", position.abs_diff(LIST_MIDDLE))
        }
        (Some(kind), _) if kind.is_blob() => match subkey.try_into() {
            Ok(number) => u64::from_be_bytes(number).to_string(),
            Err(_) => quoted(subkey),
        },
        (Some(KeyType::Stream), _) => {
            stream::Subkey::decode(subkey).map_or_else(|_| quoted(subkey), |it| it.to_string())
        }
        _ => quoted(subkey),
    }
}

fn part_value(row: &KeyRow) -> String {
    match (row.part_of, double::decode_value(&row.value)) {
        (Some(KeyType::Zset), Ok(score)) => neokv_resp::format_double(score),
        (Some(KeyType::Stream), _) => in_words(&row.explained_value()),
        _ => quoted(&row.value),
    }
}

/// Bytes in quotes; long ones are cut before they fill the memory.
fn quoted(bytes: &[u8]) -> String {
    const LONGEST: usize = 512;
    match bytes.get(..LONGEST) {
        Some(head) if bytes.len() > LONGEST => {
            format!("{}… ({} bytes)", escape::quoted(head), bytes.len())
        }
        _ => escape::quoted(bytes),
    }
}
