//! The operator's additions to the settings of the kubelet, containerd and DNS.
//!
//! The plan holds a copy of each drop-in. So a program that ends starts with the same settings
//! again, and a program without root needs no access to the operator's files.

use toml::{Table, Value};

use super::pods::DNS_ADDRESS;

/// The drop-ins of one machine. A later one overrides an earlier one.
#[derive(Clone, Debug, Default)]
pub struct DropIns {
    /// The name and the content of each `KubeletConfiguration`. The kubelet merges them.
    pub(super) kubelet: Vec<(String, String)>,
    containerd: Table,
    dns_directives: String,
    dns_servers: String,
    /// A line for each file that has no effect.
    pub refused: Vec<String>,
}

impl DropIns {
    /// The folders, each with the extensions of its files.
    pub const FOLDERS: [(&str, &[&str]); 3] = [
        ("kubelet.d", &["conf", "yaml"]),
        ("containerd.d", &["toml"]),
        ("coredns.d", &["override", "server"]),
    ];

    /// Adds a file of one of the [folders](Self::FOLDERS). Its program judges the content.
    ///
    /// # Errors
    /// When a file for containerd cannot be merged. Nothing of it is added then.
    pub fn add(&mut self, name: &str, text: &str) -> Result<(), String> {
        match name.rsplit('.').next() {
            Some("toml") => merge(&mut self.containerd, parse(text)?),
            Some("override") => self.dns_directives.extend([text, "\n"]),
            Some("server") => self.dns_servers += &bound(text),
            _ => self.kubelet.push((name.to_owned(), text.to_owned())),
        }
        Ok(())
    }

    /// The `generated` settings of containerd with the drop-ins, merged key by key. The `imports`
    /// of containerd 1.6 would replace a plugin's whole table, and with it the pod network.
    pub(super) fn containerd(&self, generated: String) -> String {
        match generated.parse::<Table>() {
            Ok(mut table) if !self.containerd.is_empty() => {
                merge(&mut table, self.containerd.clone());
                table.to_string()
            }
            _ => generated,
        }
    }

    /// The operator's directives, and each of the `defaults` that they do not replace. A default is
    /// a pair of the words that identify it and the rest.
    pub(super) fn dns_directives(&self, defaults: &[(&str, String)]) -> String {
        let mut all = self.dns_directives.clone();
        for (start, rest) in defaults {
            if !has_directive(&self.dns_directives, start) {
                all.extend(["    ", start, " ", rest, "\n"]);
            }
        }
        all
    }

    /// The operator's server blocks.
    pub(super) fn dns_servers(&self) -> &str {
        &self.dns_servers
    }
}

fn parse(text: &str) -> Result<Table, String> {
    // The whole error would quote the line, which may have a registry's password.
    let table = text.parse::<Table>().map_err(|error| {
        let before = text.get(..error.span().map_or(0, |span| span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        format!("line {line}: {}", error.message())
    })?;
    if table
        .get("version")
        .is_some_and(|it| it.as_integer() != Some(2))
    {
        return Err("write it for `version = 2`, which containerd 2 reads too".to_owned());
    }
    if table.contains_key("state")
        || table
            .get("grpc")
            .is_some_and(|it| it.get("address").is_some())
    {
        return Err("only the node sets `state` and `grpc.address`".to_owned());
    }
    Ok(table)
}

fn merge(base: &mut Table, more: Table) {
    for (key, value) in more {
        match (base.get_mut(&key), value) {
            (Some(Value::Table(old)), Value::Table(new)) => merge(old, new),
            (_, value) => drop(base.insert(key, value)),
        }
    }
}

/// The words of a Corefile's line, without its comment.
fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split_whitespace()
        .take_while(|word| !word.starts_with('#'))
}

fn has_directive(text: &str, start: &str) -> bool {
    let count = words(start).count();
    text.lines()
        .any(|line| words(line).take(count).eq(words(start)))
}

/// Binds each server block without a `bind` to the pods' address. Otherwise no query of a pod would
/// reach the block, and every other machine could use it as a resolver.
fn bound(servers: &str) -> String {
    let (mut all, mut block, mut depth) = (String::new(), String::new(), 0);
    for line in servers.lines() {
        let was_open = depth > 0;
        for word in words(line) {
            depth += i32::from(word == "{") - i32::from(word == "}");
        }
        if was_open && depth == 0 {
            let is_snippet = block.lines().any(|line| line.starts_with('('));
            if !is_snippet && !has_directive(&block, "bind") {
                block += &format!("    bind {DNS_ADDRESS}\n");
            }
            all += &std::mem::take(&mut block);
        }
        block.extend([line, "\n"]);
    }
    all + &block
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_in_of_containerd_keeps_the_other_keys_of_its_table() {
        let mut drop_ins = DropIns::default();
        drop_ins.add("1.toml", "[p.cri]\nb = 2\nc = 2").unwrap();
        drop_ins.add("2.toml", "version = 2\np.cri.c = 3").unwrap();
        for wrong in ["version = 3", "grpc.address = 'x'", "password = secret"] {
            let refused = drop_ins.add("3.toml", &format!("p.cri.a = 4\n{wrong}"));
            assert!(!refused.unwrap_err().contains("secret"));
        }
        let merged = drop_ins.containerd("[p.cri]\na = 1\nb = 1".to_owned());
        assert_eq!(merged, "version = 2\n\n[p.cri]\na = 1\nb = 2\nc = 3\n");
    }

    #[test]
    fn only_the_same_directive_replaces_a_default() {
        for (own, is_kept) in [
            (" forward  . a", false),
            ("forward lan a", true),
            ("# forward . a", true),
        ] {
            let mut drop_ins = DropIns::default();
            drop_ins.add("a.override", own).unwrap();
            let all = drop_ins.dns_directives(&[("forward .", "b".to_owned())]);
            assert_eq!((all.contains(own), all.contains(". b")), (true, is_kept));
        }
    }

    #[test]
    fn no_server_block_listens_on_all_addresses() {
        let open = "(s) {\nlog\n}\na {\nbind lo\n}\nb { # {\nhosts {\n}\n";
        let expected = format!("{open}    bind {DNS_ADDRESS}\n}}\n");
        assert_eq!(bound(&format!("{open}}}")), expected);
    }
}
