//! Backups in S3 storage that throttles, fails now and then, is slow, or has a CA of its own.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use neokv_tests::cluster::name_server::NameServer;
use neokv_tests::cluster::sandbox;
use neokv_tests::process::Server;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio_rustls::rustls::{ServerConfig, crypto};

use super::bucket::{Bucket, LOCATION, Options};
use super::{digest, exits, fill, path};
use crate::support::neokv;

pub(super) fn create(bucket: &Bucket, server: &Server) -> Command {
    bucket.neoctl(&format!("--dir {} backup create {LOCATION}", server.data().display()))
}

#[test]
fn a_backup_outlasts_throttling() {
    let (server, refused) = (neokv(&[]), AtomicU32::new(0));
    fill(&mut server.connect().unwrap(), 0);
    // One more than the attempts that object_store makes by default.
    let refusal = move |method: &str, key: &str| {
        let is_manifest = method == "PUT" && key.starts_with("manifests/");
        (is_manifest && refused.fetch_add(1, Ordering::SeqCst) < 12).then_some((503, "SlowDown"))
    };
    let options = Options { refusal: Some(Box::new(refusal)), ..Options::default() };
    create_prune_and_verify(&server, options);
}

/// Says yes to every other request with this method: those for a key, or else those without one.
fn every_other(wanted: &'static str, has_key: bool) -> impl Fn(&str, &str) -> bool {
    let seen = Mutex::new(BTreeMap::<String, bool>::new());
    move |method, key| {
        let mut seen = seen.lock().unwrap();
        method == wanted
            && key.is_empty() != has_key
            && *seen.entry(key.into()).and_modify(|fails| *fails = !*fails).or_insert(true)
    }
}

/// Makes every kind of request that backups have.
fn create_prune_and_verify(server: &Server, options: Options) {
    let bucket = Bucket::start(options);
    exits(&mut create(&bucket, server), 0, "Created backup 1-");
    exits(&mut create(&bucket, server), 0, "Created backup 2-");
    let prune = format!("backup prune {LOCATION} --keep 1 -w --yes");
    exits(&mut bucket.neoctl(&prune), 0, "Deleted backup 1-");
    exits(&mut bucket.neoctl(&format!("backup verify {LOCATION}")), 0, "is intact");
    assert_eq!((bucket.count("manifests/"), bucket.count("locks/")), (1, 0));
}

fn outlasts_error(method: &'static str, has_key: bool, error: (u16, &'static str)) {
    let (server, fails) = (neokv(&[]), every_other(method, has_key));
    fill(&mut server.connect().unwrap(), 0);
    let refusal = move |method: &str, key: &str| fails(method, key).then_some(error);
    let options = Options { refusal: Some(Box::new(refusal)), ..Options::default() };
    create_prune_and_verify(&server, options);
}

fn outlasts_cut(method: &'static str, has_key: bool) {
    let (server, cut) = (neokv(&[]), every_other(method, has_key));
    fill(&mut server.connect().unwrap(), 0);
    create_prune_and_verify(&server, Options { cut: Some(Box::new(cut)), ..Options::default() });
}

#[test]
fn an_upload_is_repeated_after_request_timeout() {
    outlasts_error("PUT", true, (400, "RequestTimeout"));
}

#[test]
fn a_read_is_repeated_after_a_transient_error() {
    outlasts_error("GET", true, (400, "RequestTimeout"));
    outlasts_error("GET", false, (400, "Throttling"));
}

#[test]
fn a_delete_is_repeated_after_a_transient_error() {
    outlasts_error("POST", false, (409, "OperationAborted"));
    outlasts_error("DELETE", true, (200, "ServiceUnavailable"));
}

#[test]
fn a_listing_that_breaks_off_is_repeated() {
    outlasts_cut("GET", false);
}

#[test]
fn a_delete_whose_reply_breaks_off_is_repeated() {
    outlasts_cut("POST", false);
}

#[test]
fn a_download_that_breaks_off_is_resumed() {
    outlasts_cut("GET", true);
}

#[test]
fn a_bucket_with_object_lock_takes_backups() {
    let server = neokv(&[]);
    fill(&mut server.connect().unwrap(), 0);
    let locked = || Options { has_object_lock: true, ..Options::default() };
    create_prune_and_verify(&server, locked());

    let mut without_checksums = create(&Bucket::start(locked()), &server);
    without_checksums.env("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required");
    exits(&mut without_checksums, 3, "InvalidRequest");
}

