//! Where backups are kept: a directory, or a prefix in S3-compatible storage.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use neokv_encoding::marker;
use neokv_engine::permissions::KeepOwner;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt as _};
use reqwest::Url;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use crate::error::{BackupError, ErrorKind};
use crate::s3;

/// The folder of the manifests.
pub(crate) const MANIFESTS: &str = "manifests";

/// The folder of the data files.
pub(crate) const DATA: &str = "data";

/// The folder of the segments, which earlier releases ignore.
pub(crate) const JOURNAL: &str = "journal";

/// The folder with the end of each history's archive.
pub(crate) const TIPS: &str = "tips";

/// The folder of the locks.
pub(crate) const LOCKS: &str = "locks";

/// One file in a folder of a location.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub(crate) name: String,
    pub(crate) size: u64,
    /// By the storage's clock.
    pub(crate) modified: SystemTime,
}

/// Whether a directory that does not exist is created.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It must exist.
    Existing,
    /// It is created.
    Create,
    /// Also creates the folders of the archive.
    Archive,
}

/// The ways to the storage.
struct Clients {
    uploads: Arc<dyn ObjectStore>,
    /// For all other requests.
    store: Arc<dyn ObjectStore>,
}

/// An open location. Its calls block, and several threads may make them at once.
pub struct Location {
    /// As the user has written it.
    pub name: String,
    clients: Clients,
    /// `None` for a bucket.
    dir: Option<PathBuf>,
    owner: Option<KeepOwner>,
    runtime: Runtime,
}

impl Location {
    /// Checks how a location is written, and touches nothing. Returns its directory, if it is one.
    pub fn check(text: &str) -> Result<Option<PathBuf>, BackupError> {
        let local = |path: &str| Ok(Some(neokv_options::expand_home(path.as_ref())));
        match text.split_once("://") {
            Some((scheme, _)) if scheme.eq_ignore_ascii_case("s3") => split_s3(text).map(|_| None),
            Some(("file", path)) => local(path),
            Some((scheme, _)) => Err(invalid(format!("the scheme {scheme}:// is not supported"))),
            None if text.to_lowercase().starts_with("s3:") => {
                Err(invalid("s3: must be followed by two slashes"))
            }
            None => local(text),
        }
    }

    /// Opens a directory, or `s3://BUCKET/PREFIX`.
    pub fn open(text: &str, access: Access) -> Result<Location, BackupError> {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.map_err(BackupError::Runtime)?;
        let dir = Location::check(text)?;
        let clients = match &dir {
            Some(dir) => directory(dir, access).map_err(|why| failed(text.into(), &*why))?,
            None => bucket(text)?,
        };
        let owner = dir.as_deref().map(KeepOwner::of);
        Ok(Location { name: text.into(), clients, dir, owner, runtime })
    }

    /// Whether reading a file is a download.
    pub(crate) fn is_remote(&self) -> bool {
        self.dir.is_none()
    }

    /// A file or folder in it, as messages name it.
    pub(crate) fn place(&self, path: &str) -> String {
        format!("{}/{path}", self.name.trim_end_matches('/'))
    }

    pub(crate) fn failed(&self, path: &str, error: &object_store::Error) -> BackupError {
        failed(self.place(path), error)
    }

    /// The files directly in a folder, in no order.
    pub(crate) fn list(&self, folder: &str) -> Result<Vec<Object>, BackupError> {
        self.list_as(folder, Some)
    }

    /// The same, holding in memory only what `keep` makes of each file.
    pub(crate) fn list_as<T>(
        &self,
        folder: &str,
        keep: impl Fn(Object) -> Option<T>,
    ) -> Result<Vec<T>, BackupError> {
        let prefix = Path::from(folder);
        let objects = self.clients.store.list(Some(&prefix)).try_filter_map(async |meta| {
            // A folder that was made by hand is an empty object, which is listed as `folder`.
            let name = meta.location.as_ref().strip_prefix(folder);
            let name = name.and_then(|rest| rest.strip_prefix('/'));
            let (size, modified) = (meta.size, meta.last_modified.into());
            let name = name.filter(|name| !name.contains('/'));
            Ok(name.and_then(|name| keep(Object { name: name.into(), size, modified })))
        });
        self.runtime.block_on(objects.try_collect()).map_err(|error| self.failed(folder, &error))
    }

    /// Reads a file of at most `limit` bytes. The inner error says why there is no such file.
    pub(crate) fn get(&self, path: &str, limit: u64) -> Result<Result<Bytes, String>, BackupError> {
        let read = async {
            let found = self.clients.store.get(&Path::from(path)).await?;
            match found.meta.size {
                size if size > limit => Ok(Err(format!("it has {size} bytes, not {limit}"))),
                _ => found.bytes().await.map(Ok),
            }
        };
        match self.runtime.block_on(read) {
            Err(object_store::Error::NotFound { .. }) => Ok(Err("the file is missing".into())),
            read => read.map_err(|error| self.failed(path, &error)),
        }
    }

