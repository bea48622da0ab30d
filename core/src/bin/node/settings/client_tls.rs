//! The settings of TLS at the client port, with the names and the meaning that they have in etcd.

use quorate::tls::ClientPort;
use quorate::tls::client_port::{Callers, CertificateFiles, ClientTls};

use crate::settings::Settings;

/// The TLS that the settings ask for. `None` if they say nothing about it.
///
/// # Errors
/// When the settings contradict each other, or a file cannot be used.
pub(crate) fn check(settings: &Settings) -> Result<Option<ClientTls>, String> {
    let certificate = match (settings.cert_file.clone(), settings.key_file.clone()) {
        (Some(chain), Some(key)) => Some(CertificateFiles { chain, key }),
        (None, None) => None,
        _ => return Err("--cert-file and --key-file go together".to_owned()),
    };
    let names_user = settings.client_cert_auth.unwrap_or(false);
    let callers = match settings.trusted_ca_file.clone() {
        Some(path) => Callers::OfFile { path, names_user },
        None if names_user => Callers::OfCluster,
        None if certificate.is_some() => Callers::Anyone,
        None => return Ok(None),
    };
    let tls = ClientTls {
        certificate,
        callers,
    };
    // The files are read now, so that a mistake does not use up a join line.
    ClientPort::new(tls.clone()).map_err(|error| error.to_string())?;
    Ok(Some(tls))
}
