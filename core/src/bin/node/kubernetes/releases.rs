//! The releases that `quorate kubernetes fetch` downloads: versions, locations and contents.
//!
//! `releases.sha256` has the sums that this program carries, as `fetch` prints them.

use crate::exit::{Exit, Failure};

/// The version of Kubernetes if the operator names none.
pub(crate) const KUBERNETES_VERSION: &str = "1.34.3";
const CONTAINERD_VERSION: &str = "1.7.33";
const RUNC_VERSION: &str = "1.3.4";
const CNI_VERSION: &str = "1.9.1";
const COREDNS_VERSION: &str = "1.15.0";

const SUMS: &str = include_str!("releases.sha256");

const KUBERNETES_PROGRAMS: [&str; 6] = [
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubectl",
    "kubelet",
    "kube-proxy",
];
const CONTAINERD_PROGRAMS: [&str; 3] = ["containerd", "containerd-shim-runc-v2", "ctr"];
const CNI_PLUGINS: [&str; 4] = ["bridge", "host-local", "loopback", "portmap"];

/// One file of a release.
#[derive(Debug)]
pub(crate) struct Download {
    /// The host and the path of the release.
    release: String,
    pub(crate) file: String,
    /// The file of the release that has the sum.
    sums: String,
    pub(crate) programs: Vec<Program>,
}

/// A program that a download provides.
#[derive(Debug)]
pub(crate) struct Program {
    /// The program's path in the archive, or the name of the downloaded file.
    pub(crate) source: String,
    /// The program's path in the directory of the programs.
    pub(crate) installed: String,
}

impl Download {
    /// The URL of the file, without a scheme.
    pub(crate) fn location(&self) -> String {
        format!("{}/{}", self.release, self.file)
    }

    /// The sum that this program carries for exactly this version and architecture.
    pub(crate) fn carried_sum(&self) -> Option<String> {
        let end = format!("  {}", self.location());
        SUMS.lines()
            .find_map(|line| line.strip_suffix(&end))
            .map(str::to_owned)
    }

    /// The URL of its sum, without a scheme.
    pub(crate) fn sums_location(&self) -> String {
        format!("{}/{}", self.release, self.sums)
    }

    /// Whether the file is a compressed tar archive.
    pub(crate) fn is_archive(&self) -> bool {
        [".tgz", ".tar.gz"]
            .iter()
            .any(|end| self.file.ends_with(end))
    }
}

/// Every file that a node with this version of Kubernetes needs.
pub(crate) fn downloads(kubernetes: &str, architecture: &str) -> Vec<Download> {
    let github =
        |project: &str, version: &str| format!("github.com/{project}/releases/download/v{version}");
    let programs = |names: &[&str], from: &str, to: &str| -> Vec<Program> {
        let program = |name| Program {
            source: format!("{from}{name}"),
            installed: format!("{to}{name}"),
        };
        names.iter().map(program).collect()
    };
    let mut all = Vec::from(KUBERNETES_PROGRAMS.map(|name| Download {
        release: format!("dl.k8s.io/release/v{kubernetes}/bin/linux/{architecture}"),
        file: name.to_owned(),
        sums: format!("{name}.sha256"),
        programs: programs(&[name], "", ""),
    }));
    let file = format!("containerd-static-{CONTAINERD_VERSION}-linux-{architecture}.tar.gz");
    all.push(Download {
        release: github("containerd/containerd", CONTAINERD_VERSION),
        sums: format!("{file}.sha256sum"),
        programs: programs(&CONTAINERD_PROGRAMS, "bin/", ""),
        file,
    });
    let file = format!("runc.{architecture}");
    all.push(Download {
        release: github("opencontainers/runc", RUNC_VERSION),
        sums: "runc.sha256sum".to_owned(),
        programs: vec![Program {
            source: file.clone(),
            installed: "runc".to_owned(),
        }],
        file,
    });
    let file = format!("cni-plugins-linux-{architecture}-v{CNI_VERSION}.tgz");
    all.push(Download {
        release: github("containernetworking/plugins", CNI_VERSION),
        sums: format!("{file}.sha256"),
        programs: programs(&CNI_PLUGINS, "", "cni/"),
        file,
    });
    let file = format!("coredns_{COREDNS_VERSION}_linux_{architecture}.tgz");
    all.push(Download {
        release: github("coredns/coredns", COREDNS_VERSION),
        sums: format!("{file}.sha256"),
        programs: programs(&["coredns"], "", ""),
        file,
    });
    all
}

/// This machine's processor, as the releases name it.
///
/// # Errors
/// For a processor that not all makers serve.
pub(crate) fn architecture() -> Result<&'static str, Failure> {
    match std::env::consts::ARCH {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        other => Err(Failure::new(
            Exit::Failed,
            format!("there are no releases for {other}: install the programs from packages"),
        )),
    }
}

/// Parses a version such as `1.34.3` or `v1.34.3`, and returns it without the letter.
pub(crate) fn version(typed: &str) -> Result<String, String> {
    let bare = typed.strip_prefix('v').unwrap_or(typed);
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    match bare.split('.').count() == 3 && bare.split('.').all(is_number) {
        true => Ok(bare.to_owned()),
        false => Err(format!("write a version like {KUBERNETES_VERSION}")),
    }
}

/// The sum of `file` in the output of `sha256sum`, in lower case. Other lines are ignored, such as
/// the signature around runc's list.
pub(crate) fn sum_of(list: &str, file: &str) -> Option<String> {
    list.lines().find_map(|line| {
        let (sum, path) = line.trim().split_once(' ')?;
        let name = path.trim_start_matches([' ', '*']).rsplit('/').next()?;
        let is_sum = sum.len() == 64 && sum.bytes().all(|it| it.is_ascii_hexdigit());
        (is_sum && name == file).then(|| sum.to_ascii_lowercase())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_carried_sum_belongs_to_a_default_version() {
        let all = ["amd64", "arm64"].map(|it| downloads(KUBERNETES_VERSION, it));
        let sums = all.iter().flatten().filter_map(Download::carried_sum);
        assert_eq!(
            sums.filter(|sum| sum.len() == 64).count(),
            SUMS.lines().count()
        );
    }

    #[test]
    fn a_sum_belongs_to_the_whole_name_of_its_file() {
        let (a, b) = ("a".repeat(64), "B".repeat(64));
        let list = format!("Hash: SHA256\n\n{a}  runc.arm64\n{b} *out/runc.amd64\nabc  short\n");
        assert_eq!(sum_of(&list, "runc.arm64"), Some(a));
        assert_eq!(sum_of(&list, "runc.amd64"), Some("b".repeat(64)));
        for absent in ["runc", "amd64", "short", "SHA256"] {
            assert_eq!(sum_of(&list, absent), None, "{absent}");
        }
    }

    #[test]
    fn a_version_has_three_numbers_and_cannot_change_the_path() {
        assert_eq!(version("v1.34.3").unwrap(), "1.34.3");
        for typed in ["", "1.34", "1.34.", "1.34.3/x", "../1", "latest"] {
            assert!(version(typed).is_err(), "{typed}");
        }
    }
}
