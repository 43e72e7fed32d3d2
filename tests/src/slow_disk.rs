//! A disk that takes time, for any server on RocksDB: a library that is loaded before the server
//! delays and counts its reads.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::cluster::machine::run;

/// Offsets in the control file, as the library reads it.
const READ_US: u64 = 0;
const SYNC_US: u64 = 8;
const READS: u64 = 16;

/// The disk of the servers that are started with its [`environment`](Self::environment).
pub struct SlowDisk {
    control: File,
    control_path: PathBuf,
    library: PathBuf,
    _folder: TempDir,
}

impl SlowDisk {
    /// A disk without delays yet.
    pub fn new() -> io::Result<SlowDisk> {
        let folder = TempDir::with_prefix("neokv-disk-")?;
        let [source, library, control_path] =
            ["disk.c", "disk.so", "control"].map(|name| folder.path().join(name));
        std::fs::write(&source, include_str!("slow_disk.c"))?;
        run(Command::new("cc").args(["-shared", "-fPIC", "-O2", "-o"]).arg(&library).arg(source))?;
        let control = File::create_new(&control_path)?;
        control.set_len(READS + 8)?;
        Ok(SlowDisk { control, control_path, library, _folder: folder })
    }

    /// Variables that load the library into a server.
    pub fn environment(&self) -> [(&'static str, &OsStr); 2] {
        [
            ("LD_PRELOAD", self.library.as_os_str()),
            ("NEOKV_TEST_SLOW_DISK", self.control_path.as_os_str()),
        ]
    }

    /// The same as words before a program.
    pub fn launcher(&self) -> Vec<OsString> {
        let assign = |(name, value): (&str, &OsStr)| [name.as_ref(), value].join(OsStr::new("="));
        ["env".into()].into_iter().chain(self.environment().map(assign)).collect()
    }

    /// Delays reads and syncs, also those in progress. [`Duration::MAX`] makes them hang.
    pub fn delay(&self, read: Duration, sync: Duration) -> io::Result<()> {
        [(read, READ_US), (sync, SYNC_US)].into_iter().try_for_each(|(time, at)| {
            let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
            self.control.write_all_at(&micros.to_ne_bytes(), at)
        })
    }

    /// How many reads have begun.
    pub fn reads(&self) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.control.read_exact_at(&mut bytes, READS).map(|()| u64::from_ne_bytes(bytes))
    }
}
