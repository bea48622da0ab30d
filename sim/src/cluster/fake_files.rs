//! The files that a fake program of Kubernetes has read.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate::kubernetes::host::Credential;
use quorate::proto::store::KubernetesKeys;
use quorate::runtime;
use quorate::tls::pem::certificates_from_pem;

use super::ageing::is_fresh;

/// The flags whose files a real API server reads again. No other program reloads a file.
const RELOADED: [&str; 4] = [
    "--authorization-config",
    "--tls-cert-file",
    "--kubelet-client-certificate",
    "--proxy-client-cert-file",
];

/// A command line, and the content of each file that it names directly or through other files.
#[derive(Clone, Default)]
pub(super) struct Files {
    pub(super) arguments: Vec<String>,
    contents: BTreeMap<String, String>,
}

impl Files {
    pub(super) fn read(arguments: &[String]) -> io::Result<Self> {
        let (mut texts, mut contents) = (arguments.to_vec(), BTreeMap::new());
        while let Some(text) = texts.pop() {
            for path in text.split(['=', '"']).filter(|it| it.starts_with("/data/")) {
                if (path.contains("/etc/") || path.contains("/pki/"))
                    && !contents.contains_key(path)
                {
                    let content = read(path)?;
                    contents.insert(path.to_owned(), content.clone());
                    texts.push(content);
                }
            }
        }
        let arguments = arguments.to_vec();
        Ok(Self {
            arguments,
            contents,
        })
    }

    /// The content of the file of a flag. It is empty without the flag.
    pub(super) fn of(&self, name: &str) -> &str {
        self.contents
            .get(flag(&self.arguments, name))
            .map_or("", String::as_str)
    }

    /// Checks that the program would start again with what it has now, that it trusts the CAs of
    /// `keys`, and that these have signed its certificates not too long ago.
    pub(super) fn check(&self, keys: &KubernetesKeys) -> Result<(), String> {
        for (path, held) in &self.contents {
            let is_of = |name: &str| flag(&self.arguments, name) == path;
            let mut text = read(path).map_err(|error| format!("cannot read {path}: {error}"))?;
            if text != *held && !RELOADED.into_iter().any(is_of) {
                return Err(format!("runs with an old {path}"));
            }
            let is_proxy = path.ends_with("/health.pem")
                || is_of("--proxy-client-cert-file")
                || is_of("--requestheader-client-ca-file");
            let authority = if is_proxy {
                &keys.proxy_ca
            } else {
                &keys.cluster_ca
            };
            let is_authority = |pem: &str| {
                certificates_from_pem(pem).is_ok_and(|all| all == [authority[..].into()])
            };
            if let Ok((trusted, own)) = login(&text) {
                if !is_authority(&trusted) {
                    return Err(format!("trusts another CA in {path}"));
                }
                text = own;
            }
            let is_good = || {
                Credential::from_pem(text.as_bytes(), authority)
                    .is_some_and(|own| is_fresh(own.validity))
            };
            if text.contains("BEGIN CERTIFICATE") && !is_authority(&text) && !is_good() {
                return Err(format!("has an old or foreign certificate in {path}"));
            }
        }
        Ok(())
    }
}

pub(super) fn flag<'a>(arguments: &'a [String], name: &str) -> &'a str {
    let mut values = arguments.iter().filter_map(|it| it.strip_prefix(name));
    values
        .find_map(|it| it.strip_prefix('='))
        .unwrap_or_default()
}

pub(super) fn read(path: &str) -> io::Result<String> {
    let bytes = runtime::disk().read(Path::new(path))?;
    String::from_utf8(bytes.ok_or(io::ErrorKind::NotFound)?).map_err(io::Error::other)
}

/// The embedded file that a kubeconfig has under `key`.
fn embedded(config: &str, key: &str) -> io::Result<String> {
    let value = config.split_once(key).and_then(|it| it.1.split('"').nth(2));
    let bytes = BASE64.decode(value.ok_or(io::ErrorKind::InvalidData)?);
    String::from_utf8(bytes.map_err(io::Error::other)?).map_err(io::Error::other)
}

/// The CA of a kubeconfig, and its certificate with its key.
pub(super) fn login(config: &str) -> io::Result<(String, String)> {
    let own = embedded(config, "client-certificate-data")? + &embedded(config, "client-key-data")?;
    Ok((embedded(config, "certificate-authority-data")?, own))
}
