//! Importing function libraries. They belong to no database, so `--database` does not select them.

use bytes::Bytes;
use neokv_rdb::Unsupported;
use neokv_redis::state::scripts::check_library;

use crate::error::MigrateError;
use crate::loader::Loader;
use crate::sender::Batch;

/// How a library in the only language that NeoKV runs begins, in any case.
const LUA: &[u8] = b"#!lua";

impl Loader<'_, '_> {
    /// Loads a library into the target. It has no `source` if that was too large to read.
    pub(crate) fn library(
        &mut self,
        name: String,
        source: Option<&[u8]>,
        place: &str,
    ) -> Result<(), MigrateError> {
        let engine = source.and_then(|source| source.split(u8::is_ascii_whitespace).next());
        let Some(source) = source.filter(|_| engine.is_some_and(|it| it.eq_ignore_ascii_case(LUA)))
        else {
            return self.unsupported(&Unsupported::Functions(name), None, place);
        };
        if let Err(why) = check_library(&Bytes::copy_from_slice(source)) {
            return self.leave_out(format!("{}: {why}", Unsupported::Functions(name)), place);
        }
        if let Some(existing) = &self.existing {
            existing.check_library(&name, source)?;
        }
        let is_new = self.counts.libraries.insert(name.clone());
        let Some(output) = self.output.as_mut().filter(|_| is_new) else { return Ok(()) };
        let mut words = vec![b"FUNCTION".as_slice(), b"LOAD"];
        words.extend(self.options.replace.then_some(b"REPLACE".as_slice()));
        words.push(source);
        let mut batch = Batch::new(0);
        batch.push(name.as_bytes(), &words);
        output.sender.send(&batch).map(drop).map_err(|mut error| {
            if let MigrateError::Failed { what, why, .. } = &mut error {
                *what = "failed to import a function library";
                *why = why.replacen("key", "library", 1);
            }
            error
        })
    }
}
