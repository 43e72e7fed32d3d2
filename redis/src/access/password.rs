//! The password that clients give with AUTH and HELLO.

use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq};

use super::acl::PasswordHash;

/// A password, compared in a time that tells nothing about it: neither where two differ nor how
/// long it is.
pub struct Password(Vec<Box<[u8]>>);

impl Password {
    /// `None` for the empty password, which asks for none.
    #[must_use]
    pub fn new(text: &str) -> Option<Password> {
        (!text.is_empty()).then(|| Password(vec![text.as_bytes().into()]))
    }

    /// The password on the line of a file. Whitespace around it is usually an accident, but clients
    /// may have been set up to send it, so the password matches both with and without it.
    pub(crate) fn from_line(line: &str) -> Option<Password> {
        let mut password = Password::new(line)?;
        password.0.extend(Password::new(line.trim()).into_iter().flat_map(|trimmed| trimmed.0));
        Some(password)
    }

    /// The hash of each spelling, as an ACL user would have it.
    pub(crate) fn hashes(&self) -> Vec<PasswordHash> {
        self.0.iter().map(|spelling| Sha256::digest(spelling).into()).collect()
    }

    /// Whether `attempt` is the password.
    #[must_use]
    pub fn matches(&self, attempt: &[u8]) -> bool {
        let matches = self.0.iter().fold(Choice::from(0), |matches, spelling| {
            // Slices of different lengths are told apart at once, so the attempt is brought to the
            // password's length first.
            let fitted: Vec<u8> =
                attempt.iter().copied().chain(std::iter::repeat(0)).take(spelling.len()).collect();
            matches | (spelling.ct_eq(&fitted) & spelling.len().ct_eq(&attempt.len()))
        });
        matches.into()
    }
}

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_matches_itself_only() {
        let password = Password::new("secret").unwrap();
        assert!(password.matches(b"secret"));
        for wrong in [&b""[..], b"s", b"secre", b"secrets", b"secretsecret", b"Secret", b"terces"] {
            assert!(!password.matches(wrong), "{}", wrong.escape_ascii());
        }
        assert!(Password::new("").is_none());
        assert!(!format!("{password:?}").contains("secret"));
    }
}
