//! What a message changes. No IO happens here: what needs any is returned as an [`Effect`].
//!
//! Nobody says "load this". After each message the screen tells which answers it lacks or has too
//! old, and the first of them is asked for.

mod actions;
mod change;
mod mouse;
mod typing;

use std::sync::Arc;
use std::time::Duration;

use neoctl::survey::Survey;
use neokv_encoding::key::UserKey;
use ratatui::layout::{Position, Size};

use crate::content::{Content, Pick, keys};
use crate::export::Format;
use crate::health;
use crate::history::Snapshot;
use crate::keymap::{Action, Prompt};
use crate::model::{Answered, Model};
use crate::poll::Sample;
use crate::query::{Answer, KeysAt, Query};
use crate::screen::Screen;

/// Most surveys that are kept to scrub through, and most Regions in all of them together.
const SURVEYS: usize = 600;
const REGIONS: usize = 50_000;

/// Most answers that are kept.
const ANSWERS: usize = 16;

/// An answer is asked for again after so many times the time that it took. So to watch costs a
/// store a small share of its time, however large or busy it is.
const THRIFT: u64 = 100;

/// An error or a sample is, after so many milliseconds at most: its time was spent waiting.
const RETRY_MS: u64 = 2000;

/// A load counts as that of now if it is of at most so many microseconds.
const RECENT_US: u64 = 10_000_000;

/// Something that has happened.
#[derive(Debug)]
pub enum Message {
    /// A key, as the keymap names it.
    Key(String),
    /// The mouse, in a cell.
    Mouse(Mouse, Position),
    /// The terminal has another size.
    Resized(Size),
    /// The survey of a moment, in milliseconds since 1970, or why there is none.
    Surveyed(u64, Result<Survey, String>),
    /// The answer to [`Effect::Ask`], and the milliseconds that it took.
    Answered(Query, Answer, u64),
    /// The answer to the [`Effect::Run`] with this number.
    Ran(usize, Answer),
    /// The [`Effect::Teach`] with this number goes on.
    Taught(u64, Taught),
    /// Something to tell the user.
    Notice(String),
}

/// What the mouse has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mouse {
    /// Its first button was pressed.
    Click,
    /// It was moved.
    Hover,
    /// Its wheel was turned down by so many steps.
    Wheel(isize),
}

/// A step of a lesson.
#[derive(Debug)]
pub enum Taught {
    /// It shows a painted page.
    Page(String),
    /// It waits for one of so many choices.
    Choices(usize),
    /// It is over.
    End,
}

/// Something that needs IO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Ask for what the screen lacks. It changes nothing.
    Ask(Query),
    /// Run what the user has typed, under this number.
    Run(usize, Query),
    /// Begin a lesson.
    Teach {
        /// What its messages name it by.
        number: u64,
        /// Its place in the course, from 0. Behind the last one is the quiz.
        lesson: usize,
        /// Columns of its pages.
        columns: u16,
    },
    /// Tell the lesson the prediction.
    Choose(usize),
    /// End the lesson.
    Dismiss,
    /// Write the screen to a file.
    Export(Format),
    /// Hand a text to the clipboard of the terminal.
    Copy(String),
    /// End the program.
    Quit,
}

/// Takes a message in.
pub fn update(model: &mut Model, message: Message) -> Vec<Effect> {
    let mut effects = Vec::new();
    match message {
        Message::Key(key) => effects.extend(press(model, &key)),
        Message::Mouse(mouse, at) => effects.extend(mouse::act(model, mouse, at)),
        Message::Resized(size) => model.size = size,
        Message::Surveyed(at_ms, survey) => {
            surveyed(model, at_ms, survey.map(|survey| (survey, Sample::default())))
        }
        Message::Answered(query, answer, took_ms) => answered(model, query, answer, took_ms),
        Message::Ran(number, answer) => {
            if let (Some((_, page)), Answer::Page(answer)) = (model.runs.get_mut(number), answer) {
                *page = Some(answer.clone());
                change::finished(model, number, &answer);
            }
        }
        Message::Taught(number, taught) => {
            match (model.lesson.as_mut().filter(|_| number == model.lessons_begun), taught) {
                (Some(lesson), Taught::Page(page)) => lesson.text += &page,
                (Some(lesson), Taught::Choices(choices)) => lesson.choices = choices,
                (Some(lesson), Taught::End) => lesson.is_over = true,
                (None, _) => {}
            }
        }
        Message::Notice(notice) => model.notice = Some(notice),
    }
    effects.extend(settle(model).map(Effect::Ask));
    effects
}

