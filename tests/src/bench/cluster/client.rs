//! One client of a system, whichever protocol it speaks.

use std::io;

use super::load::VALUE;
use super::{etcd, resp};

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
        let is_right = value.as_ref().is_some_and(|value| value.len() == VALUE);
        if is_right { Ok(()) } else { Err(io::Error::other(format!("{key} has {value:?}"))) }
    }
}
