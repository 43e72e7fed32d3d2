//! Compiles the files of `proto` twice: with prost into the types that the servers use, and into a
//! table of the same messages (numbers, names, types, comments) that `explain` walks. None of it
//! needs a `protoc`.

use std::{env, error::Error, fmt::Write as _, fs, path::PathBuf};

use protox::prost_reflect::{DescriptorPool, Kind, prost_types::FileDescriptorSet};

const FILES: [&str; 3] = ["neokv.proto", "meta.proto", "backup.proto"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=build.rs");
    let mut files = protox::compile(FILES, ["proto"])?;
    let table = table(&files)?;
    // Its module already says that it is of a backup.
    let messages = files.file.iter_mut().flat_map(|file| &mut file.message_type);
    for message in messages.filter(|message| message.name() == "BackupManifest") {
        message.name = Some("Manifest".into());
    }
    let mut config = prost_build::Config::new();
    config
        .bytes(["."])
        .message_attribute(".neokv.backup.Manifest", "#[non_exhaustive]")
        .extern_path(".neokv.catalog.Catalog", "crate::catalog::Catalog")
        .compile_fds(files)?;
    fs::write(PathBuf::from(env::var("OUT_DIR")?).join("messages.rs"), table)?;
    // These messages are never stored, so `explain` does not know them.
    prost_build::Config::new()
        .bytes(["."])
        .extern_path(".neokv.tools.Empty", "()")
        .compile_fds(protox::compile(["tools.proto"], ["proto"])?)?;
    Ok(())
}

/// The messages as Rust source: `&[Message { name, why, fields: &[Member { number, name, kind,
/// list, why }] }]`.
fn table(files: &FileDescriptorSet) -> Result<String, Box<dyn Error>> {
    let pool = DescriptorPool::from_file_descriptor_set(files.clone())?;
    let mut out = String::from("&[\n");
    for message in pool.all_messages() {
        if pool.all_messages().filter(|other| other.name() == message.name()).count() > 1 {
            return Err(format!("{}: explain needs a name of its own", message.full_name()).into());
        }
        let file = message.parent_file();
        let comment = |path: &[i32]| {
            let info = file.file_descriptor_proto().source_code_info.as_ref();
            let location =
                info.and_then(|info| info.location.iter().find(|location| location.path == path));
            let text = location
                .map(|location| location.leading_comments().split_whitespace().collect::<Vec<_>>());
            text.unwrap_or_default().join(" ")
        };
        let why = if message.is_map_entry() {
            "One entry of a map.".into()
        } else {
            comment(message.path())
        };
        writeln!(out, "    Message {{ name: {:?}, why: {why:?}, fields: &[", message.name())?;
        for field in message.fields() {
            let why = match (comment(field.path()), field.kind()) {
                _ if message.is_map_entry() => format!("The {} of the entry.", field.name()),
                (own, Kind::Message(inner)) if own.is_empty() => comment(inner.path()),
                (own, _) => own,
            };
            let kind = match field.kind() {
                Kind::Message(inner) => format!("FieldKind::Message({:?})", inner.name()),
                Kind::Bool => "FieldKind::Bool".to_string(),
                Kind::Bytes | Kind::String => "FieldKind::Bytes".to_string(),
                Kind::Uint32 => "FieldKind::Uint32".to_string(),
                Kind::Uint64 => "FieldKind::Uint64".to_string(),
                Kind::Fixed64 => "FieldKind::Fixed64".to_string(),
                other => {
                    return Err(format!(
                        "{}: explain does not know {other:?} yet",
                        field.full_name()
                    )
                    .into());
                }
            };
            let (number, name, list) = (field.number(), field.name(), field.is_list());
            writeln!(
                out,
                "        Member {{ number: {number}, name: {name:?}, kind: {kind}, \
                 list: {list}, why: {why:?} }},"
            )?;
        }
        out.push_str("    ] },\n");
    }
    out.push_str("]\n");
    Ok(out)
}
