//! The sandbox of a run: network, mount and PID namespaces of its own.
//!
//! `chaos run` starts itself again as the first process of these namespaces. When that process
//! ends, the kernel kills all nodes and removes all links, filter rules and mounts. The process
//! ends when its standard input does, and the outer process holds the other end. So nothing stays
//! behind, however the outer process ends, and no code has to clean up.

use std::ffi::OsStr;
use std::io;
use std::process::{Command, ExitStatus, Stdio};

use super::Program;

/// The variable that names the program under test inside of the sandbox.
const INSIDE: &str = "CHAOS_SANDBOX";
/// The options of `unshare` that create the namespaces.
const NAMESPACES: [&str; 6] = [
    "--net",
    "--mount",
    "--pid",
    "--fork",
    "--kill-child",
    "--mount-proc",
];
/// The directory over which a sandbox mounts its own files. Every Linux system has it.
pub(super) const ROOT: &str = "/dev/shm";

/// The means to start a sandbox on this machine.
#[derive(Debug, Clone)]
pub struct Sandbox {
    program: Program,
    has_user_namespace: bool,
}

impl Sandbox {
    /// Checks that this machine can run the program in a sandbox, with nftables if `filters`.
    ///
    /// # Errors
    /// With what is missing, and how to get it.
    pub fn probe(program: Program, filters: bool) -> Result<Self, String> {
        let needs = |what: &str, why: String| format!("the world processes needs {what}: {why}");
        let binary = match program {
            Program::Quorate(_) => "quorate (`cargo build --release`, or --target quorate=PATH)",
            Program::Etcd(_) => "the binary of etcd 3.7",
        };
        tool(program.path(), ["--version"]).map_err(|why| needs(binary, why))?;
        let tools = [
            ("unshare", "util-linux"),
            ("nsenter", "util-linux"),
            ("mount", "mount"),
            ("ip", "iproute2"),
        ];
        for (name, package) in tools
            .into_iter()
            .chain(filters.then_some(("nft", "nftables")))
        {
            let what = format!("Linux with `{name}` (package {package})");
            tool(name, ["-V"]).map_err(|why| needs(&what, why))?;
        }
        let mut sandbox = Self {
            program,
            has_user_namespace: false,
        };
        let mount = ["mount", "-t", "tmpfs", "chaos", ROOT];
        if sandbox.try_out(&mount).is_err() {
            sandbox.has_user_namespace = true;
            let what = "root with CAP_SYS_ADMIN, or user namespaces (see the sysctls \
                        user.max_user_namespaces and kernel.apparmor_restrict_unprivileged_userns)";
            sandbox.try_out(&mount).map_err(|why| needs(what, why))?;
        }
        let link = sandbox.try_out(&["ip", "link", "add", "type", "veth"]);
        link.map_err(|why| needs("the kernel module veth", why))?;
        if filters {
            let table = sandbox.try_out(&["nft", "add table inet chaos"]);
            table.map_err(|why| needs("the kernel module nf_tables", why))?;
        }
        Ok(sandbox)
    }

    fn options(&self) -> impl Iterator<Item = &'static str> + use<> {
        let user = self.has_user_namespace.then_some("--map-root-user");
        user.into_iter().chain(NAMESPACES)
    }

    fn try_out(&self, command: &[&str]) -> Result<String, String> {
        let mut arguments: Vec<&str> = self.options().collect();
        arguments.extend(command);
        tool("unshare", arguments)
    }

    /// Runs this program with its own arguments in a new sandbox, and waits for its end.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn repeat_command(&self) -> io::Result<ExitStatus> {
        let mut child = command("unshare")
            .args(self.options())
            .arg(std::env::current_exe()?)
            .args(std::env::args_os().skip(1))
            .env(INSIDE, self.program.to_string())
            .stdin(Stdio::piped())
            .spawn()?;
        // `wait` would close the pipe.
        let _pipe = child.stdin.take();
        child.wait()
    }
}

/// The program under test, if this process is the first one of a sandbox.
#[must_use]
pub fn program() -> Option<Program> {
    let named = std::env::var(INSIDE).ok();
    named.filter(|_| std::process::id() == 1)?.parse().ok()
}

/// Mounts the sandbox's own files, and ties its life to that of the outer process.
pub(super) fn furnish() -> Result<(), String> {
    std::thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(3);
    });
    tool("mount", ["-t", "tmpfs", "chaos", ROOT]).map(drop)
}

/// A command that finds the tools of administrators, and inherits no setting of a node.
pub(super) fn command(name: impl AsRef<OsStr>) -> Command {
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    let mut command = Command::new(name);
    command.env("PATH", path).stdin(Stdio::null());
    for (variable, _) in std::env::vars_os() {
        let text = variable.to_string_lossy();
        if text.starts_with("QUORATE_") || text.starts_with("ETCD_") {
            command.env_remove(&variable);
        }
    }
    command
}

/// Runs a tool and returns its output. The error names the tool, and has its message.
pub(super) fn tool<'a>(
    name: impl AsRef<OsStr>,
    arguments: impl IntoIterator<Item = &'a str>,
) -> Result<String, String> {
    let output = command(&name).args(arguments).output();
    let name = name.as_ref().display();
    let output = output.map_err(|error| format!("{name}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(format!("{name}: {}: {}", output.status, message.trim()))
}
