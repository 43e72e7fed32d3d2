//! Password files and configuration files.

use std::path::Path;

use neokv_options::TextError;
use neokv_options::{
    ConfigFile, FileError, MAX_CONFIG_BYTES, SecretError, check_secret, nearest, read_secret,
};
use tempfile::NamedTempFile;

fn file(bytes: impl AsRef<[u8]>) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), bytes).unwrap();
    file
}

fn refusal(path: &Path) -> FileError {
    ConfigFile::read(path).map(|_| ()).unwrap_err()
}

#[test]
fn a_password_file_loses_only_its_bom_and_line_ending() {
    for text in ["a b ", "a b \n", "a b \r\n", "a b \n\n", "\u{feff}a b \r\n"] {
        assert_eq!(read_secret(file(text).path()).unwrap(), "a b ", "{text:?}");
    }
}

#[test]
fn blank_lines_in_a_password_file_are_ignored() {
    for text in ["a b\n  \n", "a b\r\n\t\r\n", "a b\n ", "\na b\n", "\u{feff} \r\na b\r\r"] {
        assert_eq!(read_secret(file(text).path()).unwrap(), "a b", "{text:?}");
    }
}

#[test]
fn an_unusable_password_file_is_refused_without_its_contents() {
    let long = "hunter2".repeat(10_000);
    let cases: [(&[u8], &str); 6] = [
        (b"", "is empty"),
        (b" \n", "is empty"),
        (b"hunter2\nhunter3\n", "more than one line"),
        (b"\xff\xfehunter2", "not UTF-16LE"),
        (b"hunter\xe9", "not UTF-8"),
        (long.as_bytes(), "64 KiB"),
    ];
    for (bytes, why) in cases {
        let error = read_secret(file(bytes).path()).unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(text.contains(why) && !text.contains("hunter"), "{text}");
    }
}

#[test]
fn a_secret_with_a_bom_or_line_ending_is_refused() {
    assert!(check_secret("").is_ok() && check_secret(" a b ").is_ok());
    assert!(matches!(check_secret("a\n"), Err(SecretError::LineEnding)));
    assert!(matches!(check_secret("a\r"), Err(SecretError::LineEnding)));
    assert!(matches!(check_secret("\u{feff}a"), Err(SecretError::ByteOrderMark)));
}

#[test]
fn a_configuration_file_may_have_a_bom_and_crlf() {
    let saved = file("\u{feff}[a]\r\nb = 1\r\nc = [\"x\", \"y\"]\r\n");
    let config = ConfigFile::read(saved.path()).unwrap();
    assert_eq!((config.get("a.b"), config.get("a.c")), (Some("1"), Some("x,y")));
    assert_eq!(config.unknown_key(&["a.b".to_owned()]), Some("a.c"));
}

#[test]
fn a_configuration_file_has_a_size_limit() {
    let saved = file("#".repeat(usize::try_from(MAX_CONFIG_BYTES).unwrap()));
    assert!(ConfigFile::read(saved.path()).is_ok());
    for length in [MAX_CONFIG_BYTES + 1, 50_000_000] {
        saved.as_file().set_len(length).unwrap();
        assert!(matches!(refusal(saved.path()), FileError::Text(TextError::TooLarge(_))));
    }
    assert!(matches!(refusal(Path::new("/dev/zero")), FileError::Text(TextError::TooLarge(_))));
    let long_key = file(format!("[{}]\na = 1\n", "x".repeat(1000)));
    assert!(matches!(refusal(long_key.path()), FileError::LongKey));
}

#[test]
fn a_syntax_error_has_a_position_and_no_quotation() {
    for line in [
        "pass = hunter2",
        "pass = \"hunter2",
        "pass = \"hunter2\\q\"",
        "pass hunter2",
        "pass = 77777777777777777777777",
    ] {
        let error = refusal(file(format!("[a]\n{line}\n")).path());
        let text = format!("{error} {error:?}");
        assert!(text.starts_with("invalid TOML at line 2, column "), "{text}");
        assert!(!text.contains("hunter2") && !text.contains("777"), "{text}");
    }
}

#[test]
fn suggestions_cover_typos_and_wrong_sections() {
    let known = ["network.port".to_owned(), "storage.dir".to_owned()];
    assert_eq!(nearest("network.prot", &known), Some("network.port"));
    assert_eq!(nearest("network.dir", &known), Some("storage.dir"));
    assert_eq!(nearest("something.else", &known), None);
}

#[test]
fn a_file_may_be_utf_16() {
    let units = || "\u{feff}sésame\r\n".encode_utf16();
    for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        let bytes = Vec::from_iter(units().flat_map(to_bytes));
        assert_eq!(read_secret(file(&bytes).path()).unwrap(), "sésame");
    }
}
