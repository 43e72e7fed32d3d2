//! Deprecated names of earlier releases. `docs/rust-api.md` lists their replacements.

former_names! {
    Group = crate::config::OptionGroup;
    Opt = crate::config::ConfigOption;
    Kind = crate::config::OptionKind;
    Value = crate::config::OptionValue;
}