    /// Writes a file durably. Readers see all of it or nothing.
    pub(crate) fn put(&self, path: &str, bytes: Vec<u8>) -> Result<(), BackupError> {
        let written =
            self.runtime.block_on(self.clients.uploads.put(&Path::from(path), bytes.into()));
        written.map_err(|error| self.failed(path, &error))?;
        // Pruning may be the first to take a lock, and so create that folder.
        self.give_to_owner(if path.starts_with(LOCKS) { LOCKS } else { path });
        Ok(())
    }

    /// Keeps what root has written usable for the owner of the directory.
    pub(crate) fn give_to_owner(&self, path: &str) {
        if let Some(owner) = &self.owner {
            owner.apply(path);
        }
    }

    /// Deletes files of a folder. One that is gone already is no error.
    pub(crate) fn delete(&self, folder: &str, names: &[String]) -> Result<(), BackupError> {
        self.delete_unless(folder, names, std::future::pending()).map(drop)
    }

    /// As [`Location::delete`], but stops retrying when `cancel` completes, and then returns false.
    pub(crate) fn delete_unless(
        &self,
        folder: &str,
        names: &[String],
        cancel: impl Future<Output = ()>,
    ) -> Result<bool, BackupError> {
        let paths: Vec<_> = names.iter().map(|name| Ok(Path::from(folder).join(&**name))).collect();
        let deleted = self.clients.store.delete_stream(futures_util::stream::iter(paths).boxed());
        let outcomes: Option<Vec<_>> = self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = cancel => None,
                outcomes = deleted.collect() => Some(outcomes),
            }
        });
        let Some(outcomes) = outcomes else { return Ok(false) };
        let mut errors = outcomes.into_iter().filter_map(Result::err);
        let error = errors.find(|error| !matches!(error, object_store::Error::NotFound { .. }));
        let Some(error) = error else { return Ok(true) };
        let (code, what) = (ErrorKind::Location, "failed to delete from the backup location");
        let hint = "check the permissions; for S3, the credentials need s3:DeleteObject";
        Err(BackupError::Failed { code, what, place: self.place(folder), why: cause(&error), hint })
    }

    /// Makes the deletions in a folder durable, and removes the temporary files that killed
    /// writers have left there for names that are ours. A bucket needs neither.
    pub(crate) fn tidy(
        &self,
        folder: &str,
        is_ours: impl Fn(&str) -> bool,
    ) -> Result<(), BackupError> {
        let dir = self.dir.as_ref().map(|dir| dir.join(folder));
        let Some(dir) = dir.filter(|dir| dir.exists()) else { return Ok(()) };
        let tidy = || -> std::io::Result<()> {
            for entry in std::fs::read_dir(&dir)? {
                let entry = entry?;
                // object_store writes NAME#1 and renames it, and never lists such names.
                let name = entry.file_name();
                let suffix = name.to_str().and_then(|name| name.rsplit_once('#'));
                if suffix
                    .is_some_and(|(name, number)| is_ours(name) && number.parse::<u32>().is_ok())
                {
                    std::fs::remove_file(entry.path())?;
                }
            }
            std::fs::File::open(&dir)?.sync_all()
        };
        tidy().map_err(|error| failed(self.place(folder), &error))
    }

    /// Runs uploads in the background.
    pub(crate) fn spawn<F>(
        &self,
        work: impl FnOnce(Arc<dyn ObjectStore>) -> F,
    ) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        self.runtime.spawn(work(Arc::clone(&self.clients.uploads)))
    }

    /// Waits for such work; `None` if it was aborted.
    pub(crate) fn join<T>(&self, task: JoinHandle<T>) -> Option<T> {
        match self.runtime.block_on(task) {
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            joined => joined.ok(),
        }
    }
}

type Cause = Box<dyn std::error::Error>;

fn directory(dir: &std::path::Path, access: Access) -> Result<Clients, Cause> {
    if access != Access::Existing {
        let absolute = std::path::absolute(dir)?;
        if let Some(store) = absolute.ancestors().find(|it| it.join(marker::FILE_NAME).is_file()) {
            let store = store.display();
            return Err(
                format!("it is in the data directory {store}, and would be lost with it").into()
            );
        }
        let owner = KeepOwner::of(dir);
        let of_archive = [JOURNAL, TIPS].into_iter().filter(|_| access == Access::Archive);
        for folder in [DATA, MANIFESTS, LOCKS].into_iter().chain(of_archive) {
            // A backup holds every key of every namespace.
            DirBuilder::new().recursive(true).mode(0o700).create(dir.join(folder))?;
            owner.apply(folder);
        }
        for parent in [dir, &dir.join("..")] {
            std::fs::File::open(parent)?.sync_all()?;
        }
    }
    std::fs::read_dir(dir)?;
    let store: Arc<dyn ObjectStore> =
        Arc::new(LocalFileSystem::new_with_prefix(dir)?.with_fsync(true));
    Ok(Clients { uploads: Arc::clone(&store), store })
}

