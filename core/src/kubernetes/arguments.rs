//! The operator's further arguments for programs, written `PROGRAM:--FLAG=VALUE`.
//!
//! They follow the node's own arguments. So they replace a single value, and extend a list.

use super::host::Program;

/// The flag with which the operator takes the encryption of Secrets over.
pub(super) const ENCRYPTION: &str = "encryption-provider-config";

/// The flags on which the node relies. A program would accept another value, and then lose its
/// data, its identity or its probes.
const RESERVED: [&str; 16] = [
    "advertise-address",
    "anonymous-auth",
    "authorization-config",
    "authorization-policy-file",
    "client-ca-file",
    "etcd-prefix",
    "etcd-servers",
    "hostname-override",
    "kubeconfig",
    "leader-elect",
    "leader-elect-resource-name",
    "leader-elect-resource-namespace",
    "node-ip",
    "secure-port",
    "service-account-signing-key-file",
    "service-cluster-ip-range",
];

/// One argument of one program.
#[derive(Clone, Copy, Debug)]
pub struct Argument<'a> {
    pub(super) program: Program,
    /// What the program gets.
    text: &'a str,
}

impl<'a> Argument<'a> {
    /// Reads an argument. Only its program can judge the flag and the value.
    ///
    /// # Errors
    /// When the form is wrong, or the node relies on the flag.
    pub fn parse(typed: &'a str) -> Result<Self, String> {
        let (name, text) = typed.split_once(':').unwrap_or_default();
        let program = Program::ALL.into_iter().find(|it| it.name() == name);
        let is_flag = text.starts_with('-') && !text.contains(char::is_control);
        match program.map(|program| Self { program, text }) {
            Some(argument) if RESERVED.contains(&argument.flag().as_str()) => Err(format!(
                "{typed:?}: the node relies on its own value of this flag"
            )),
            Some(argument) if is_flag && !argument.flag().is_empty() => Ok(argument),
            _ => Err(format!(
                "{typed:?}: write PROGRAM:--FLAG=VALUE, with one of {}",
                Program::ALL.map(Program::name).join(", ")
            )),
        }
    }

    /// Whether `typed` sets the same flag of the same program.
    #[must_use]
    pub fn has_flag_of(self, typed: &str) -> bool {
        Argument::parse(typed)
            .is_ok_and(|it| (it.program, it.flag()) == (self.program, self.flag()))
    }

    /// The name of the flag. The programs read an underscore as a dash.
    fn flag(self) -> String {
        let flag = self.text.split('=').next().unwrap_or_default();
        flag.trim_start_matches('-').replace('_', "-")
    }
}

/// The arguments that `program` gets from a list.
pub(super) fn of(list: &[String], program: Program) -> impl Iterator<Item = &str> {
    let all = list.iter().filter_map(|it| Argument::parse(it).ok());
    all.filter(move |it| it.program == program)
        .map(|it| it.text)
}

/// Whether a list sets [`ENCRYPTION`].
pub(super) fn sets_encryption(list: &[String]) -> bool {
    list.iter()
        .any(|it| Argument::parse(it).is_ok_and(|it| it.flag() == ENCRYPTION))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_needs_a_program_and_a_flag_on_which_the_node_does_not_rely() {
        for typed in [
            "--v=2",
            "etcd:--v",
            "kubelet:v=2",
            "kubelet:--",
            "kubelet:--node_ip=::1",
        ] {
            assert!(Argument::parse(typed).is_err(), "{typed}");
        }
        let argument = Argument::parse("kubelet:--max-pods=a:b").unwrap();
        assert!(argument.has_flag_of("kubelet:--max_pods"));
        assert!(!argument.has_flag_of("coredns:--max-pods"));
    }
}
