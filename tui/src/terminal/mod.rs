//! The program in a terminal: one loop that draws, and threads for all that may wait.
//!
//! ```text
//!   keys ────┐
//!   signals ─┼─▶ one channel ─▶ update, for all that has come ─▶ draw
//!   workers ─┘                     └─▶ effects ─▶ workers
//! ```
//!
//! The terminal is restored however the program ends: by a key, a signal, or a panic of any thread.

mod workers;

use std::io::{self, Write as _};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use crossterm::clipboard::CopyToClipboard;
use neoctl::capture::Capture;
use neoctl::now_ms;
use neoctl::survey::Survey;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers, MouseButton, MouseEventKind};
use ratatui::crossterm::{cursor, execute, style};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use self::workers::Workers;
use crate::model::Model;
use crate::poll::{Poller, Sample};
use crate::update::{Effect, Message, Mouse, polled, update};
use crate::view::view;

/// The exit code of a panic in Rust.
const PANICKED: i32 = 101;

/// What the other threads send to the loop.
enum Input {
    Message(Message),
    /// The arguments of [`polled`].
    Polled(u64, Result<(Survey, Sample), String>),
    /// Exit with this code.
    Exit(i32),
}

pub(crate) struct Options {
    /// Pause between two surveys.
    pub(crate) interval: Duration,
    /// Whether to panic after the first frame.
    pub(crate) panics: bool,
}

/// Runs until the user quits. Returns the exit code.
pub(crate) fn run(
    model: Model,
    capture: Capture,
    poller: Poller,
    options: Options,
) -> io::Result<i32> {
    // With NO_COLOR crossterm 0.29 would reset all styles, the selection too. The theme has none.
    style::force_color_output(true);
    let (tell, told) = mpsc::channel();
    listen(&tell)?;
    let report = std::panic::take_hook();
    let mut terminal = ratatui::try_init()?;
    std::panic::set_hook(Box::new(move |panic| {
        restore();
        report(panic);
        signal_hook::low_level::exit(PANICKED);
    }));
    let mut workers = Workers::start(tell, capture, poller, options.interval);
    let code = execute!(io::stdout(), event::EnableMouseCapture)
        .and_then(|()| draw(&mut terminal, model, &told, &mut workers, options.panics));
    restore();
    workers.stop();
    // It would complain on a terminal that is gone.
    std::mem::forget(terminal);
    code
}

fn draw(
    terminal: &mut DefaultTerminal,
    mut model: Model,
    told: &Receiver<Input>,
    workers: &mut Workers,
    panics: bool,
) -> io::Result<i32> {
    loop {
        let until_stale = model.set_time(now_ms());
        terminal.draw(|frame| {
            model.size = frame.area().as_size();
            view(&model, frame.buffer_mut());
        })?;
        assert!(!panics, "--panic was given");
        // The header must change even if no poll ever finishes.
        let timeout = if until_stale.is_zero() { Duration::MAX } else { until_stale };
        let first = match told.recv_timeout(timeout) {
            Err(RecvTimeoutError::Timeout) => continue,
            received => received.map_err(io::Error::other)?,
        };
        for input in [first].into_iter().chain(told.try_iter().take(64)) {
            let effects = match input {
                Input::Message(message) => update(&mut model, message),
                Input::Polled(at_ms, poll) => polled(&mut model, at_ms, poll),
                Input::Exit(code) => return Ok(code),
            };
            for effect in effects {
                match effect {
                    Effect::Quit => return Ok(0),
                    Effect::Copy(text) => {
                        execute!(io::stdout(), CopyToClipboard::to_clipboard_from(text))?
                    }
                    effect => workers.carry_out(effect, &model),
                }
            }
        }
    }
}

fn restore() {
    // A terminal that is gone needs nothing.
    let _gone = (
        execute!(io::stdout(), event::DisableMouseCapture, cursor::Show),
        ratatui::try_restore(),
        io::stdout().flush(),
    );
}

/// Starts the threads that wait for signals and for the terminal.
fn listen(tell: &Sender<Input>) -> io::Result<()> {
    let (mut signals, of_signals, of_keys) =
        (Signals::new([SIGHUP, SIGINT, SIGTERM])?, tell.clone(), tell.clone());
    thread::spawn(move || {
        signals.forever().all(|signal| of_signals.send(Input::Exit(128 + signal)).is_ok())
    });
    thread::spawn(move || {
        let send = |message| of_keys.send(Input::Message(message)).is_ok();
        while event::read().is_ok_and(|event| messages(&event).into_iter().all(send)) {}
        of_keys.send(Input::Exit(128 + SIGHUP)).is_ok()
    });
    Ok(())
}

fn messages(event: &Event) -> Vec<Message> {
    match *event {
        Event::Key(key) if key.is_press() => {
            let name = match key.code {
                KeyCode::Char(' ') => "space".into(),
                KeyCode::Char(letter) => letter.to_string(),
                KeyCode::F(number) => format!("f{number}"),
                named => format!("{named:?}").to_lowercase(),
            };
            let name = if key.modifiers.contains(KeyModifiers::CONTROL) {
                format!("ctrl-{name}")
            } else {
                name
            };
            // Esc and a key just after it look like that key with Alt.
            let escape = key.modifiers.contains(KeyModifiers::ALT).then(|| "esc".into());
            escape.into_iter().chain([name]).map(Message::Key).collect()
        }
        Event::Mouse(event) => {
            let mouse = match event.kind {
                MouseEventKind::Down(MouseButton::Left) => Mouse::Click,
                MouseEventKind::Moved => Mouse::Hover,
                MouseEventKind::ScrollDown => Mouse::Wheel(1),
                MouseEventKind::ScrollUp => Mouse::Wheel(-1),
                _ => return Vec::new(),
            };
            vec![Message::Mouse(mouse, (event.column, event.row).into())]
        }
        Event::Resize(width, height) => vec![Message::Resized((width, height).into())],
        _ => Vec::new(),
    }
}
