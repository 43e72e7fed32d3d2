//! Owns the state of one connection, and lends each stage the parts that it uses.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Context;
use super::admission::dispatch::Call;
use super::admission::quota;
use super::connection::link::Link;
use super::driver::{RouteWait, Routes};
use super::execution::local;
use super::execution::reads::Reader;
use super::execution::state::{ReadState, WriteState, Writer};
use super::leader::loads::Loaded;
use super::remote::Origin;
use super::request::Request;
use super::responder::{Outcome, Responder, Words};
use super::routing::Access;
use crate::command::connection::protected;
use crate::command::declare::{ReadHandler, ReadMode};
use crate::process::identity;
use crate::session::Session;

/// The state of one connection. Only its pipeline sees all of it.
pub(crate) struct Exchange {
    pub(crate) context: Arc<Context>,
    pub(crate) link: Link,
    pub(crate) session: Session,
    /// The words of the command that is being run.
    pub(crate) args: Vec<Bytes>,
    pub(crate) routes: Routes,
    pub(crate) reads: ReadState,
    pub(crate) writes: WriteState,
    pub(crate) loaded: Loaded,
}

impl Exchange {
    pub(crate) fn new(mut link: Link) -> Exchange {
        let grant = protected::initial_grant(&*link.context, &link.client);
        link.follow_grant(grant.as_ref());
        Exchange {
            context: Arc::clone(&link.context),
            session: Session::new(Arc::clone(&link.client), grant, identity::random()),
            link,
            args: Vec::new(),
            routes: Routes::default(),
            reads: ReadState::default(),
            writes: WriteState::default(),
            loaded: Loaded::default(),
        }
    }

    /// What runs the read in `args`.
    #[inline]
    pub(crate) fn reader(&mut self, call: Call, how: (ReadHandler, ReadMode)) -> Reader<'_> {
        let Exchange { context, link, session, args, routes, reads: state, loaded, .. } = self;
        let (origin, access) = (Origin::of(context, session), Access::of(session));
        let request = Request { context, call, args, origin, access, seed: session.seed() };
        let (handler, mode) = how;
        let (scan_slots, keeps_reply) = (None, false);
        Reader { request, handler, mode, scan_slots, keeps_reply, link, routes, state, loaded }
    }

    /// What runs writes, and the words of the current command.
    pub(crate) fn writer(&mut self) -> (Writer<'_>, &mut Vec<Bytes>) {
        let Exchange { context, link, session, args, routes, writes: state, loaded, .. } = self;
        (Writer { context, link, session, routes, state, loaded }, args)
    }

    /// What answers the command in `args`.
    #[inline]
    pub(crate) fn responder(&mut self) -> Responder<'_> {
        let Exchange { link, session, args, .. } = self;
        Responder { link, session, words: Words::Args(args) }
    }

    /// Ends the current command.
    #[inline]
    pub(crate) fn finish(&mut self, call: Call, outcome: Outcome) {
        let words = match outcome {
            Outcome::Written(_) => Words::Excerpt(&self.writes.first_write),
            _ => Words::Args(&self.args),
        };
        Responder { link: &mut self.link, session: &mut self.session, words }.finish(call, outcome);
    }

    /// Forgets what holds for one batch only, and shows the rest to CLIENT LIST.
    pub(crate) fn end_batch(&mut self) {
        quota::charge_replies(&mut self.link, &self.session);
        self.args.clear();
        self.routes.router.forget();
        self.routes.wait = RouteWait::default();
        self.reads.end_batch();
        self.loaded = Loaded::default();
        self.session.publish();
        self.link.client.progress.commands.store(self.link.commands, Ordering::Relaxed);
        self.link.client.end_work();
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.session.unwatch();
        local::release_watches(&self.context, &mut self.session);
    }
}
