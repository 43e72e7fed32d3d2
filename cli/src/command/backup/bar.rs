//! The progress bar.

use crate::environment::{Environment, Progress};
use crate::output::amount::Size;

/// Characters between the brackets.
const WIDTH: u64 = 30;

/// One line on the terminal, cleared when this is dropped.
pub(crate) struct Bar<'a>(Progress<'a>);

impl<'a> Bar<'a> {
    pub(crate) fn new(environment: &'a mut Environment<'_>) -> Bar<'a> {
        Bar(Progress::new(environment.stderr, environment.stderr_is_terminal))
    }
}

impl neokv_backup::progress::Progress for Bar<'_> {
    fn show(&mut self, activity: &str, (done, total): (u64, u64), bytes: u64) {
        self.0.show(&line(activity, done.saturating_mul(100) / total.max(1), bytes));
    }

    fn say(&mut self, text: &str) {
        self.0.show(text);
    }
}

impl Drop for Bar<'_> {
    fn drop(&mut self) {
        self.0.show("");
    }
}

fn line(activity: &str, percent: u64, bytes: u64) -> String {
    let cells = (0..WIDTH).map(|cell| if cell < percent * WIDTH / 100 { '#' } else { '-' });
    format!("{activity} [{}] {percent:>3}%  {}", cells.collect::<String>(), Size(bytes))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_bar_fills_with_the_percentage() {
        let expected = "copying [###############---------------]  50%  1.5 KiB";
        assert_eq!(super::line("copying", 50, 1536), expected);
    }
}
