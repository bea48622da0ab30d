//! TLS at the client port for other people's clients and certificates, and the metrics port.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use quorate::tls::pem::certificates_from_pem;
use quorate::transport::Dial as _;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use x509_parser::oid_registry::{
    OID_EC_P256, OID_SIG_ECDSA_WITH_SHA256, OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER,
    OID_X509_EXT_KEY_USAGE, OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
};

use super::clients::{self, put_with_certificate};
use super::keys::{certify, secured};
use super::world::{Said, World, block_on};
use super::{REFUSED, USAGE};
use crate::ports::free_ports;
use crate::running::eventually;

#[test]
fn the_whole_chain_is_p256_and_has_what_strict_verifiers_want() {
    let world = secured(&["a"]);
    certify(&world, "a", "ann", "1h");
    assert_eq!(put_with_certificate(&world, "a", "ann"), Ok(()));
    for file in [
        "certificates/ca.crt",
        "certificates/ann.crt",
        "a/server.pem",
    ] {
        let text = fs::read_to_string(world.path(file)).unwrap();
        let der = certificates_from_pem(&text).unwrap().remove(0);
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).unwrap();
        let curve = parsed.public_key().algorithm.parameters().unwrap().as_oid();
        assert_eq!(curve.unwrap(), OID_EC_P256, "{file}");
        assert_eq!(
            parsed.signature_algorithm.algorithm,
            OID_SIG_ECDSA_WITH_SHA256
        );
        let has = |oid| parsed.get_extension_unique(&oid).unwrap().is_some();
        assert!(has(OID_X509_EXT_SUBJECT_KEY_IDENTIFIER) && has(OID_X509_EXT_KEY_USAGE));
        assert!(
            parsed.is_ca() || has(OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER),
            "{file}"
        );
    }
}

#[test]
fn a_client_that_offers_only_http_1_is_served() {
    let world = secured(&["a"]);
    certify(&world, "a", "ann", "1h");
    let mut dial = clients::certified(&world, "a", "ann");
    Arc::make_mut(&mut dial.config).alpn_protocols = vec![b"http/1.1".to_vec()];
    let response = block_on(async {
        let mut stream = dial.dial().await.unwrap();
        let request = b"GET /version HTTP/1.1\r\nHost: any\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        status
    });
    assert_eq!(&response, b"HTTP/1.1 200");
}

#[test]
fn plain_text_and_the_certificate_of_a_member_open_no_client_port() {
    let world = secured(&["a"]);
    certify(&world, "a", "ann", "1h");
    assert!(clients::plain_put(world.channel("a")).is_err());
    for end in ["crt", "key"] {
        let copy = world.path(&format!("certificates/node.{end}"));
        fs::copy(world.path(&format!("a/node.{end}")), copy).unwrap();
    }
    assert!(clients::open(&world, "a", "node").is_none());
    // The command replaces only its own files.
    let out = world.path("certificates");
    let said = world.ask(
        "a",
        &["client-cert", "node", "--out", out.to_str().unwrap()],
    );
    said.refused(REFUSED, "not from this command");
}

/// Writes `ca.crt` of a new CA to `folder`, and the files of a server and of a client.
fn own_files(folder: &Path, ca: &str, client: &str) {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.distinguished_name.push(DnType::CommonName, ca);
    let ca = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
    fs::create_dir_all(folder).unwrap();
    fs::write(folder.join("ca.crt"), ca.pem()).unwrap();
    for name in ["server", client] {
        let mut parameters = CertificateParams::new(["localhost".to_owned()]).unwrap();
        parameters.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = parameters.signed_by(&key, &ca).unwrap();
        fs::write(folder.join(format!("{name}.crt")), certificate.pem()).unwrap();
        fs::write(folder.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}

#[test]
fn the_operators_own_certificates_are_used_and_replaced_without_a_restart() {
    let mut world = World::new();
    let folder = world.path("certificates");
    let flag = |flag: &str, file: &str| format!("--{flag}-file={}", folder.join(file).display());
    let (cert, key) = (flag("cert", "server.crt"), flag("key", "server.key"));
    let start = [
        "start",
        &cert,
        &key,
        &flag("trusted-ca", "ca.crt"),
        "--client-cert-auth",
    ];
    let mut fails = |arguments: &[&str], words: &str| {
        Said::of(&world.command("a", arguments).output().unwrap()).refused(USAGE, words);
    };
    fails(&start, "server.crt: there is no such file");
    own_files(&folder, "first", "root");
    fails(&["start", &cert], "go together");
    fails(
        &["start", &cert, &flag("key", "root.key")],
        "root.key: cannot use it",
    );
    fails(
        &["start", &cert, &key, "--insecure-client"],
        "do not go with",
    );

    world.start("a", &start);
    eventually("it serves", || {
        put_with_certificate(&world, "a", "root").is_ok()
    });
    clients::enable_authentication(clients::certified_channel(&world, "a", "root"), "secret");
    assert_eq!(put_with_certificate(&world, "a", "root"), Ok(()));
    let old = clients::open(&world, "a", "root").unwrap();
    fs::write(folder.join("server.key"), "half written").unwrap();
    assert_eq!(put_with_certificate(&world, "a", "root"), Ok(()));
    assert_eq!(
        world.logged("a", &["keeps its old certificates", "server.key"]),
        1
    );

    own_files(&folder, "second", "ann");
    let refused = put_with_certificate(&world, "a", "ann").unwrap_err();
    assert!(refused.contains("permission denied"), "{refused}");
    assert!(clients::open(&world, "a", "root").is_none());
    old.ends();
}

#[test]
fn the_metrics_port_serves_the_pages_and_nothing_else() {
    let mut world = World::new();
    let [port] = free_ports();
    let url = format!("--listen-metrics-urls=http://127.0.0.1:{port}");
    world.start("a", &["start", "--client-cert-auth", &url]);
    let status = |line: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let body = r#"{"key": "YQ=="}"#;
        let head = format!("Host: localhost\r\nContent-Length: {}", body.len());
        let request = format!("{line} HTTP/1.1\r\n{head}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        String::from_utf8_lossy(&status[9..]).into_owned()
    };
    for page in ["/readyz", "/livez", "/health", "/metrics", "/version", "/"] {
        eventually(page, || status(&format!("GET {page}")) == "200");
    }
    assert_eq!(status("POST /v3/kv/range"), "404");
    let long = format!("GET /version?{}", "x".repeat(60_000));
    assert_eq!(status(&long), "431");
    let grpc = clients::plain_put(super::world::channel(&format!("127.0.0.1:{port}")));
    assert!(grpc.unwrap_err().contains("unknown"));
}
