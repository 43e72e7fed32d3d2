//! Which user a connection has, as other tasks see it.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::access::acl::{DEFAULT, DEFAULT_ID};

/// That of `default`, until another user logs in.
#[derive(Default)]
pub(crate) struct Login {
    /// The user's id, and the name that AUTH was given.
    user: Mutex<Option<(u64, Box<str>)>>,
    needs_review: AtomicBool,
    has_certificate: AtomicBool,
}

impl Login {
    pub(crate) fn set(&self, user: Option<(u64, &[u8])>) {
        *self.user.lock() = user.map(|(id, name)| (id, String::from_utf8_lossy(name).into()));
    }

    pub(crate) fn user_id(&self) -> u64 {
        self.user.lock().as_ref().map_or(DEFAULT_ID, |(id, _)| *id)
    }

    pub(crate) fn name(&self) -> String {
        self.user.lock().as_ref().map_or(DEFAULT, |(_, name)| name).to_owned()
    }

    /// Notes that the TLS handshake has verified a certificate of the client.
    pub(crate) fn note_certificate(&self) {
        self.has_certificate.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_certificate(&self) -> bool {
        self.has_certificate.load(Ordering::Relaxed)
    }

    /// Asks the connection to check its rights even if it waits. The caller must wake it.
    pub(crate) fn request_review(&self) {
        self.needs_review.store(true, Ordering::Release);
    }

    #[inline]
    pub(crate) fn needs_review(&self) -> bool {
        self.needs_review.load(Ordering::Acquire)
    }

    /// Whether a review was requested since the last call.
    #[inline]
    pub(crate) fn take_review(&self) -> bool {
        self.needs_review() && self.needs_review.swap(false, Ordering::AcqRel)
    }
}
