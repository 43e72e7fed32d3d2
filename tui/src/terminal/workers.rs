//! The threads that wait for stores, lessons and files, so that the screen never does.

use std::io::Write as _;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use neoctl::CliError;
use neoctl::capture::{Capture, error_page};
use neoctl::learn::{self, COURSE, Student};
use neoctl::now_ms;

use super::Input;
use crate::model::Model;
use crate::poll::Poller;
use crate::update::{Effect, Message, Taught};
use crate::view;

/// How long the end waits for threads, which may have temporary files to remove.
const END: Duration = Duration::from_millis(500);

pub(super) struct Workers {
    tell: Sender<Input>,
    capture: Capture,
    threads: Vec<JoinHandle<()>>,
    /// Dropping it ends the surveys.
    surveying: Sender<()>,
    /// Takes predictions. Dropping it ends the lesson.
    lesson: Option<Sender<usize>>,
}

impl Workers {
    /// Begins to survey.
    pub(super) fn start(
        tell: Sender<Input>,
        capture: Capture,
        mut poller: Poller,
        interval: Duration,
    ) -> Workers {
        let ((surveying, ended), surveys) = (mpsc::channel(), tell.clone());
        let thread = thread::spawn(move || {
            loop {
                let at_ms = now_ms();
                let poll = poller.poll(at_ms).map_err(|error| format!("{error}: {}", error.why()));
                let is_heard = surveys.send(Input::Polled(at_ms, poll)).is_ok();
                if !is_heard || ended.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        Workers { tell, capture, threads: vec![thread], surveying, lesson: None }
    }

    /// Returns at once.
    pub(super) fn carry_out(&mut self, effect: Effect, model: &Model) {
        match effect {
            Effect::Ask(query) => self.spawn(|capture| {
                let began = Instant::now();
                let answer = query.ask(capture, now_ms());
                Message::Answered(
                    query,
                    answer,
                    u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
                )
            }),
            Effect::Run(number, query) => {
                self.spawn(move |capture| Message::Ran(number, query.ask(capture, now_ms())))
            }
            Effect::Teach { number, lesson, columns } => {
                let (predict, predictions) = mpsc::channel();
                let student = AtScreen { number, columns, tell: self.tell.clone(), predictions };
                self.lesson = Some(predict);
                self.spawn(move |capture| student.take(lesson, capture));
            }
            Effect::Choose(choice) => {
                self.lesson = self.lesson.take().filter(|lesson| lesson.send(choice).is_ok())
            }
            Effect::Dismiss => self.lesson = None,
            // The loop that has the terminal does these.
            Effect::Copy(_) | Effect::Quit => {}
            Effect::Export(format) => {
                let name = format!("neotui-{}.{}", now_ms(), format.extension());
                let text = format.write(&view::cells(model), model.theme);
                self.spawn(move |_| {
                    match std::fs::File::create_new(&name)
                        .and_then(|mut file| file.write_all(text.as_bytes()))
                    {
                        Ok(()) => Message::Notice(format!("screen saved to {name}")),
                        Err(why) => Message::Notice(format!("cannot write {name}: {why}")),
                    }
                });
            }
        }
    }

    fn spawn(&mut self, work: impl FnOnce(&Capture) -> Message + Send + 'static) {
        let (tell, capture) = (self.tell.clone(), self.capture.clone());
        self.threads.retain(|thread| !thread.is_finished());
        self.threads.push(thread::spawn(move || drop(tell.send(Input::Message(work(&capture))))));
    }

    pub(super) fn stop(self) {
        drop((self.surveying, self.lesson));
        let began = Instant::now();
        while began.elapsed() < END && !self.threads.iter().all(JoinHandle::is_finished) {
            thread::sleep(END / 100);
        }
    }
}

/// The student of a lesson that the screen shows.
struct AtScreen {
    number: u64,
    columns: u16,
    tell: Sender<Input>,
    predictions: Receiver<usize>,
}

impl AtScreen {
    fn take(mut self, lesson: usize, capture: &Capture) -> Message {
        let taken = match COURSE.get(lesson) {
            Some(lesson) => lesson.play(&mut self),
            None => learn::quiz(&mut self, &capture.target, now_ms(), now_ms()),
        };
        let _gone = taken.or_else(|error| self.see(&error_page(&error)));
        Message::Taught(self.number, Taught::End)
    }

    fn tell(&self, taught: Taught) -> Result<(), CliError> {
        self.tell
            .send(Input::Message(Message::Taught(self.number, taught)))
            .map_err(|why| CliError::local("continue", why))
    }
}

impl Student for AtScreen {
    fn columns(&self) -> usize {
        self.columns.into()
    }

    fn see(&mut self, page: &str) -> Result<(), CliError> {
        self.tell(Taught::Page(page.into()))
    }

    fn choose(&mut self, choices: usize) -> Result<Option<usize>, CliError> {
        self.tell(Taught::Choices(choices))?;
        self.predictions.recv().map(Some).map_err(|why| CliError::local("continue", why))
    }
}
