//! Values that travel with proposed commands to the leader's evaluator, and never enter the log.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

/// What is attached to one command.
type Attachment = Option<Arc<dyn Any + Send + Sync>>;

/// The attachments of a list of commands, by position. A command that has one is always evaluated.
#[derive(Clone, Debug, Default)]
pub struct Attachments(Option<Arc<AssertUnwindSafe<Vec<Attachment>>>>, Option<Arc<[usize]>>);

impl Attachments {
    /// The attachments of consecutive commands.
    pub fn new<T: Any + Send + Sync>(values: impl IntoIterator<Item = Option<T>>) -> Attachments {
        Attachments::of(values.into_iter().map(|value| value.map(|it| Arc::new(it) as _)))
    }

    /// Those of several lists, each cut or padded to its number of commands.
    pub(crate) fn join<'a>(
        lists: impl Iterator<Item = (Option<&'a Attachments>, usize)> + Clone,
    ) -> Attachments {
        if lists.clone().all(|(list, _)| list.is_none_or(Attachments::is_empty)) {
            return Attachments::default();
        }
        Attachments::of(
            lists.flat_map(|(list, count)| (0..count).map(move |index| list?.at(index).cloned())),
        )
    }

    fn of(all: impl Iterator<Item = Attachment>) -> Attachments {
        let mut list = Vec::new();
        for (index, attachment) in all.enumerate().filter(|(_, it)| it.is_some()) {
            list.resize(index, None);
            list.push(attachment);
        }
        Attachments((!list.is_empty()).then(|| Arc::new(AssertUnwindSafe(list))), None)
    }

    /// The same, for commands that came in submissions of these lengths.
    pub(crate) fn in_submissions(self, lengths: impl Iterator<Item = usize>) -> Attachments {
        Attachments(self.0, Some(lengths.collect()))
    }

    /// The index after the last command that was submitted with the one at `index`. The commands
    /// of a submission must keep their order.
    pub fn submission_end(&self, index: usize) -> usize {
        let mut ends = self.1.iter().flat_map(|lengths| lengths.iter()).scan(0, |end, length| {
            *end += length;
            Some(*end)
        });
        ends.find(|end| index < *end).unwrap_or(usize::MAX)
    }

    /// Whether no command has one.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// What is attached to the command at `index`.
    ///
    /// # Panics
    /// It has another type. It may restrict the command, so it must not be overlooked.
    pub fn get<T: Any>(&self, index: usize) -> Option<&T> {
        let value = self.at(index)?.downcast_ref();
        assert!(value.is_some(), "an attachment has an unexpected type");
        value
    }

    fn at(&self, index: usize) -> Option<&Arc<dyn Any + Send + Sync>> {
        self.0.as_ref()?.get(index)?.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_lists_keep_each_value_with_its_command() {
        let cut = Attachments::new([None, Some('a'), Some('x')]);
        let short = Attachments::new([Some('b'), None]);
        let lists = [(None, 1), (Some(&cut), 2), (Some(&short), 2), (Some(&short), 1)];
        let joined = Attachments::join(lists.into_iter());
        let values: String = (0..7).map(|index| joined.get(index).unwrap_or(&'-')).collect();
        assert_eq!(values, "--ab-b-");
        assert!(Attachments::join([(Some(&cut), 1)].into_iter()).is_empty());
    }
}
