//! The entries of help and palette: the keymap, searched by what was typed.

use std::cmp::Reverse;

use crate::fuzzy::fuzzy;
use crate::keymap::{Binding, Prompt};
use crate::model::{Model, Typing};

/// One entry.
pub(crate) enum Entry<'a> {
    Action(&'a Binding),
    /// What was typed, as a command of `neoctl`.
    Command(&'a str),
}

/// The entries, the best first; `None` if what is being typed has no menu.
pub(crate) fn entries<'a>(model: &'a Model, typing: &'a Typing) -> Option<Vec<Entry<'a>>> {
    let is_palette = typing.prompt == Prompt::Palette;
    if !is_palette && typing.prompt != Prompt::Help {
        return None;
    }
    let typed = typing.input.value().trim();
    let mut score = fuzzy(typed);
    let scored = model.keymap.on(model.screen).filter_map(|binding| {
        let text = if is_palette {
            binding.name.into()
        } else {
            format!("{} {}", binding.name, binding.help)
        };
        Some((Reverse((binding.name == typed, score(&text)?)), binding))
    });
    let mut scored: Vec<_> = scored.collect();
    scored.sort_by_key(|(score, _)| *score);
    let command = (is_palette && !typed.is_empty())
        .then(|| Entry::Command(typed.trim_start_matches("neoctl ")));
    Some(scored.into_iter().map(|(_, binding)| Entry::Action(binding)).chain(command).collect())
}
