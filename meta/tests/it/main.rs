//! Tests of the rules: tables of clusters and answers, and simulated clusters that fail. And of the
//! records: servers that fail, in one process and as processes.

#[cfg(test)]
mod agenda;
#[cfg(test)]
mod configuration;
#[cfg(test)]
mod growth;
#[cfg(test)]
#[path = "../../../tests/tests/it/length.rs"]
mod length;
#[cfg(test)]
mod machine;
#[cfg(test)]
mod operators;
#[cfg(test)]
mod process;
#[cfg(test)]
mod registry;
#[cfg(test)]
mod reshaping;
#[cfg(test)]
mod scale;
#[cfg(test)]
mod servers;
#[cfg(test)]
mod service;
#[cfg(test)]
mod settle;
#[cfg(test)]
mod simulated;
#[cfg(test)]
mod support;
#[cfg(test)]
mod tables;