/// Takes in the poll that began at a moment, in milliseconds since 1970, or why it failed. It is
/// [`Message::Surveyed`] with the servers' measurements.
pub fn polled(
    model: &mut Model,
    at_ms: u64,
    poll: Result<(Survey, Sample), String>,
) -> Vec<Effect> {
    surveyed(model, at_ms, poll);
    settle(model).map(Effect::Ask).into_iter().collect()
}

fn press(model: &mut Model, key: &str) -> Option<Effect> {
    (model.notice, model.notice_until_ms) = (None, None);
    if let Some(open) = model.confirmation.take() {
        return change::press(model, open, key);
    }
    if let Some(line) = model.typing.take() {
        return typing::press(model, line, key);
    }
    match model.keymap.find(model.screen, key) {
        Some(binding) => actions::act(model, binding.action),
        None => refuse(
            model,
            format!(
                "{key} is not bound on this screen; press {} for help",
                model.keymap.key(Action::Ask(Prompt::Help))
            ),
        ),
    }
}

/// Says why nothing happens.
fn refuse(model: &mut Model, why: impl ToString) -> Option<Effect> {
    model.notice = Some(why.to_string());
    None
}

fn surveyed(model: &mut Model, at_ms: u64, poll: Result<(Survey, Sample), String>) {
    if model.notice_until_ms.take_if(|until_ms| *until_ms <= at_ms).is_some() {
        model.notice = None;
    }
    let last = model.surveys.last().map(Arc::as_ref);
    // What was there stays on the screen, as silent.
    let (survey, sample) = poll.unwrap_or_else(|problem| {
        let known = last.map(|last| last.survey.clone()).unwrap_or_default();
        let mut survey = Survey { at_ms, problem: Some(problem), ..known };
        survey.stores.values_mut().for_each(|clients| *clients = None);
        survey.regions.values_mut().for_each(|region| region.replicas.clear());
        (survey, Sample::default())
    });
    let survey = Snapshot::new(survey, sample, last, &mut model.metrics);
    // When a server comes or goes, or the focused Region has an election, every answer is old.
    let term = |it: &Survey| Some(it.regions.get(&model.focus.region)?.most(|it| it.term));
    let heard = |it: &Snapshot| {
        (
            it.kind,
            it.problem.is_some(),
            health::findings(it).len(),
            it.answering().count(),
            term(&it.survey),
        )
    };
    if last.map(heard) != Some(heard(&survey)) {
        model.answers.iter_mut().for_each(|answered| answered.due_ms = 0);
    }
    let kept = SURVEYS.min(REGIONS / survey.regions.len().max(1)).max(2);
    model.surveys.push(Arc::new(survey));
    model.age = Duration::ZERO;
    model.surveys.drain(..model.surveys.len().saturating_sub(kept));
    if model.region().is_none() && model.paused.is_none() {
        let of_slot = model.survey().and_then(|survey| survey.region_of(model.focus.slot));
        match (of_slot, model.focus.slot) {
            (Some(region), _) => model.focus.region = region.descriptor.id,
            (None, 0) => model.focus_region(
                model.survey().and_then(|it| it.regions.keys().next().copied()).unwrap_or(0),
            ),
            (None, _) => {}
        }
    }
}

