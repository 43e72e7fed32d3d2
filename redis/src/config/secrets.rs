//! Options that hold a secret, and the options that name a file with it.
//!
//! `requirepass` and `requirepass-file` set the same value, so the usual precedence decides between
//! them, and both in one layer are an error. An empty secret never overrides a file: that would
//! turn authentication off unnoticed.

use neokv_options::{check_secret, has_outer_whitespace, read_secret};

use super::error::ConfigError;
use super::load::Setting;
use super::options::Config;
use super::source::Source;
use super::value::OptionValue;

/// The client password is compared byte for byte.
const PASSWORD: &str = "requirepass";

/// Checks the secrets in `list`, and reads those that are given as files.
pub(super) fn resolve(list: &mut [Setting]) -> Result<(), ConfigError> {
    for (secret, file) in
        [(PASSWORD, "requirepass-file"), ("cluster-secret", "cluster-secret-file")]
    {
        // The table declares each file after its secret.
        let mut settings = list.iter_mut();
        let secret = settings.find(|it| it.option.name == secret).ok_or(ConfigError::Table)?;
        let file = settings.find(|it| it.option.name == file).ok_or(ConfigError::Table)?;
        resolve_pair(secret, file)?;
    }
    Ok(())
}

/// The warning for a password with characters that its owner cannot see, if it has any.
pub(super) fn password_warning(config: &Config) -> Option<String> {
    if let Err(why) = check_secret(&config.requirepass) {
        return Some(format!("requirepass: {why}, unless clients also send that character"));
    }
    has_outer_whitespace(&config.requirepass).then(|| match &config.requirepass_file {
        Some(path) => format!(
            "requirepass-file: the password in {} starts or ends with whitespace; accepting it \
             both with and without that whitespace",
            path.display()
        ),
        None => "requirepass: the password starts or ends with whitespace; remove it, unless \
                 clients also send it"
            .to_owned(),
    })
}

fn resolve_pair(secret: &mut Setting, file: &mut Setting) -> Result<(), ConfigError> {
    let (OptionValue::Secret(text), OptionValue::File(path)) =
        (secret.value.clone(), file.value.clone())
    else {
        return Err(ConfigError::Table);
    };
    // Whitespace around the cluster secret is not part of it.
    let text = if secret.option.name == PASSWORD { text.as_str() } else { text.trim() };
    match path {
        Some(path) if text.is_empty() || rank(&file.source) > rank(&secret.source) => {
            let text = read_secret(&path)
                .map_err(|error| invalid(file, format!("{}: {error}", path.display())))?;
            secret.value = OptionValue::Secret(text);
            secret.source = file.source.clone();
            Ok(())
        }
        Some(_) if rank(&file.source) == rank(&secret.source) => Err(invalid(
            file,
            format!("{} is also set; remove one of the two options", secret.option.name),
        )),
        _ => {
            // An overridden file is not in effect, so `--print-config` must not list it.
            file.value = OptionValue::File(None);
            file.source = Source::Default;
            // Clients may have the same bytes in their password, so `notes` only warns of those.
            if secret.option.name == PASSWORD {
                return Ok(());
            }
            check_secret(text).map_err(|error| invalid(secret, error.to_string()))
        }
    }
}

/// The precedence of a source: the higher one wins.
fn rank(source: &Source) -> u8 {
    match source {
        Source::Default => 0,
        Source::File { .. } => 1,
        Source::Environment(_) => 2,
        Source::Flag(_) => 3,
    }
}

fn invalid(setting: &Setting, why: String) -> ConfigError {
    ConfigError::Secret { option: setting.option.name, source_place: setting.source.clone(), why }
}
