//! `quorate client-cert`: creates a key and requests a certificate for it, and lists and revokes
//! certificates.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate::proto::admin::{
    ClientCertificateEntry, ClientCertificateRequest, ListClientCertificatesRequest,
    RevokeClientCertificateRequest,
};
use quorate::tls::pem::{certificate_to_pem, certificates_from_pem, pkcs8_to_pem};
use quorate::tls::{ApiKey, name};
use serde_json::json;

use super::client::call;
use super::cluster::{Output, span, stamp};
use crate::exit::{Context, Exit, Failure};
use crate::print::say;

/// The long help of `quorate client-cert`.
pub(crate) const ABOUT: &str = "\
Issue, list or revoke the certificates of clients on other machines.

`quorate client-cert NAME` writes NAME.key, NAME.crt and ca.crt. The private key is created here \
and is sent nowhere. Use the files like this: etcdctl --endpoints https://HOST:2379 --cacert \
ca.crt --cert NAME.crt --key NAME.key get key

The same command again replaces the files. The earlier certificate stays valid until it expires \
or is revoked.";

/// `quorate client-cert`
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, disable_help_subcommand = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// The data directory of the node to ask, on this machine.
    #[arg(
        long,
        global = true,
        env = "QUORATE_DATA_DIR",
        value_name = "DIR",
        default_value = "quorate-data"
    )]
    data_dir: PathBuf,
    /// The name in the certificate. While authentication is on, it is the client's user.
    #[arg(required = true)]
    name: Option<String>,
    /// How long the certificate is valid: a number with s, m, h or d behind it.
    #[arg(long, default_value = "365d", value_parser = span)]
    ttl: Duration,
    /// The directory for the three files.
    #[arg(long, default_value = ".", value_name = "DIR")]
    out: PathBuf,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the certificates that the cluster has issued.
    List {
        /// The output format.
        #[arg(long, short, value_enum, default_value_t = Output::Text)]
        output: Output,
    },
    /// Revoke certificates. Their open connections end.
    Revoke {
        /// A serial number from the list, or a name for all certificates with that name.
        #[arg(value_name = "SERIAL|NAME")]
        certificate: String,
    },
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        None => issue(arguments, arguments.name.as_deref().unwrap_or_default()),
        Some(Command::List { output }) => list(&arguments.data_dir, *output),
        Some(Command::Revoke { certificate }) => {
            let request = RevokeClientCertificateRequest {
                certificate: certificate.clone(),
            };
            let done = call(&arguments.data_dir, async |mut node| {
                Ok(node.revoke_client_certificate(request).await?.into_inner())
            })?;
            say!("{}", done.text);
            Ok(())
        }
    }
}

fn issue(arguments: &Arguments, name: &str) -> Result<(), Failure> {
    let out = &arguments.out;
    let [key_file, certificate_file] = ["key", "crt"].map(|end| out.join(format!("{name}.{end}")));
    if name == "ca" {
        return Err(Failure::new(
            Exit::Usage,
            "ca.crt is the CA's file: choose another name",
        ));
    }
    if key_file.exists() && !is_of_a_client(&certificate_file) {
        let key_file = key_file.display();
        let why = format!("{key_file} exists and is not from this command: choose another --out");
        return Err(Failure::new(Exit::Refused, why));
    }
    let key = ApiKey::generate().context(Exit::Failed, "creating a key")?;
    let request = ClientCertificateRequest {
        name: name.to_owned(),
        ttl_ms: u64::try_from(arguments.ttl.as_millis()).unwrap_or(u64::MAX),
        public_key: key.spki().into(),
    };
    let issued = call(&arguments.data_dir, async |mut node| {
        Ok(node.issue_client_certificate(request).await?.into_inner())
    })?;
    let pem = |der: &bytes::Bytes| certificate_to_pem(&der[..].into());
    let trusted: String = issued.trusted_cas.iter().map(pem).collect();
    let (key, certificate) = (pkcs8_to_pem(&key.to_pkcs8()), pem(&issued.certificate));
    fs::create_dir_all(out).context(Exit::Failed, out.display())?;
    let files = [
        (key_file, key.as_str(), 0o600),
        (certificate_file, certificate.as_str(), 0o644),
        (out.join("ca.crt"), trusted.as_str(), 0o644),
    ];
    // All files are complete before the first is replaced, so a full disk keeps the old ones.
    for (path, content, mode) in &files {
        write(&staged(path), content, *mode).context(Exit::Failed, path.display())?;
    }
    for (path, ..) in &files {
        fs::rename(staged(path), path).context(Exit::Failed, path.display())?;
    }
    for (path, ..) in &files {
        say!("{}", path.display());
    }
    Ok(())
}

/// Whether the file holds a certificate that this command has written.
fn is_of_a_client(path: &Path) -> bool {
    let text = fs::read_to_string(path).unwrap_or_default();
    let certificates = certificates_from_pem(&text).unwrap_or_default();
    let mut uris = certificates.iter().flat_map(name::uris).flatten();
    uris.any(|uri| uri.starts_with("quorate://") && uri.contains("/client/"))
}

fn staged(path: &Path) -> PathBuf {
    path.with_added_extension("new")
}

fn write(path: &Path, content: &str, mode: u32) -> io::Result<()> {
    // A file that an interrupted run has left may have another mode.
    let _ = fs::remove_file(path);
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(content.as_bytes())?;
    file.sync_all()
}

fn list(data_dir: &Path, output: Output) -> Result<(), Failure> {
    let listed = call(data_dir, async |mut node| {
        let request = ListClientCertificatesRequest {};
        Ok(node.list_client_certificates(request).await?.into_inner())
    })?;
    if output == Output::Json {
        let entry = |entry: &ClientCertificateEntry| {
            let expires = stamp(entry.expires_at_ms);
            json!({"serial": entry.serial, "name": entry.name, "expires": expires, "state": entry.state})
        };
        let entries: serde_json::Value = listed.certificates.iter().map(entry).collect();
        say!("{entries:#}");
        return Ok(());
    }
    say!("{:32}  {:20}  {:7}  NAME", "SERIAL", "EXPIRES", "STATE");
    for entry in &listed.certificates {
        let expires = stamp(entry.expires_at_ms);
        say!(
            "{:32}  {expires:20}  {:7}  {}",
            entry.serial,
            entry.state,
            entry.name
        );
    }
    Ok(())
}
