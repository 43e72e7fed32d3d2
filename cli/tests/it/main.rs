//! One test binary: linking RocksDB is slow.

#[cfg(test)]
mod browser;
#[cfg(test)]
mod changes;
#[cfg(test)]
mod clustered;
#[cfg(test)]
mod culprits;
#[cfg(test)]
mod examples;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod inputs;
#[cfg(test)]
mod inverse;
#[cfg(test)]
mod json_fields;
#[cfg(test)]
#[path = "../../../tests/tests/it/length.rs"]
mod length;
#[cfg(test)]
mod lessons;
#[cfg(test)]
mod live;
#[cfg(test)]
mod online;
#[cfg(test)]
mod packed;
#[cfg(test)]
mod playground;
mod process;
#[cfg(test)]
#[path = "../../../dev/release/tests/it/promised.rs"]
mod promised;
#[cfg(test)]
mod real;
#[cfg(test)]
mod scans;
#[cfg(test)]
#[path = "../../../meta/tests/it/simulated.rs"]
mod simulated;
#[cfg(test)]
mod sources;
#[cfg(test)]
#[path = "../../inspect/tests/it/stores.rs"]
mod stores;
#[cfg(test)]
mod text;
#[cfg(test)]
mod ways_out;
#[cfg(test)]
mod web;