fn answered(model: &mut Model, query: Query, mut answer: Answer, took_ms: u64) {
    let is_load = |it: &&Answered| matches!(it.answer, Answer::Load(_));
    let earlier = model.answers.iter().find(is_load).map(|it| &it.answer);
    if let (Answer::Load(load), Some(Answer::Load(earlier))) = (&mut answer, earlier) {
        load.since(earlier);
    }
    let has_failed = matches!(&answer, Answer::Page(page) if is_error(page));
    let is_sample = matches!(&query, Query::Page { line, .. } if line.starts_with("top "));
    let longest = if has_failed || is_sample { RETRY_MS } else { u64::MAX };
    let pause = took_ms.saturating_mul(THRIFT).clamp(1, longest);
    // A load over a long time says little about now, so one more look follows soon.
    let is_average = matches!(&answer, Answer::Load(load) if load.over_us > RECENT_US);
    let due_ms = now_ms(model).saturating_add(if is_average { 1 } else { pause });
    // Each new end of a followed log brings a new page, so the log waits as long as that must.
    if model.screen == Screen::Log && matches!(query, Query::Page { .. }) {
        let logs = model.answers.iter_mut().filter(|it| matches!(it.query, Query::Log { .. }));
        logs.for_each(|log| log.due_ms = log.due_ms.max(due_ms));
    }
    model.answers.retain(|known| known.query != query);
    model.answers.push_front(Answered { query, answer, due_ms });
    // Pages make room before lists: each step through a list brings one.
    if model.answers.len() > ANSWERS {
        let page = model.answers.iter().rposition(|it| matches!(it.query, Query::Page { .. }));
        model.answers.remove(page.filter(|place| *place > ANSWERS / 2).unwrap_or(ANSWERS));
    }
    model.is_asking = false;
}

fn is_error(page: &str) -> bool {
    page.lines().next().is_some_and(|line| line.contains("error[NEO-"))
}

/// The time of the newest survey: the only clock here.
fn now_ms(model: &Model) -> u64 {
    model.surveys.last().map_or(0, |survey| survey.at_ms)
}

/// Brings the focus and what is shown together. Returns what has to be asked next.
fn settle(model: &mut Model) -> Option<Query> {
    let (mut content, before) = (Content::of(model), model.focus.clone());
    match content.pick() {
        _ if let Some(key) = unloaded(model) => model.focus.keys_at = KeysAt::From(key),
        Some(Pick::Store(store)) if model.store() != Some(*store) => model.focus_store(*store),
        Some(Pick::Region(id)) => model.focus_region(*id),
        Some(Pick::Key(key)) => model.focus_key(key.clone()),
        _ => {}
    }
    if model.focus != before {
        content = Content::of(model);
    }
    let areas = content.areas(model);
    let (selected, height) =
        (content.selected.unwrap_or(model.offset), usize::from(areas.rows().height).max(1));
    model.offset = model
        .offset
        .clamp((selected + 1).saturating_sub(height), selected)
        .min(content.rows.len().saturating_sub(height));

    let is_due = |it: &Answered| model.paused.is_none() && it.due_ms <= now_ms(model);
    let shown = content
        .query
        .clone()
        .into_iter()
        .chain(content.view_query(model).filter(|_| !areas.details.is_empty()));
    let mut lacking =
        shown.filter(|query| model.answers.iter().find(|it| it.query == *query).is_none_or(is_due));
    let next = lacking.next().filter(|_| !model.is_asking);
    model.is_asking |= next.is_some();
    next
}

/// The focused key, or the start of the focused slot, if the keys on the screen do not reach it.
fn unloaded(model: &Model) -> Option<UserKey> {
    let page =
        keys::page(model).filter(|_| model.screen == Screen::Keys && model.filter.is_empty())?;
    let (first, next, slot) = (page.first.as_ref(), page.list.next.as_ref(), model.focus.slot);
    // A page that ends just where the slot begins lacks it, unless the user has gone back to it.
    let reaches = page.list.keys.last().is_some_and(|last| last.user.slot == slot)
        || matches!(model.focus.keys_at, KeysAt::Before(_));
    let is_outside = match &model.focus.key {
        Some(key) => first.is_some_and(|it| key < it) || next.is_some_and(|it| it <= key),
        None => {
            first.is_some_and(|it| slot < it.slot)
                || next.is_some_and(|it| it.slot < slot || (it.slot == slot && !reaches))
        }
    };
    let start = UserKey { slot, namespace: 0, key: Default::default() };
    is_outside.then(|| model.focus.key.clone().unwrap_or(start))
}
