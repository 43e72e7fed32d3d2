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

/// A thread that follows a file until that is written, moved or deleted. Dropping it waits until
/// all changes so far are reported.
pub(crate) struct FileWatch {
    inotify: Arc<OwnedFd>,
    descriptor: i32,
    thread: Option<JoinHandle<()>>,
}

impl FileWatch {
    /// Gives `report` the attributes of the file: now, and whenever only they have changed.
    pub(crate) fn start(
        path: PathBuf,
        report: impl Fn(&Metadata) + Send + 'static,
    ) -> io::Result<FileWatch> {
        let inotify = Arc::new(inotify::init(CreateFlags::CLOEXEC)?);
        let events = WatchFlags::ATTRIB
            | WatchFlags::MODIFY
            | WatchFlags::MOVE_SELF
            | WatchFlags::DELETE_SELF;
        let descriptor = inotify::add_watch(&*inotify, &path, events)?;
        let first = path.metadata()?;
        let queue = Arc::clone(&inotify);
        let thread = std::thread::Builder::new().name("file-watch".into()).spawn(move || {
            if let Err(error) = follow(&queue, &path, first, report) {
                tracing::warn!(%error, path = %path.display(), "failed to watch a file");
            }
        })?;
        Ok(FileWatch { inotify, descriptor, thread: Some(thread) })
    }
}

fn follow(
    inotify: &OwnedFd,
    path: &Path,
    first: Metadata,
    report: impl Fn(&Metadata),
) -> io::Result<()> {
    let inode = first.ino();
    let mut unreported = Some(first);
    let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
    let mut events = inotify::Reader::new(inotify, &mut buffer);
    loop {
        // While an event is queued, the attributes may be those that a write has left.
        let is_quiet = events.is_buffer_empty() && ioctl_fionread(inotify)? == 0;
        if let Some(attributes) = unreported.take_if(|_| is_quiet) {
            report(&attributes);
        }
        match events.next().map(|event| event.events()) {
            Ok(event) if event == ReadFlags::ATTRIB => {
                // The same event comes when another file is renamed over this one.
                unreported = path.metadata().ok().filter(|it| it.ino() == inode);
            }
            Ok(event) if event == ReadFlags::IGNORED => {
                unreported.iter().for_each(report);
                return Ok(());
            }
            Ok(_) => return Ok(()),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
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