#[test]
fn folders_that_were_made_by_hand_are_ignored() {
    let server = neokv(&[]);
    fill(&mut server.connect().unwrap(), 0);
    let bucket = Bucket::start(Options::default());
    for folder in ["manifests", "data", "locks", "journal", "tips"] {
        bucket.make_folder(folder);
        bucket.make_folder(&format!("{folder}/old"));
    }
    exits(&mut create(&bucket, &server), 0, "Created backup 1-");
    exits(&mut create(&bucket, &server), 0, "Created backup 2-");
    let prune = format!("backup prune {LOCATION} --keep 1 -w --yes");
    exits(&mut bucket.neoctl(&prune), 0, "Deleted backup 1-");
    let folder = tempfile::tempdir().unwrap();
    let dir = path(folder.path(), "restored");
    exits(&mut bucket.neoctl(&format!("--dir {dir} restore {LOCATION} -w")), 0, "Restored backup");
    let restored = Server::neokv_in(dir.as_ref(), &[]).unwrap();
    assert_eq!(digest(&mut restored.connect().unwrap()), digest(&mut server.connect().unwrap()));
}

#[test]
fn a_permanent_error_is_not_repeated() {
    let requests = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&requests);
    let refusal = move |_: &str, _: &str| {
        counted.fetch_add(1, Ordering::SeqCst);
        Some((400, "InvalidArgument"))
    };
    let bucket = Bucket::start(Options { refusal: Some(Box::new(refusal)), ..Options::default() });
    exits(&mut bucket.neoctl(&format!("backup list {LOCATION}")), 3, "InvalidArgument");
    assert_eq!(requests.load(Ordering::SeqCst), 1);
}

#[test]
fn a_file_may_take_longer_than_the_timeout_at_400_kb_per_second() {
    let (folder, server) = (tempfile::tempdir().unwrap(), neokv(&[]));
    fill(&mut server.connect().unwrap(), 1);
    let bucket = Bucket::start(Options { pause: Duration::from_millis(10), ..Options::default() });
    exits(create(&bucket, &server).env("AWS_TIMEOUT", "2s"), 0, "Created backup");
    let dir = path(folder.path(), "restored");
    let mut restore = bucket.neoctl(&format!("--dir {dir} restore {LOCATION} -w"));
    exits(restore.env("AWS_TIMEOUT", "2s"), 0, "Restored backup");
    let restored = Server::neokv_in(dir.as_ref(), &[]).unwrap();
    assert_eq!(digest(&mut restored.connect().unwrap()), digest(&mut server.connect().unwrap()));
}

#[test]
fn an_endpoint_that_never_responds_is_given_up_after_five_attempts() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut list = Bucket::start(Options::default()).neoctl(&format!("backup list {LOCATION}"));
    list.env("AWS_ENDPOINT_URL", format!("http://{}", silent.local_addr().unwrap()));
    exits(list.env("AWS_TIMEOUT", "100ms"), 3, "after 4 retries");
}

#[test]
fn a_backup_outlasts_a_slow_name_server() {
    if !sandbox::test("backup::s3::a_backup_outlasts_a_slow_name_server") {
        return;
    }
    let _names = NameServer::start(Duration::from_millis(5500)).unwrap();
    let (server, bucket) = (neokv(&[]), Bucket::start(Options::default()));
    let endpoint = bucket.endpoint.replace("127.0.0.1", "s3.test");
    exits(create(&bucket, &server).env("AWS_ENDPOINT_URL", endpoint), 0, "Created backup");
}

#[test]
fn a_private_ca_is_trusted_through_aws_ca_bundle() {
    let mut ca = CertificateParams::new(Vec::new()).unwrap();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let [ca, other] = [ca.clone(), ca]
        .map(|ca| CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap());
    let (key, names) = (KeyPair::generate().unwrap(), vec!["127.0.0.1".to_owned()]);
    let certificate = CertificateParams::new(names).unwrap().signed_by(&key, &ca).unwrap();
    let tls = ServerConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let key = key.serialize_der().try_into().unwrap();
    let tls = tls.with_single_cert(vec![certificate.der().clone()], key).unwrap();
    let bucket = Bucket::start(Options { tls: Some(Arc::new(tls)), ..Options::default() });

    let (folder, server) = (tempfile::tempdir().unwrap(), neokv(&[]));
    let bundle = folder.path().join("bundle.pem");
    for (pem, exit, words) in [
        (other.pem() + &ca.pem(), 0, "Created backup"),
        (other.pem(), 3, "invalid peer certificate"),
        ("no certificate".into(), 2, "invalid AWS_CA_BUNDLE"),
    ] {
        std::fs::write(&bundle, pem).unwrap();
        exits(create(&bucket, &server).env("AWS_CA_BUNDLE", &bundle), exit, words);
    }
    std::fs::remove_file(&bundle).unwrap();
    exits(create(&bucket, &server).env("AWS_CA_BUNDLE", &bundle), 2, "bundle.pem: No such file");
}
