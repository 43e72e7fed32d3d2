//! Small files of a data directory that hold one protobuf message and are replaced atomically.
//!
//! ```text
//!   the message · f5 7f · CRC-32C of the message, little-endian
//! ```
//!
//! The trailer is protobuf field 2046, so a release that does not check it still reads the message.
//! The checksum matters because protobuf decodes an empty or truncated file without an error.

use std::fs::{File, Metadata};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use prost::Message;

/// The key of field 2046 with a 32-bit value.
const TRAILER_KEY: [u8; 2] = [0xf5, 0x7f];

/// One such file.
#[derive(Clone, Debug)]
pub struct StateFile {
    path: PathBuf,
}

impl StateFile {
    /// The file of this name in a directory.
    pub fn new(dir: &Path, name: &str) -> StateFile {
        StateFile { path: dir.join(name) }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the message; `None` if there is no file.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or is corrupt ([`io::ErrorKind::InvalidData`]).
    pub fn read<M: Message + Default>(&self) -> io::Result<Option<M>> {
        let message = self.read_encoded()?.map(|body| M::decode(&body[..])).transpose();
        message.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
    }

    /// As [`read`](Self::read), without decoding the message.
    pub(crate) fn read_encoded(&self) -> io::Result<Option<Vec<u8>>> {
        let bytes = match std::fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let corrupt = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why);
        let checked = bytes.split_last_chunk().filter(|(body, found)| **found == trailer(body));
        let (body, _) =
            checked.ok_or_else(|| corrupt("the file's checksum is wrong or missing"))?;
        Ok(Some(body.to_vec()))
    }

    /// Replaces the file durably. Blocks on disk. One thread at a time may call this.
    ///
    /// # Errors
    ///
    /// A write or sync failed. The file then holds the old message or the new one.
    pub fn write(&self, message: &impl Message) -> io::Result<()> {
        self.write_encoded(message.encode_to_vec())
    }

    /// As [`write`](Self::write), for a message that is encoded already.
    ///
    /// # Errors
    ///
    /// Those of [`write`](Self::write).
    pub fn write_encoded(&self, bytes: Vec<u8>) -> io::Result<()> {
        self.write_with(|_| bytes)
    }

    /// As [`write`](Self::write), for a message that describes the file which holds it.
    pub(crate) fn write_with(&self, encode: impl FnOnce(&Metadata) -> Vec<u8>) -> io::Result<()> {
        let new = self.path.with_extension("new");
        let mut file = File::create(&new)?;
        let mut bytes = encode(&file.metadata()?);
        bytes.extend(trailer(&bytes));
        file.write_all(&bytes)?;
        file.sync_all()?;
        std::fs::rename(&new, &self.path)?;
        self.path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
    }
}

fn trailer(body: &[u8]) -> [u8; 6] {
    let ([a, b], [c, d, e, f]) = (TRAILER_KEY, crc32c::crc32c(body).to_le_bytes());
    [a, b, c, d, e, f]
}

#[cfg(test)]
mod tests {
    use neokv_encoding::meta::proto::Label;

    use super::*;

    #[test]
    fn only_a_whole_file_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let file = StateFile::new(dir.path(), "label");
        assert_eq!(file.read::<Label>().unwrap(), None);
        let label = Label { name: "zone".into(), value: "b".into() };
        file.write(&label).unwrap();
        assert_eq!(file.read().unwrap(), Some(label.clone()));
        let bytes = std::fs::read(file.path()).unwrap();
        assert_eq!(bytes[..11], *b"\x0a\x04zone\x12\x01b\xf5\x7f");
        assert_eq!(Label::decode(&bytes[..]).unwrap(), label, "as an earlier release reads it");
        for length in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[length] ^= 1;
            for wrong in [&bytes[..length], &flipped] {
                std::fs::write(file.path(), wrong).unwrap();
                assert!(file.read::<Label>().is_err(), "{wrong:?}");
            }
        }
    }
}