/// The bucket and the prefix of `s3://BUCKET/PREFIX`.
fn split_s3(url: &str) -> Result<(&str, Path), BackupError> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let is_name = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    if bucket.is_empty() || !bucket.chars().all(is_name) {
        // Not quoted: it may be KEY:SECRET@HOST.
        return Err(invalid(
            "s3:// must be followed by a bucket name; set the endpoint and the \
                            credentials in AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and \
                            AWS_SECRET_ACCESS_KEY",
        ));
    }
    Ok((bucket, Path::parse(prefix).map_err(invalid)?))
}

/// Everything but the bucket and the prefix comes from the `AWS_*` variables.
fn bucket(url: &str) -> Result<Clients, BackupError> {
    let (bucket, prefix) = split_s3(url)?;
    let _installed_before =
        tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    let builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
    let is_plain = check_variables(&builder)?.is_some_and(|url| url.scheme() == "http");
    let store = s3::configure(builder, is_plain)?.build();
    let store = store.map_err(|error| failed(url.into(), &error))?;
    let uploads = s3::configure(s3::for_uploads().with_bucket_name(bucket), is_plain)?;
    let uploads = uploads.with_credentials(Arc::clone(store.credentials())).build();
    let uploads = uploads.map_err(|error| failed(url.into(), &error))?;
    Ok(Clients {
        uploads: Arc::new(PrefixStore::new(uploads, prefix.clone())),
        store: Arc::new(PrefixStore::new(store, prefix)),
    })
}

/// Refuses the values on which object_store would panic. Returns the endpoint, if one is set.
fn check_variables(builder: &AmazonS3Builder) -> Result<Option<Url>, BackupError> {
    use AmazonS3ConfigKey::{AccessKeyId, Endpoint, Region, S3Endpoint, Token};
    let variables = [
        (AccessKeyId, "AWS_ACCESS_KEY_ID"),
        (Token, "AWS_SESSION_TOKEN"),
        (Region, "AWS_REGION"),
        (Endpoint, "AWS_ENDPOINT_URL"),
        (S3Endpoint, "AWS_ENDPOINT_URL_S3"),
    ];
    let mut endpoint = None;
    for (key, name) in variables {
        let Some(value) = builder.get_config_value(&key) else { continue };
        let refuse =
            |why| BackupError::usage(format!("invalid {name}"), why, "correct the variable");
        if !value.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"<>`\\".contains(&byte)) {
            return Err(refuse("it contains a space, a line ending, a quote or the like"));
        } else if matches!(key, Endpoint | S3Endpoint) {
            let has_scheme = ["http://", "https://"].iter().any(|it| value.starts_with(it));
            let url = Url::parse(&value).ok().filter(|url| has_scheme && url.password().is_none());
            endpoint = Some(url.ok_or_else(|| refuse("expected http(s)://HOST[:PORT]"))?);
        }
    }
    Ok(endpoint)
}

fn invalid(why: impl ToString) -> BackupError {
    BackupError::usage("invalid backup location", why, "use a directory, or s3://BUCKET/PREFIX")
}

fn cause(error: &dyn std::error::Error) -> String {
    // The outer errors say what was tried, and only the innermost says why it failed.
    let causes = std::iter::successors(Some(error), |error| error.source());
    let (outer, cause) = (error.to_string(), causes.last().map(ToString::to_string));
    match cause.filter(|cause| !outer.contains(cause)) {
        Some(cause) => format!("{outer}: {cause}"),
        None => outer,
    }
}

fn failed(place: String, error: &dyn std::error::Error) -> BackupError {
    let hint = "check the path, its permissions and free space; for S3, check AWS_ENDPOINT_URL, \
                AWS_REGION and the credentials";
    let (code, what) = (ErrorKind::Location, "failed to access the backup location");
    BackupError::Failed { code, what, place, why: cause(error), hint }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_as_people_save_them_are_refused_by_name() {
        let check = |builder| check_variables(&builder).map_err(|error| error.to_string());
        let at = |endpoint| check(AmazonS3Builder::new().with_endpoint(endpoint));
        assert_eq!(at("http://127.0.0.1:8333").unwrap().unwrap().scheme(), "http");
        for wrong in ["127.0.0.1:8333", "s3:8333", "http://", "\"http://a\"", "http://key:secret@a"]
        {
            assert_eq!(at(wrong).unwrap_err(), "invalid AWS_ENDPOINT_URL", "{wrong}");
        }
        let with_line_ending = AmazonS3Builder::new().with_access_key_id("key\r");
        assert_eq!(check(with_line_ending).unwrap_err(), "invalid AWS_ACCESS_KEY_ID");
    }
}
