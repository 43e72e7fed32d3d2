//! The crate from outside: stores on real engines, with a toy state machine.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    reason = "a test that is wrong about its own fixtures should fail there"
)]

mod consistency;
mod crash;
mod defects;
mod full_disk;
mod gate;
mod grpc;
mod hibernation;
mod installs;
mod known_bugs;
#[cfg(test)]
#[path = "../../../tests/tests/it/length.rs"]
mod length;
mod lost_directories;
mod many;
mod node;
mod overlap;
mod pace;
mod preloads;
mod replays;
mod single;
#[path = "../../../engine/tests/it/small_disk.rs"]
mod small_disk;
mod stepped;
mod threads;
mod toy;
