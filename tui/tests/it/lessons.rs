//! Answers to the questions of a lesson.

use neotui::export::Format;
use neotui::update::{Message, Taught};

use crate::golden::Program;

#[test]
fn an_invalid_answer_is_explained() {
    let mut program = Program::new();
    let footer_after = |program: &mut Program, key| {
        program.0.press(key);
        program.export(Format::Text).lines().last().unwrap().to_owned()
    };
    program.0.press("8");
    program.0.press("enter");
    assert_eq!(footer_after(&mut program, "a"), "no question is waiting for an answer");
    program.0.send(Message::Taught(1, Taught::Choices(3)));
    assert_eq!(
        footer_after(&mut program, "d"),
        "this question has 3 choices; press one of a, b, c"
    );
}
