//! What filters and menus match: `usr` fuzzy, `'user` exact, `!user` not.

use nucleo_matcher::pattern::{CaseMatching, Normalization, Pattern};
use nucleo_matcher::{Config, Matcher, Utf32Str};

/// How well a text matches what was typed, if it does.
pub(crate) fn fuzzy(typed: &str) -> impl FnMut(&str) -> Option<u32> + use<> {
    let pattern = Pattern::parse(typed, CaseMatching::Smart, Normalization::Smart);
    let (mut matcher, mut letters) = (Matcher::new(Config::DEFAULT), Vec::new());
    move |text| pattern.score(Utf32Str::new(text, &mut letters), &mut matcher)
}
