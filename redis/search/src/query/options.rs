//! The arguments of a search that concern its query.

use frostem::Stemmer;

use super::Options;
use crate::definition::{Definition, language};
use crate::error::{Result, invalid, shown};
use crate::words::Words;

impl Options {
    /// Takes an option that concerns the query. Returns false if this is none.
    pub(crate) fn take(
        &mut self,
        option: &str,
        words: &mut Words<'_>,
        definition: &Definition,
    ) -> Result<bool> {
        match option {
            "DIALECT" => match words.number(option)? {
                dialect @ 1..=4 => self.dialect = dialect,
                _ => return invalid("DIALECT must be 1 to 4"),
            },
            "PARAMS" => {
                let (pairs, []) = words.counted(option)?.0.as_chunks() else {
                    return invalid("PARAMS needs pairs of a name and a value");
                };
                self.parameters.extend(pairs.iter().map(|[name, it]| (name.clone(), it.clone())));
            }
            "VERBATIM" => self.stemmer = None,
            "LANGUAGE" => {
                let stemmer = Stemmer::new(language(words)?);
                self.stemmer = self.stemmer.and(Some(stemmer));
            }
            "NOSTOPWORDS" => self.keeps_stop_words = true,
            "SLOP" => self.slop = usize::try_from(words.number::<i64>(option)?).ok(),
            "INORDER" => self.in_order = true,
            "INFIELDS" => {
                let (mut names, mut listed) = (words.counted(option)?, Vec::new());
                while !names.is_empty() {
                    let name = names.text(option)?.trim_start_matches('@');
                    let Some(field) = definition.field(name) else {
                        return invalid(format!("INFIELDS: unknown field {}", shown(name)));
                    };
                    listed.push(field.number);
                }
                self.text_fields.retain(|number| listed.is_empty() || listed.contains(number));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
