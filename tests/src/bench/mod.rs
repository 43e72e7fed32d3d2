//! The benchmarks. Each compares NeoKV with a peer or with itself, on one machine and in one run.
//!
//! Absolute figures of a shared two-core machine vary from run to run; ratios vary less. So the
//! systems take turns for several rounds, and the medians are divided. Every peer syncs each write
//! before it replies, as NeoKV does.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`program`], [`arguments`] | the command line, and the table of all benchmarks |
//! | `generator`, `clients` | the load generator, and its clients for one server |
//! | `redis_benchmark`, `node` | load from stock clients |
//! | [`procfs`] | what serving it costs the server's process |
//! | `columns`, `figures` | tables, and single figures with a target |
//! | `against` | another build beside this one |
//! | `peers` | common commands, beside Redis, Valkey and Kvrocks |
//! | [`sweep`] | every command, beside Valkey and Kvrocks; `neoctl` on a million keys |
//! | `shared` | one connection for many tasks |
//! | `applications` | transactions, scripts, a queue, a stream and messages |
//! | `backup` | backup, restore, export and import |
//! | `proportion` | inserts into ten million keys, and samples of large sets |
//! | `queues` | queues that run for minutes, are drained, or have many blocked consumers |
//! | `ranks` | ranks, counts and offsets in large sorted sets |
//! | `tenants` | one namespace beside another that does its worst |
//! | `loading` | loading more data than fits in memory, beside Kvrocks |
//! | `disk`, `page_cache` | such a data set on a disk that takes time, beside Kvrocks |
//! | `large`, `dataset` | the same in the page cache, and a million keys in memory |
//! | `collections` | small collections, a script and BullMQ, beside Valkey and Kvrocks |
//! | `keys` | writes over many keys, with CPU time, memory and disk, beside the same |
//! | `json` | a path of JSON documents, beside Kvrocks |
//! | `bloom` | Bloom filters, beside Kvrocks |
//! | [`cache`] | the hit rates of eviction beside Redis, and a large cache beside a queue |
//! | `journal` | the change journal, its feed, and the tools that follow it |
//! | [`cluster`] | a cluster beside etcd |
//! | [`cost`] | instructions and other counts that repeat |
//! | [`sustained`] | minutes of writes beside paced clients, with plots |

mod against;
mod applications;
pub mod arguments;
mod backup;
mod bloom;
pub mod cache;
mod clients;
pub mod cluster;
mod collections;
mod columns;
pub mod cost;
mod dataset;
mod disk;
pub mod figures;
mod generator;
mod journal;
mod json;
mod keys;
mod large;
mod loading;
mod node;
mod page_cache;
mod peers;
pub mod procfs;
pub mod program;
mod proportion;
mod queues;
mod ranks;
mod redis_benchmark;
mod shared;
pub mod sustained;
pub mod sweep;
mod tenants;

/// How often and how large the measurements are.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Rounds of which the median is taken.
    pub rounds: usize,
    /// One for the sizes that the targets are for.
    pub scale: f64,
}

/// A count for runs of another size than the usual one.
#[expect(clippy::cast_possible_truncation, reason = "`as` keeps a count within its type")]
pub fn scaled(count: u32, scale: f64) -> u32 {
    (f64::from(count) * scale) as u32
}

/// The middle of some measurements; of an even number the lower of the two middles. Zero of none.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::median;

    #[test]
    fn outliers_do_not_change_the_median() {
        assert_eq!(median(vec![5.0, 1.0, 1000.0]), 5.0);
        assert_eq!(median(vec![2.0, 1.0]), 1.0);
        assert_eq!(median(vec![]), 0.0);
    }
}
