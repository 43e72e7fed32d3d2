//! The manifest of a backup, with the fields of format level 4.

use prost::Message;

use crate::backup::manifest::frame;
use crate::backup::proto::{BackupNamespace, BackupRegion, Manifest};
use crate::error::DecodeError;
use crate::meta::proto::Cluster;

/// A [`Manifest`] without its ACL users, function libraries and stored settings.
#[deprecated(note = "use `neokv_encoding::backup::proto::Manifest`")]
#[derive(Clone, PartialEq, Message)]
pub struct BackupManifest {
    /// [`Manifest::time_ms`].
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    /// [`Manifest::source`].
    #[prost(fixed64, tag = "2")]
    pub source: u64,
    /// [`Manifest::level`].
    #[prost(uint32, tag = "3")]
    pub level: u32,
    /// [`Manifest::regions`].
    #[prost(message, repeated, tag = "4")]
    pub regions: Vec<BackupRegion>,
    /// [`Manifest::cluster`].
    #[prost(message, optional, tag = "5")]
    pub cluster: Option<Cluster>,
    /// [`Manifest::namespaces`].
    #[prost(message, repeated, tag = "6")]
    pub namespaces: Vec<BackupNamespace>,
    /// [`Manifest::database_order`].
    #[prost(fixed64, tag = "7")]
    pub database_order: u64,
}

impl BackupManifest {
    /// [`Manifest::database_indexes`].
    pub fn database_indexes(&self) -> Option<[u8; 16]> {
        Manifest { database_order: self.database_order, ..Manifest::default() }.database_indexes()
    }
}

/// The bytes of a manifest.
#[deprecated(note = "use `Manifest::to_file`")]
pub fn encode(manifest: &BackupManifest) -> Vec<u8> {
    frame(&manifest.encode_to_vec())
}

/// The inverse of [`encode`]. It drops the fields that [`BackupManifest`] lacks.
///
/// # Errors
/// Those of [`Manifest::from_file`].
#[deprecated(note = "use `Manifest::from_file`")]
pub fn decode(bytes: &[u8]) -> Result<BackupManifest, DecodeError> {
    let Manifest { time_ms, source, level, regions, cluster, namespaces, database_order, .. } =
        Manifest::from_file(bytes)?;
    Ok(BackupManifest { time_ms, source, level, regions, cluster, namespaces, database_order })
}
