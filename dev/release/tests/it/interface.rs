//! Every released command, flag, variable, configuration key, metric and protobuf field still
//! exists. The JSON fields have their test in `neoctl`, beside the examples that print them.

use std::collections::BTreeSet;
use std::path::Path;

use clap::{Arg, Command};
use neokv_redis::config::{PARAMETERS, Program};
use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind};

use crate::promised;

/// The folders with protobuf files of stored records and of gRPC services.
const PROTO_DIRS: [&str; 3] = ["encoding/proto", "meta/proto", "raftstore/proto"];

#[test]
fn released_names_still_exist() {
    let mut names = BTreeSet::new();
    for program in neokv_release::programs() {
        names.extend(command_line(&program, program.get_name()));
    }
    names.extend(configuration());
    names.extend(redis_commands());
    names.extend(metrics());
    names.extend(protobuf());
    names.extend(neoctl::Code::ALL.iter().map(|code| format!("error {}", code.name)));
    promised::check("interface.txt", names, BTreeSet::contains);
}

/// A command with its options and subcommands. An alias keeps a name as well as the name itself.
fn command_line(command: &Command, path: &str) -> Vec<String> {
    let mut names = vec![format!("command {path}")];
    names.extend(command.get_arguments().flat_map(|arg| option(arg, path)));
    for below in command.get_subcommands() {
        for word in below.get_all_aliases().chain([below.get_name()]) {
            names.extend(command_line(below, &format!("{path} {word}")));
        }
    }
    names
}

fn option(arg: &Arg, path: &str) -> Vec<String> {
    let long = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
    let short = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
    let flags = long.map(|name| format!("--{name}")).chain(short.map(|name| format!("-{name}")));
    let values = if arg.get_action().takes_values() { arg.get_possible_values() } else { vec![] };
    let values: Vec<&str> = values.iter().flat_map(|value| value.get_name_and_aliases()).collect();

    let mut names = Vec::new();
    for flag in flags {
        names.extend(values.iter().map(|value| format!("flag {path} {flag} {value}")));
        names.push(format!("flag {path} {flag}"));
    }
    if arg.is_positional() {
        names.extend(values.iter().map(|value| format!("argument {path} {value}")));
    }
    names.extend(arg.get_env().map(|name| format!("variable {path} {}", name.display())));
    names
}

/// The servers read variables and files themselves, not through clap.
fn configuration() -> Vec<String> {
    let mut names = Vec::new();
    for program in [Program::Neokv, Program::Neostore] {
        for option in program.options() {
            names.push(format!("variable {} {}", program.name(), option.env()));
            names.push(format!("key {} {}", program.name(), option.toml()));
            names.push(format!("config-get {}", option.config_get));
            if let neokv_redis::config::OptionKind::Word(choices) = option.kind {
                let flag = format!("flag {} --{}", program.name(), option.name);
                names.extend(choices.iter().map(|(word, _)| format!("{flag} {word}")));
            }
        }
    }
    let neometa = neokv_meta::config::command();
    let keys = neometa.get_arguments().filter_map(neokv_meta::config::file_key);
    names.extend(keys.map(|key| format!("key neometa {key}")));
    let former = neokv_meta::config::FORMER_VARIABLES.iter();
    names.extend(former.map(|(name, _)| format!("variable neometa {name}")));
    let parameters = PARAMETERS.iter().flat_map(|it| it.alias.into_iter().chain([it.name]));
    names.extend(parameters.map(|name| format!("config-get {name}")));
    names.push(format!("variable neoctl {}", neoctl::redis::PASSWORD));
    names
}

fn redis_commands() -> impl Iterator<Item = String> {
    let commands = neokv_redis::command::table::all();
    let all = commands.flat_map(|command| command.subcommands.iter().chain([command]));
    all.map(|command| format!("redis {}", command.name))
}

fn metrics() -> impl Iterator<Item = String> {
    let tables = neokv_redis::node::metrics::scrape::tables()
        .into_iter()
        .chain(neokv_redis::node::metrics::tables());
    tables.flat_map(|(_, table)| table).flat_map(|it| {
        let label = it.label.map(|label| format!("metric {}{{{label}}}", it.name));
        label.into_iter().chain([format!("metric {} {}", it.name, it.kind)])
    })
}

fn protobuf() -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut names = Vec::new();
    for dir in PROTO_DIRS.map(|dir| root.join(dir)) {
        let files = dir.read_dir().unwrap().map(|file| file.unwrap().file_name());
        let compiled = protox::compile(files, [&dir]).unwrap();
        let pool = DescriptorPool::from_file_descriptor_set(compiled).unwrap();
        for message in pool.all_messages() {
            names.push(format!("protobuf {}", message.full_name()));
            names.extend(message.fields().map(|it| field(&it)));
        }
        for values in pool.all_enums() {
            let line = |name: &str, number| format!("protobuf {name} = {number}");
            names.extend(values.values().map(|value| line(value.full_name(), value.number())));
        }
        for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
            let stream = |is_stream| if is_stream { "stream " } else { "" };
            names.push(format!(
                "rpc {}({}{}) {}{}",
                method.full_name(),
                stream(method.is_client_streaming()),
                method.input().full_name(),
                stream(method.is_server_streaming()),
                method.output().full_name()
            ));
        }
    }
    names
}

fn field(field: &FieldDescriptor) -> String {
    let kind = match field.kind() {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(values) => values.full_name().to_owned(),
        scalar => format!("{scalar:?}"),
    };
    let repeated = if field.is_list() { "repeated " } else { "" };
    format!("protobuf {} = {} {repeated}{kind}", field.full_name(), field.number())
}
