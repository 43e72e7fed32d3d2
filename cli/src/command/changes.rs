//! `changes`: the change feed of all namespaces, printed while it is read.
//!
//! Only one page of the feed is in memory. JSON and YAML are one document, whose serializer pulls
//! the pages; every other format, and `--follow`, prints an answer for each batch.

pub(super) mod findings;
mod page;
mod scan;

use std::cell::RefCell;

use neokv_backup::feed::Feed;
use neokv_inspect::Source;
use neokv_redis::access::databases::Databases;

use self::page::{Batch, Document};
use self::scan::{Query, Scan};
use super::live;
use crate::args::{ChangesArgs, Globals};
use crate::code::{Code, Exit};
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::header::{Header, StoreHeader};
use crate::output::stream::Stream;
use crate::output::{Form, escape, print};
use crate::target::About;

/// Prints the changes that the options select.
pub(crate) fn run(
    args: &Globals,
    options: &ChangesArgs,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let query = Query::new(options, environment)?;
    let (header, databases) = describe(args, environment)?;
    let feed = Feed::open(&args.target)?;
    let mut scan = Scan::start(feed, &args.target, query, databases, environment)?;
    if matches!(args.output.form, Form::Json | Form::JsonLine | Form::Yaml) && !options.follow {
        let document = Document { scan: RefCell::new(&mut scan), failure: RefCell::default() };
        print(&document, Some(&header), &args.output, environment)?;
        document.failure.into_inner().map_or(Ok(()), Err)?;
    } else {
        stream(args, options, &mut scan, &header, environment)?;
    }
    scan.notes().iter().for_each(|note| environment.note(note));
    Ok(if scan.first.is_some() { Exit::Ok } else { Exit::Negative })
}

/// The source, and what its clients call each stored namespace.
fn describe(
    args: &Globals,
    environment: &Environment<'_>,
) -> Result<(Header, Databases), CliError> {
    if args.target.asks_cluster()? {
        let (_, known, header) = live::describe(args, environment)?;
        let databases = Databases::default();
        databases.learn(known.namespaces.keys().copied());
        return Ok((header, databases));
    }
    let session = args.target.session(About::Store)?.ok_or_else(|| {
        let why = format!("no server answers on {}", args.target.place());
        let hint = "start the server on this directory, or use --meta";
        CliError::usage("this command requires a running server", why, hint)
    })?;
    let source = Source::online(&session, environment.now_ms)?;
    super::expect_user_keys(&source)?;
    let order = session.status(u64::MAX)?.0.clients.map_or(0, |it| it.database_order);
    Ok((Header::Store(StoreHeader::new(&source, None)), Databases::in_order(order)))
}

fn stream(
    args: &Globals,
    options: &ChangesArgs,
    scan: &mut Scan<'_>,
    header: &Header,
    environment: &mut Environment<'_>,
) -> Result<(), CliError> {
    let mut stream = Stream::new(args.output);
    let mut header = Some(header);
    let mut changes = Vec::new();
    loop {
        if header.is_some() || !changes.is_empty() {
            let cursor = scan.next_id().to_string();
            let batch = Batch { changes, cursor, is_first: header.is_some(), full: options.full };
            stream.print(&batch, header.take(), environment)?;
        }
        changes = match scan.next_batch() {
            Ok(Some(changes)) => changes,
            Ok(None) => return Ok(()),
            Err(error) if options.follow && error.code() == Code::FEED_STALLED => {
                environment.note(&escape::text(&format!("{error}: {}; retrying", error.why())));
                Vec::new()
            }
            Err(error) => return Err(error),
        };
    }
}
