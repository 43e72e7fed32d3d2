//! Sources whose certificate has no subject alternative name.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use neokv_tests::process::{built_binary, free_port};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair,
    PublicKeyData as _, SigningKey as _,
};

use super::{redis_with, stderr};

const SKIP: &str = "--from-skip-hostname-check";

type Authority = CertifiedIssuer<'static, KeyPair>;

/// Every CA has the same name, so only its signature tells them apart.
fn authority() -> Authority {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, "CA");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap()
}

/// A DER value of fewer than 65,536 bytes.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let head = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, short @ ..0x80] => vec![tag, short],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [head, content].concat()
}

/// A certificate of version 1, which rcgen cannot make, as PEM.
fn version_1(key: &KeyPair, issuer: &Authority, last_year: u32) -> String {
    let ecdsa_sha256 = der(0x30, &[&der(6, &[b"\x2a\x86\x48\xce\x3d\x04\x03\x02"])]);
    let name = |common: &[u8]| {
        let attribute = der(0x30, &[&der(6, &[b"\x55\x04\x03"]), &der(12, &[common])]);
        der(0x30, &[&der(0x31, &[&attribute])])
    };
    let time = |year: u32| der(0x18, &[format!("{year}0101000000Z").as_bytes()]);
    let (serial, validity) = (der(2, &[&[1]]), der(0x30, &[&time(2000), &time(last_year)]));
    let (subject, key) = (name(b"Generic"), key.subject_public_key_info());
    let signed = der(0x30, &[&serial, &ecdsa_sha256, &name(b"CA"), &validity, &subject, &key]);
    let signature = der(3, &[&[0], &issuer.key().sign(&signed).unwrap()]);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, der(0x30, &[&signed, &ecdsa_sha256, &signature])).unwrap();
    let text = Command::new("base64").arg("-w64").arg(file.path()).output().unwrap().stdout;
    let text = String::from_utf8(text).unwrap();
    format!("-----BEGIN CERTIFICATE-----\n{text}-----END CERTIFICATE-----\n")
}

fn write(folder: &Path, name: &str, text: &str) -> String {
    fs::write(folder.join(name), text).unwrap();
    folder.join(name).display().to_string()
}

/// Starts a Redis in which the certificate serves both sides, and returns a dry run against it with
/// a CA and further options.
fn source(
    (certificate, key): (&str, &KeyPair),
    authority: &Authority,
    protocol: &str,
) -> impl Fn(&Authority, &[&str]) -> Output + use<> {
    let (folder, port) = (tempfile::tempdir().unwrap(), free_port().unwrap());
    let [ca, cert, key] =
        [("ca", &*authority.pem()), ("cert", certificate), ("key", &key.serialize_pem())]
            .map(|(name, text)| write(folder.path(), name, text));
    let arguments = format!(
        "--tls-port {port} --tls-protocols {protocol} --tls-ca-cert-file {ca} \
         --tls-cert-file {cert} --tls-key-file {key}"
    );
    let redis = redis_with(&arguments.split(' ').collect::<Vec<_>>(), &[&["SET a 1"]]);
    move |trusted, more| {
        let (_running, ca) = (&redis, write(folder.path(), "trusted", &trusted.pem()));
        let mut command = Command::new(built_binary("neoctl").unwrap());
        command.args(["import", "--dry-run", "--from", &format!("rediss://127.0.0.1:{port}")]);
        command.args(["--from-ca", &ca, "--from-cert", &cert, "--from-key", &key]);
        command.args(more).output().unwrap()
    }
}

fn assert_refused(output: &Output, cause: &str) {
    assert!(output.status.code() == Some(3) && stderr(output).contains(cause), "{output:?}");
}

#[test]
fn the_issuer_is_verified_without_the_name() {
    let (ca, other, key) = (authority(), authority(), KeyPair::generate().unwrap());
    let version_3 = CertificateParams::default().signed_by(&key, &ca).unwrap().pem();
    let version_1 = version_1(&key, &ca, 2999);
    for identity in [(&*version_3, &key), (&version_1, &key), (&ca.pem(), ca.key())] {
        for protocol in ["TLSv1.2", "TLSv1.3"] {
            let import = source(identity, &ca, protocol);
            assert_refused(&import(&ca, &[]), SKIP);
            assert_refused(&import(&other, &[SKIP]), "invalid peer certificate");
            let output = import(&ca, &[SKIP]);
            assert!(output.status.success(), "{output:?}");
        }
    }
}

#[test]
fn an_expired_certificate_of_version_1_is_refused() {
    let (ca, key) = (authority(), KeyPair::generate().unwrap());
    let import = source((&version_1(&key, &ca, 2001), &key), &ca, "TLSv1.3");
    assert_refused(&import(&ca, &[SKIP]), "Expired");
}

#[test]
fn the_name_is_never_skipped_for_the_authorities_of_the_system() {
    let mut command = Command::new(built_binary("neoctl").unwrap());
    let from = format!("--from=rediss://127.0.0.1:{}", free_port().unwrap());
    let output = command.args(["import", "--dry-run", &from, SKIP]).output().unwrap();
    assert!(output.status.code() == Some(2) && stderr(&output).contains("--from-ca"), "{output:?}");
}
