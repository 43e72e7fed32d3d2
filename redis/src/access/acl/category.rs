//! The categories that rules such as `+@read` name.

use neokv_commands::command::declare::{Command, CommandGroup, Flag};

/// Every category but `@all`, in the order of ACL CAT.
pub(crate) const CATEGORIES: [&str; 24] = [
    "@keyspace",
    "@read",
    "@write",
    "@set",
    "@sortedset",
    "@list",
    "@hash",
    "@string",
    "@bitmap",
    "@hyperloglog",
    "@geo",
    "@stream",
    "@pubsub",
    "@admin",
    "@fast",
    "@slow",
    "@blocking",
    "@dangerous",
    "@connection",
    "@transaction",
    "@scripting",
    "@json",
    "@search",
    "@bloom",
];

/// The ACL categories, each with its `@`: those that follow from flags and group, and the others.
pub(crate) fn categories(command: &Command) -> impl Iterator<Item = &'static str> + use<> {
    let admin = command.has(Flag::Admin);
    // Containers of the connection's commands are in no category of their own.
    let group = if command.subcommands.is_empty() { command.group.category() } else { None };
    // WAIT, SORT and those of modules are in the group for keys, and name a category instead.
    let is_replaced = |category: &&str| {
        matches!(*category, "@connection" | "@list" | "@json" | "@search" | "@bloom")
    };
    let group = group.filter(|_| !command.categories.iter().any(is_replaced));
    [
        command.has(Flag::Write).then_some("@write"),
        (command.has(Flag::ReadOnly) && command.group != CommandGroup::Scripting)
            .then_some("@read"),
        group,
        command.has(Flag::PubSub).then_some("@pubsub"),
        command.has(Flag::Blocking).then_some("@blocking"),
        admin.then_some("@admin"),
        Some(if command.has(Flag::Fast) { "@fast" } else { "@slow" }),
        admin.then_some("@dangerous"),
    ]
    .into_iter()
    .flatten()
    .chain(command.categories.iter().copied())
}
