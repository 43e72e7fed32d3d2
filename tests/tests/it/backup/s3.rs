//! Backups in S3 storage that throttles, is slow, or has a CA of its own.

use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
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
    let bucket = Bucket::start(Options { refusal: Some(Box::new(refusal)), ..Options::default() });
    exits(&mut create(&bucket, &server), 0, "Created backup 1-");
    exits(&mut create(&bucket, &server), 0, "Created backup 2-");
    let prune = format!("backup prune {LOCATION} --keep 1 -w --yes");
    exits(&mut bucket.neoctl(&prune), 0, "Deleted backup 1-");
    exits(&mut bucket.neoctl(&format!("backup verify {LOCATION}")), 0, "is intact");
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
