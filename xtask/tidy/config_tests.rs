//! Every honoured config needs a test of its effect.
//!
//! A test declares its configs in comments directly above it, such as
//! `// Tests configs (broker, dynamic): log.roll.ms log.roll.jitter.ms`.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use crate::tree::Tree;

/// The generated reference. A test of the crate `config` keeps it current.
const REFERENCE: &str = "docs/configuration.md";
const DECLARATION: &str = "// Tests configs (";

/// How a test sets a config, and the config's name. The first is `broker` for `server.properties`,
/// `dynamic` for a broker config that changes at runtime, `topic` or `group`.
type Case<'a> = (&'a str, &'a str);

/// Finds configs without a test, and declarations that no test supports.
pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let required = required(tree.text(REFERENCE).unwrap_or_default());
    let mut tested = BTreeSet::new();
    for (path, text) in tree.iter().filter(|(path, _)| path.ends_with(".rs")) {
        if !text.contains(DECLARATION) {
            continue;
        }
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        for (index, line) in lines.iter().enumerate() {
            let mut report = |message| findings.push(Finding::new(path, index + 1, message));
            let Some(declaration) = line.strip_prefix(DECLARATION) else { continue };
            if !is_active_test(&lines[index..]) {
                report("this declaration must precede a test that is not ignored".to_owned());
                continue;
            }
            let (kinds, names) = declaration.split_once("): ").unwrap_or((declaration, ""));
            for name in names.split(' ') {
                if !lines.iter().any(|line| !line.starts_with("//") && mentions(line, name)) {
                    report(format!("no code in this file sets `{name}`"));
                }
                for kind in kinds.split(", ") {
                    if !required.contains_key(&(kind, name)) {
                        report(format!("`{name}` is not an honoured {kind} config"));
                    }
                    tested.insert((kind, name));
                }
            }
        }
    }
    for ((kind, name), line) in required.into_iter().filter(|(case, _)| !tested.contains(case)) {
        let message = format!("no test of the effect of the {kind} config `{name}`");
        findings.push(Finding::new(REFERENCE, line, message));
    }
}

/// The cases that need a test, each with its line in the reference.
fn required(reference: &str) -> BTreeMap<Case<'_>, usize> {
    let lines = reference.lines().zip(1..).skip_while(|(line, _)| *line != "## Honoured").skip(1);
    let (mut required, mut kind) = (BTreeMap::new(), "");
    for (line, number) in lines.take_while(|(line, _)| !line.starts_with("## ")) {
        match line {
            "### Broker configs" => kind = "broker",
            "### Topic configs" => kind = "topic",
            "### Group configs" => kind = "group",
            _ => {}
        }
        let Some((name, rest)) = line.strip_prefix("| `").and_then(|it| it.split_once('`')) else {
            continue;
        };
        required.insert((kind, name), number);
        if kind == "broker" && matches!(rest.split('|').nth(3), Some(" cluster " | " broker ")) {
            required.insert(("dynamic", name), number);
        }
    }
    required
}

/// Whether the comments and attributes at the start of `lines` belong to a test that runs.
fn is_active_test(lines: &[&str]) -> bool {
    let header = || lines.iter().take_while(|it| it.starts_with("//") || it.starts_with("#["));
    header().any(|line| *line == "#[test]") && !header().any(|line| line.starts_with("#[ignore"))
}

/// Whether `line` has the name, possibly after a prefix such as that of a listener.
fn mentions(line: &str, name: &str) -> bool {
    let continues = |rest: &str| rest.starts_with(|c: char| c == '.' || c.is_alphanumeric());
    line.match_indices(name).any(|(at, _)| !continues(&line[at + name.len()..]))
}
