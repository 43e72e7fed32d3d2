//! One client of a system, whichever protocol it speaks.

use std::io;

use bytes::Bytes;

use super::load::VALUE;
use super::{etcd, resp};

/// Clients rarely choose the same key, so a transaction that fails this often never succeeds.
const MAX_ATTEMPTS: u32 = 100;

/// A client that waits for each answer.
pub enum Client {
    /// Of NeoKV.
    Resp(resp::Client),
    /// Of etcd.
    Etcd(etcd::Client),
}

impl Client {
    /// Writes a value and waits until it is durable.
    pub async fn set(&mut self, key: &str, value: &str) -> io::Result<()> {
        match self {
            Client::Resp(client) => client.set(key, value).await,
            Client::Etcd(client) => client.set(key, value).await,
        }
    }

    /// Writes many values in a pipeline, and waits until all are durable.
    pub async fn set_all(&mut self, keys: &[String], value: &str) -> io::Result<()> {
        match self {
            Client::Resp(client) => client.set_all(keys, value).await,
            Client::Etcd(_) => Err(io::Error::other("etcd has no pipelines")),
        }
    }

    /// Reads the value of a key, which must have one.
    pub async fn get(&mut self, key: &str) -> io::Result<()> {
        let value = match self {
            Client::Resp(client) => client.get(key).await?,
            Client::Etcd(client) => client.get(key).await?,
        };
        check(key, value)
    }

    /// Runs a script that reads the value of a key, which must have one, and writes another.
    pub async fn swap(&mut self, key: &str, value: &str) -> io::Result<()> {
        match self {
            Client::Resp(client) => check(key, client.swap(key, value).await?),
            Client::Etcd(_) => Err(io::Error::other("etcd has no scripts")),
        }
    }

    /// Reads a key and writes it in an optimistic transaction, which a conflict repeats.
    pub async fn update(&mut self, key: &str, value: &str) -> io::Result<()> {
        for _ in 0..MAX_ATTEMPTS {
            let is_done = match self {
                Client::Resp(client) => client.try_update(key, value).await?,
                Client::Etcd(client) => client.try_update(key, value).await?,
            };
            if is_done {
                return Ok(());
            }
        }
        Err(io::Error::other(format!("failed to update {key} in {MAX_ATTEMPTS} attempts")))
    }
}

fn check(key: &str, value: Option<Bytes>) -> io::Result<()> {
    let is_right = value.as_ref().is_some_and(|value| value.len() == VALUE);
    if is_right { Ok(()) } else { Err(io::Error::other(format!("{key} has {value:?}"))) }
}
