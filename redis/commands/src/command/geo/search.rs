//! GEOSEARCH, GEOSEARCHSTORE and the four GEORADIUS forms: finding the members in an area, and
//! returning or storing them.

use bytes::Bytes;
use neokv_engine::Direction;
use neokv_resp::Reply;

use super::grid::{self, Point};
use super::query::{Form, Order, Query};
use super::words;
use crate::command::zset::rows;
use crate::command::{Args, CommandResult};
use crate::error::CommandError;
use crate::keyspace::reply_limit::reply_bytes;
use crate::keyspace::{ReplyLimit, ScoreSpan, Tx, View};

/// A member inside the area.
struct Match {
    member: Bytes,
    score: f64,
    /// From the center.
    meters: f64,
}

/// `GEOSEARCH key FROMMEMBER…|FROMLONLAT… BYRADIUS…|BYBOX… [option ...]`
pub fn geosearch(view: &View<'_>, args: &Args) -> CommandResult {
    list(view, &Query::parse(view, args, Form::Search)?)
}

/// `GEORADIUS_RO key longitude latitude radius unit [option ...]`
pub fn georadius_ro(view: &View<'_>, args: &Args) -> CommandResult {
    list(view, &Query::parse(view, args, Form::Radius { may_store: false })?)
}

/// `GEORADIUSBYMEMBER_RO key member radius unit [option ...]`
pub fn georadiusbymember_ro(view: &View<'_>, args: &Args) -> CommandResult {
    list(view, &Query::parse(view, args, Form::RadiusByMember { may_store: false })?)
}

/// `GEOSEARCHSTORE destination source FROMMEMBER…|FROMLONLAT… BYRADIUS…|BYBOX… [option ...]`
pub fn geosearchstore(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    list_or_store(tx, args, Form::SearchStore)
}

/// `GEORADIUS key longitude latitude radius unit [option ...]`
pub fn georadius(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    list_or_store(tx, args, Form::Radius { may_store: true })
}

/// `GEORADIUSBYMEMBER key member radius unit [option ...]`
pub fn georadiusbymember(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    list_or_store(tx, args, Form::RadiusByMember { may_store: true })
}

fn list_or_store(tx: &mut Tx<'_>, args: &Args, form: Form) -> CommandResult {
    let view = tx.view();
    let query = Query::parse(&view, args, form)?;
    let Some(destination) = &query.destination else { return list(&view, &query) };
    let members = find(&view, &query)?.into_iter().map(|found| {
        (if query.stores_distance { distance(&found, &query) } else { found.score }, found.member)
    });
    Ok(Reply::count(rows::store(tx, destination, members)?))
}

fn list(view: &View<'_>, query: &Query) -> CommandResult {
    let (mut replies, mut limit) = (Vec::new(), view.reply_limit());
    for found in find(view, query)? {
        let reply = describe(&found, query);
        limit.add_bytes(reply_bytes(&reply))?;
        replies.push(reply);
    }
    Ok(Reply::Array(replies))
}

fn describe(found: &Match, query: &Query) -> Reply {
    let name = Reply::Bulk(found.member.clone());
    if !query.has_details() {
        return name;
    }
    let details = [
        query.with_distance.then(|| words::distance_reply(distance(found, query))),
        query.with_score.then(|| Reply::count(grid::score_bits(found.score))),
        query.with_point.then(|| words::point_reply(Point::of_score(found.score))),
    ];
    Reply::Array([name].into_iter().chain(details.into_iter().flatten()).collect())
}

/// The distance of a match in the unit of the query.
fn distance(found: &Match, query: &Query) -> f64 {
    found.meters / query.area().map_or(1.0, |area| area.unit)
}

/// The matches, sorted and cut as the query asks. With COUNT, at most twice that many are kept in
/// memory, however many the area holds.
fn find(view: &View<'_>, query: &Query) -> Result<Vec<Match>, CommandError> {
    let (Some(zset), Some(area)) = (&query.source, query.area()) else { return Ok(Vec::new()) };
    let count = query.count.unwrap_or(usize::MAX);
    let (mut matches, mut limit) = (Vec::new(), view.reply_limit());
    let polygon_steps = query.polygon.as_ref().map_or(0, |it| it.steps_per_point());
    'cells: for cell in area.cells() {
        let scores = cell.scores();
        let end = Some(ScoreSpan::position(scores.end, b""));
        let span = ScoreSpan { start: ScoreSpan::position(scores.start, b""), end };
        let mut rows = view.by_score(zset, &span, Direction::Forward)?;
        while let Some((score, member)) = rows.next_ref()? {
            view.charge(polygon_steps)?;
            let point = Point::of_score(score);
            let is_inside = |_: &f64| query.polygon.as_ref().is_none_or(|it| it.contains(point));
            let Some(meters) = area.distance_to(point).filter(is_inside) else { continue };
            limit.add(member.len())?;
            matches.push(Match { member: Bytes::copy_from_slice(member), score, meters });
            if query.takes_any && matches.len() == count {
                break 'cells;
            }
            if matches.len() / 2 >= count {
                keep_best(&mut matches, query, &mut limit);
            }
        }
    }
    keep_best(&mut matches, query, &mut limit);
    Ok(matches)
}

/// Sorts and cuts. Matches at equal distances stay in the order in which they were found.
fn keep_best(matches: &mut Vec<Match>, query: &Query, limit: &mut ReplyLimit) {
    match query.order {
        Some(Order::NearestFirst) => matches.sort_by(|a, b| a.meters.total_cmp(&b.meters)),
        Some(Order::FarthestFirst) => matches.sort_by(|a, b| b.meters.total_cmp(&a.meters)),
        None => {}
    }
    let kept = query.count.unwrap_or(usize::MAX).min(matches.len());
    for dropped in matches.drain(kept..) {
        limit.remove(dropped.member.len());
    }
}
