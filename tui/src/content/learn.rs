//! Learn: the lessons and the quiz.

use neoctl::learn::LESSONS;

use super::{Content, Pick, Row, View};
use crate::keymap::Action;
use crate::model::{Lesson, Model};

pub(super) fn fill(content: &mut Content, model: &Model) {
    let all = LESSONS
        .iter()
        .map(|lesson| (lesson.name, lesson.title))
        .chain([("quiz", "Questions about your own keys and Regions")]);
    let rows = all
        .enumerate()
        .map(|(number, (name, title))| Row::new(Pick::Lesson(number), &[&name, &title]));
    content.list(model, &["name", "about"], rows, |pick| *pick == Pick::Lesson(model.focus.lesson));
    let [open, back] = [Action::Open, Action::Back].map(|action| model.keymap.key(action));
    let Some(Lesson { text, choices, is_over }) = &model.lesson else {
        return content.text(model, "start", |page| {
            page.text(&format!(
                "{open} begins. A lesson starts servers of its own, and does not touch your data."
            ));
            page.text("It asks for your prediction before it shows what they do.");
        });
    };
    let (next, last_line) = match (choices, is_over) {
        (_, true) => (format!("{back} ends"), ""),
        (0, _) => ("the servers work".into(), "…"),
        _ => ("a letter predicts".into(), "Press the letter of your prediction."),
    };
    content
        .views
        .push((format!("{open} reads on · {next}"), View::Text(format!("{text}{last_line}"))));
}
