//! The program of this crate runs. Cargo builds programs for `cargo test` only beside an
//! integration test, and `tests/tests/it/standalone`, which has their other tests, needs them.

use std::process::Command;

#[test]
fn help_and_version_go_to_stdout() {
    let stdout = |flag: &str| {
        let output = Command::new(env!("CARGO_BIN_EXE_neokv")).arg(flag).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let help = stdout("--help");
    assert!(help.contains("Examples:") && help.contains("NEOKV_PORT"), "{help}");
    assert_eq!(stdout("--version"), format!("neokv {}\n", neokv_encoding::level::version()));
}
