//! What each member has for itself in a [`sandbox`](super::sandbox): a small disk, which can be
//! full, slow or lose power, and a wall clock, which can jump.
//!
//! The disk is a part of the machine's memory. A small library that is loaded before the server
//! answers for the clock and intercepts its syncs. Both are below `/run`, which goes with the
//! sandbox.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use fastrand::Rng;

/// Size of the disk.
const MEGABYTES: u32 = 400;

/// Source of the library.
const LIBRARY: &str = include_str!("machine.c");

/// Offsets in the control file, as the library reads it.
const AHEAD_MS: u64 = 0;
const SYNC_DELAY_MS: u64 = 8;
const SYNCED_LENGTHS: u64 = 16;

/// The disk and the clock of one member.
#[derive(Debug)]
pub struct Machine {
    disk: PathBuf,
    control_path: PathBuf,
    /// Shared with the library: the settings, and the synced length of each inode.
    control: File,
    library: PathBuf,
}

impl Machine {
    /// A new disk, and a clock that shows the right time.
    pub fn new(name: &str) -> io::Result<Machine> {
        let disk = PathBuf::from(format!("/run/disk-{name}"));
        std::fs::create_dir_all(&disk)?;
        let size = format!("size={MEGABYTES}m");
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&disk))?;
        let control_path = PathBuf::from(format!("/run/control-{name}"));
        let control = File::options()
            .create(true)
            .truncate(true)
            .read(true)
            .write(true)
            .open(&control_path)?;
        control.set_len(SYNCED_LENGTHS)?;
        Ok(Machine { disk, control_path, control, library: library()? })
    }

    /// The directory for the member's data.
    pub fn dir(&self) -> PathBuf {
        self.disk.join("data")
    }

    /// Variables that load the library into a server.
    pub fn environment(&self) -> [(&'static str, OsString); 2] {
        [
            ("LD_PRELOAD", self.library.clone().into()),
            ("NEOKV_TEST_MACHINE", self.control_path.clone().into()),
        ]
    }

    /// From now on the wall clock is ahead by so many milliseconds, or behind.
    pub fn set_clock(&self, ahead_ms: i64) -> io::Result<()> {
        self.control.write_all_at(&ahead_ms.to_ne_bytes(), AHEAD_MS)
    }

    /// Makes every sync take this long, also those in progress. [`Duration::MAX`] hangs the disk.
    pub fn delay_syncs(&self, delay: Duration) -> io::Result<()> {
        let ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
        self.control.write_all_at(&ms.to_ne_bytes(), SYNC_DELAY_MS)
    }

    /// Discards what a power loss may discard: of each file all or a random tail of what was
    /// appended after its last sync. Names of files are kept. The server must not be running.
    /// Returns the number of bytes lost.
    pub fn lose_unsynced(&self, random: &mut Rng) -> io::Result<u64> {
        self.truncate_below(&self.dir(), random)
    }

    fn truncate_below(&self, dir: &Path, random: &mut Rng) -> io::Result<u64> {
        let mut lost = 0;
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            let found = path.metadata()?;
            if found.is_dir() {
                lost += self.truncate_below(&path, random)?;
                continue;
            }
            let (at, mut synced) = (SYNCED_LENGTHS + found.ino() * 8, [0; 8]);
            // Beyond the end of the control file nothing is read: the file was never synced.
            let _ = self.control.read_at(&mut synced, at)?;
            let synced = u64::from_ne_bytes(synced).min(found.len());
            let kept = if random.bool() { synced } else { random.u64(synced..=found.len()) };
            File::options().write(true).open(&path)?.set_len(kept)?;
            self.control.write_all_at(&kept.to_ne_bytes(), at)?;
            lost += found.len() - kept;
        }
        Ok(lost)
    }

    /// Takes all that is left of the disk.
    pub fn fill_disk(&self) -> io::Result<()> {
        let mut filler = File::create(self.filler())?;
        loop {
            match filler.write_all(&[1; 64 << 10]) {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Ok(()),
                written => written?,
            }
        }
    }

    /// Gives it back.
    pub fn free_disk(&self) -> io::Result<()> {
        std::fs::remove_file(self.filler())
    }

    fn filler(&self) -> PathBuf {
        self.disk.join("filler")
    }
}

/// The library, compiled once.
fn library() -> io::Result<PathBuf> {
    let (source, library) = (Path::new("/run/machine.c"), PathBuf::from("/run/machine.so"));
    if !library.exists() {
        std::fs::write(source, LIBRARY)?;
        run(Command::new("cc")
            .args(["-shared", "-fPIC", "-O2", "-pthread", "-o"])
            .arg(&library)
            .arg(source)
            .arg("-ldl"))?;
    }
    Ok(library)
}

/// Runs a command that must succeed.
pub(crate) fn run(command: &mut Command) -> io::Result<()> {
    let output = command.output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("{command:?}: {error}"))),
    }
}
