//! Strings and hashes that 50 clients load in the order of their names, and then use at random.
//!
//! In a command, `$s` is a string's key, `$h` a hash's, and a number after `$` a value's length.

use std::io;
use std::process::Command;

use super::clients::Crowd;
use super::redis_benchmark::{Commands, Load, generator_over};
use super::scaled;
use crate::process::Server;

pub(super) const CLIENTS: u32 = 50;

/// The options of the servers for [`LARGER_THAN_MEMORY`].
pub(super) const NEOKV: &str = "--memory 256mb";
pub(super) const KVROCKS: &str =
    "--workers 50 --rocksdb.write_options.sync yes --rocksdb.block_cache_size 128";

pub(super) const MGET: &str = "MGET $s $s $s $s $s $s $s $s $s $s";

/// 900 MB. Such a hash would take 1,060 bytes packed, so NeoKV stores it in subkey rows.
pub(super) const LARGER_THAN_MEMORY: Dataset = Dataset {
    strings: 1_200_000,
    hashes: 300_000,
    fills: &[
        "SET $s $500",
        "HSET $h f0 $100 f1 $100 f2 $100 f3 $100 f4 $100 f5 $100 f6 $100 f7 $100 f8 $100 f9 $100",
    ],
};

pub(super) struct Dataset {
    pub(super) strings: u32,
    pub(super) hashes: u32,
    /// The commands that write it. Each is sent once for every key of its type.
    pub(super) fills: &'static [&'static str],
}

impl Dataset {
    /// How many keys a command chooses from.
    pub(super) fn keys(&self, command: &str, scale: f64) -> u32 {
        scaled(if command.contains("$h") { self.hashes } else { self.strings }, scale).max(1)
    }

    /// Writes the data, and returns the number of keys.
    pub(super) fn fill(&self, server: &Server, scale: f64) -> io::Result<u32> {
        for fill in self.fills {
            let crowd = Crowd {
                clients: CLIENTS,
                pipeline: 32,
                requests: self.keys(fill, scale),
                seed: 1,
                command: &|number, random, connection| {
                    let key = format!("{number:012}");
                    connection.queue(&words(fill, &key, |value| random.fill(value)));
                },
                is_right: |reply| !reply.is_error(),
            };
            crowd.run(server)?;
        }
        Ok(self.fills.iter().map(|fill| self.keys(fill, scale)).sum())
    }
}

/// `redis-benchmark`, sending a command for random ones of so many keys.
pub(super) fn generator(
    server: &Server,
    command: &str,
    pipeline: u32,
    requests: u32,
    keys: u32,
) -> Command {
    let load = Load { commands: Commands::Words(&[]), clients: CLIENTS, pipeline, requests };
    let mut generator = generator_over(server, &load, requests, keys);
    let letters = |value: &mut [u8]| value.fill_with(|| fastrand::u8(b'a'..=b'z'));
    let words = words(command, "__rand_int__", letters);
    generator.args(words.iter().map(|word| String::from_utf8_lossy(word).into_owned()));
    generator
}

/// The words of a command, for the key with this number.
fn words(command: &str, key: &str, mut fill: impl FnMut(&mut [u8])) -> Vec<Vec<u8>> {
    let word = |word: &str| match word.strip_prefix('$') {
        Some(length) if let Ok(length) = length.parse() => {
            let mut value = vec![0; length];
            fill(&mut value);
            value
        }
        Some(kind) => format!("{kind}:{key}").into(),
        None => word.into(),
    };
    command.split(' ').map(word).collect()
}
