//! Whole-system tests: real processes, real sockets, real clients.

#[cfg(test)]
mod access;
#[cfg(test)]
mod alerts;
#[cfg(test)]
mod applications;
#[cfg(test)]
mod audit;
#[cfg(test)]
mod backup;
#[cfg(test)]
mod benchmark;
#[cfg(test)]
mod bloom;
#[cfg(test)]
mod caching;
#[cfg(test)]
mod catalog;
#[cfg(test)]
mod catch_up;
#[cfg(test)]
mod certificates;
#[cfg(test)]
mod chaos;
#[cfg(test)]
mod clients;
#[cfg(test)]
mod clocks;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod cluster_clients;
#[cfg(test)]
mod connections;
#[cfg(test)]
mod crash;
#[cfg(test)]
mod defaults;
#[cfg(test)]
mod disk;
#[cfg(test)]
mod elastic;
#[cfg(test)]
mod events;
#[cfg(test)]
mod feed_replay;
#[cfg(test)]
mod first_build;
#[cfg(test)]
mod full_disks;
#[cfg(test)]
mod functions;
#[cfg(test)]
mod health;
mod hostile;
#[cfg(test)]
mod info;
#[cfg(test)]
mod introspection;
#[cfg(test)]
mod json;
#[cfg(test)]
mod layering;
#[cfg(test)]
mod length;
#[cfg(test)]
mod manual;
#[cfg(test)]
mod maxmemory;
#[cfg(test)]
mod meta_outages;
#[cfg(test)]
mod meta_servers;
#[cfg(test)]
mod migration;
#[cfg(test)]
mod modules;
#[cfg(test)]
mod offline;
#[cfg(test)]
mod oracle;
#[cfg(test)]
mod owners;
#[cfg(test)]
mod permissions;
#[cfg(test)]
mod planted;
#[cfg(test)]
mod ports;
#[cfg(test)]
mod prefetch;
#[cfg(test)]
mod prometheus;
#[cfg(test)]
mod promises;
#[cfg(test)]
mod proxies;
#[cfg(test)]
mod ranks;
#[cfg(test)]
mod read_pool;
#[cfg(test)]
mod readme;
#[cfg(test)]
mod real_timers;
#[cfg(test)]
mod redis_8;
#[cfg(test)]
mod refusals;
#[cfg(test)]
mod replicas;
#[cfg(test)]
mod scenario;
#[cfg(test)]
mod search;
#[cfg(test)]
mod search_documents;
#[cfg(test)]
mod search_life;
#[cfg(test)]
mod search_limits;
#[cfg(test)]
mod search_load;
#[cfg(test)]
mod secret_rotation;
#[cfg(test)]
mod sentinel;
#[cfg(test)]
mod service;
#[cfg(test)]
mod settings;
#[cfg(test)]
mod slow_disks;
#[cfg(test)]
#[path = "../../../engine/tests/it/small_disk.rs"]
mod small_disk;
#[cfg(test)]
mod stale;
#[cfg(test)]
mod standalone;
#[cfg(test)]
mod support;
#[cfg(test)]
mod tenants;
#[cfg(test)]
mod tidy;
#[cfg(test)]
mod timestamps;
