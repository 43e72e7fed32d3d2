//! `neokv-manuals SHARE_DIR`: writes the man pages and shell completions of all programs.

use std::path::PathBuf;
use std::process::ExitCode;

fn main() -> ExitCode {
    let Some(share) = std::env::args_os().nth(1).map(PathBuf::from) else {
        eprintln!("usage: neokv-manuals SHARE_DIR");
        return ExitCode::from(2);
    };
    match neokv_release::write_manuals(&share) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("failed to write manuals to {}: {error}", share.display());
            ExitCode::FAILURE
        }
    }
}
