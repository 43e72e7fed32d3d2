//! Telling a change of a file's attributes from a change of the file, with inotify.
//!
//! Afterwards nobody can: `chmod` and a `cp -p` of the same bytes both leave only a new ctime.

use std::fs::Metadata;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::{Errno, ioctl_fionread};

/// Room for several events. Those about a single file carry no name.
const BUFFER_BYTES: usize = 1024;

/// Reading the file, or setting only its atime, is an ACCESS. Renaming any of its links is a MOVE.
const EVENTS: WatchFlags = WatchFlags::ATTRIB
    .union(WatchFlags::ACCESS)
    .union(WatchFlags::MOVE_SELF)
    .union(WatchFlags::MODIFY)
    .union(WatchFlags::DELETE_SELF);

/// A thread that follows a file until that is written, moved or deleted. Dropping it waits until
/// all changes so far are reported.
pub(crate) struct FileWatch {
    inotify: Arc<OwnedFd>,
    descriptor: i32,
    thread: Option<JoinHandle<()>>,
}

impl FileWatch {
    /// Gives `report` the attributes of the file: now, at the end, and whenever they or those of
    /// the file `other` may have changed.
    pub(crate) fn start(
        path: PathBuf,
        other: &Path,
        report: impl Fn(&Metadata) + Send + 'static,
    ) -> io::Result<FileWatch> {
        let inotify = Arc::new(inotify::init(CreateFlags::CLOEXEC)?);
        let descriptor = inotify::add_watch(&*inotify, &path, EVENTS)?;
        inotify::add_watch(&*inotify, other, WatchFlags::ATTRIB | WatchFlags::MASK_ADD)?;
        let first = path.metadata()?;
        let queue = Arc::clone(&inotify);
        let thread = std::thread::Builder::new().name("file-watch".into()).spawn(move || {
            if let Err(error) = follow(&queue, descriptor, &path, first, report) {
                tracing::warn!(%error, path = %path.display(), "failed to watch a file");
            }
        })?;
        Ok(FileWatch { inotify, descriptor, thread: Some(thread) })
    }
}

fn follow(
    inotify: &OwnedFd,
    descriptor: i32,
    path: &Path,
    mut attributes: Metadata,
    report: impl Fn(&Metadata),
) -> io::Result<()> {
    let inode = attributes.ino();
    let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
    let mut events = inotify::Reader::new(inotify, &mut buffer);
    loop {
        // While an event is queued, the attributes may be those that a write has left.
        if events.is_buffer_empty() && ioctl_fionread(inotify)? == 0 {
            report(&attributes);
        }
        let event = match events.next() {
            Err(Errno::INTR) => continue,
            event => event?,
        };
        let ends = ReadFlags::MODIFY | ReadFlags::DELETE_SELF | ReadFlags::QUEUE_OVERFLOW;
        if event.events().intersects(ends) {
            return Ok(());
        }
        attributes = match path.metadata() {
            Ok(found) if found.ino() == inode => found,
            // It was moved away, or another file was renamed over it.
            _ => return Ok(()),
        };
        if event.wd() == descriptor && event.events().contains(ReadFlags::IGNORED) {
            report(&attributes);
            return Ok(());
        }
    }
}

impl Drop for FileWatch {
    fn drop(&mut self) {
        // This queues the event IGNORED, unless the deletion of the file has done so.
        let _already_removed = inotify::remove_watch(&*self.inotify, self.descriptor);
        if let Some(thread) = self.thread.take() {
            let _a_panic_is_logged = thread.join();
        }
    }
}
