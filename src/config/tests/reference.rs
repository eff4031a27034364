//! Generates `docs/configuration.md` from the key tables and from what the other crates read.
//!
//! A key is honoured if production code outside this crate names it or reads its typed field.
//! Every other key needs a reason in `ignored_keys.txt`, as does a key that is read but accepts
//! only Kafka's built-in values. Each of Corelane's own keys needs a meaning in
//! `corelane_keys.txt`.
#![allow(clippy::disallowed_methods, reason = "the test reads the source tree")]

use std::fs;
use std::path::Path;

use base::SortedSet;
use regex::Regex;

use crate::broker::{ignores_updates, is_used};
use crate::key::{BROKER, BROKER_DYNAMIC, CORELANE, Default, GROUP, Key, TOPIC, Table, Update};
use crate::policy;

const BROKER_TABLES: [&Table; 3] = [&BROKER, &BROKER_DYNAMIC, &CORELANE];
const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p config reference";
/// The start of the keys that Kafka does not have.
const OWN_PREFIX: &str = "corelane.";

/// Fields and methods that are computed from keys instead of being declared with one.
const DERIVED: &[(&str, &[&str])] = &[
    ("node_id", &["node.id", "broker.id"]),
    ("roles", &["process.roles"]),
    ("listeners", &["listeners", "listener.security.protocol.map"]),
    ("advertised_listeners", &["advertised.listeners"]),
    ("controller_listener", &["controller.listener.names"]),
    ("inter_broker_listener", &["inter.broker.listener.name", "security.inter.broker.protocol"]),
    ("quorum_voters", &["controller.quorum.voters"]),
    ("quorum_bootstrap_servers", &["controller.quorum.bootstrap.servers"]),
    ("log_dirs", &["log.dirs", "log.dir"]),
    ("metadata_log_dir", &["metadata.log.dir"]),
    ("connection_limits", &["max.connections.per.ip.overrides"]),
    ("listen_backlog", &["socket.listen.backlog.size"]),
    ("is_cordoned", &["cordoned.log.dirs"]),
    ("selects_replicas_by_rack", &["replica.selector.class"]),
    ("remote_log_storage_system_enable", &["remote.log.metadata.manager.impl.prefix"]),
    ("segment_bytes", &["internal.segment.bytes"]),
];

const INTRODUCTION: &str = "\
# Configuration reference

Corelane knows every broker, topic and group config of Apache Kafka 4.4.0, with Kafka's \
type, default
and validation. Each has one of four statuses:

| Status | Meaning |
|---|---|
| [Honoured](#honoured) | It takes effect. A config of Kafka means the same as there, apart from \
the listed [differences](differences.md). |
| [Restricted](#restricted) | It selects a Java implementation, and only Kafka's built-in \
ones work. |
| [Irrelevant](#irrelevant) | It tunes a part of Kafka that Corelane does not have. |
| [Unsupported](#unsupported) | Its feature is missing. |

A node logs a warning for irrelevant and unsupported broker configs. Such topic and group \
configs, and
all client metrics configs, are validated and stored. Brokers warn when one is set and at startup.

Corelane also has [configs of its own](#corelanes-own-configs), whose names start with `corelane.`.
";

const OWN_HEADING: &str = "\
### Corelane's own configs

Set these in `server.properties`, and restart the node. If *Dynamic* is `cluster`,
`corelane cluster config --set KEY=VALUE` changes the value for the whole cluster without a restart.

| Config | Type | Default | Dynamic | Meaning |
|---|---|---|---|---|
";

const GROUP_HEADING: &str = "\
### Group configs

Set these with `corelane cluster config --group GROUP --set KEY=VALUE`. The pages on
[consumer](groups.md#settings), [share](share_groups.md) and [streams](streams_groups.md#settings) \
groups
explain their use.
";

#[test]
fn the_reference_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md");
    let page = page(&read_keys());
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, &page).expect("the page is writable");
    }
    let stored = fs::read_to_string(&path).expect("the page exists");
    assert!(stored == page, "docs/configuration.md is stale: run `{UPDATE}`");
}

#[test]
fn the_startup_warning_covers_exactly_the_keys_that_are_not_read() {
    let read = read_keys();
    let mut wrong: Vec<&str> = sorted(&BROKER_TABLES).iter().map(|key| key.name).collect();
    wrong.retain(|name| is_used(name) != read.contains(name));
    assert!(wrong.is_empty(), "`is_used` disagrees with what the code reads: {wrong:?}");
}

#[test]
fn the_warning_covers_exactly_the_topic_and_group_keys_that_are_not_read() {
    let read = read_keys();
    let topics = TOPIC.keys().iter().map(|key| (key.name, crate::is_ignored_for_topics(key.name)));
    let groups = GROUP.keys().iter().map(|key| (key.name, crate::is_ignored_for_groups(key.name)));
    let wrong: Vec<_> = topics.chain(groups).filter(|it| it.1 == read.contains(it.0)).collect();
    assert!(wrong.is_empty(), "the lists disagree with what the code reads: {wrong:?}");
}

#[test]
fn exactly_the_keys_that_corelane_adds_have_a_meaning() {
    let mut expected: Vec<String> = CORELANE.keys().iter().map(|key| key.name.to_owned()).collect();
    for key in TOPIC.keys().iter().chain(GROUP.keys()) {
        if key.name.starts_with(OWN_PREFIX) {
            expected.push(key.name.to_owned());
        }
    }
    expected.push(format!("{}NAME", policy::KEY_PREFIX));
    expected.sort();
    let listed: Vec<&str> = meanings().into_iter().map(|(name, _)| name).collect();
    assert_eq!(listed, expected, "corelane_keys.txt must list each key once, in sorted order");
}

/// The key and the meaning in each line of `corelane_keys.txt`.
fn meanings() -> Vec<(&'static str, &'static str)> {
    let lines = include_str!("corelane_keys.txt").lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split_once(" | ").expect("a line has two columns")).collect()
}

/// A line of `ignored_keys.txt`.
struct Reason {
    status: &'static str,
    patterns: &'static str,
    text: &'static str,
}

impl Reason {
    fn all() -> impl Iterator<Item = Reason> {
        let lines = include_str!("ignored_keys.txt").lines().filter(|line| !line.starts_with('#'));
        lines.map(|line| match line.split(" | ").collect::<Vec<_>>()[..] {
            [status, patterns, text] => Reason { status, patterns, text },
            _ => panic!("expected three columns: {line}"),
        })
    }

    fn covers(&self, name: &str) -> bool {
        self.patterns.split(' ').any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == pattern,
        })
    }
}

/// The keys whose values take effect: the honoured and the restricted ones.
fn read_keys() -> SortedSet<&'static str> {
    let mut words = SortedSet::new();
    for directory in ["src", "shards/login", "shards/remote_store", "shards/tls"] {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        collect_words(&root.join(directory), &mut words);
    }
    let mut fields: Vec<(&str, &str)> = Vec::new();
    for (source, declaration) in [
        (include_str!("../broker.rs"), r#"(?<field>\w+): \S+ =\s+"(?<key>[^"]+)","#),
        (include_str!("../topic.rs"), r"/// `(?<key>[^`]+)`.*\s+pub (?<field>\w+):"),
    ] {
        for found in Regex::new(declaration).expect("a valid pattern").captures_iter(source) {
            let part = |name| found.name(name).expect("the group is mandatory").as_str();
            fields.push((part("field"), part("key")));
        }
    }
    fields.extend(DERIVED.iter().flat_map(|(field, keys)| keys.iter().map(|key| (*field, *key))));
    fields.retain(|(field, _)| words.contains(&format!(".{field}")));
    let mut read = all_names();
    read.retain(|name| words.contains(&format!("\"{name}\"")));
    read.extend(fields.iter().map(|(_, key)| key));
    // Settings that all group types share are read by their suffix, such as `.session.timeout.ms`.
    let is_read_by_suffix = |name: &&str| {
        name.split_once('.').is_some_and(|(_, suffix)| words.contains(&format!("\".{suffix}\"")))
    };
    read.extend(GROUP.keys().iter().map(|key| key.name).filter(is_read_by_suffix));
    for key in TOPIC.keys() {
        if read.contains(key.name) {
            read.extend(key.synonyms.iter().map(|(name, _)| name));
        }
    }
    for reason in Reason::all().filter(|reason| reason.status == "refused") {
        read.retain(|name| !reason.covers(name));
    }
    read
}

/// Collects `.field` accesses and `"key"` literals from production code. `corelane dev` is skipped
/// because it only sets configs.
fn collect_words(directory: &Path, words: &mut SortedSet<String>) {
    let word = Regex::new(r#"//.*|"[a-z0-9.]+"|\.[a-z0-9_]+"#).expect("a valid pattern");
    let mut paths = vec![directory.to_owned()];
    while let Some(path) = paths.pop() {
        let stem = path.file_stem().unwrap_or_default();
        if stem == "tests" || stem == "dev" || path.ends_with("src/config") {
            continue;
        }
        if path.is_dir() {
            let entries = fs::read_dir(&path).expect("the directory is readable");
            paths.extend(entries.map(|entry| entry.expect("a directory entry").path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).expect("the file is readable");
            let code = source.split("mod tests {").next().unwrap_or_default();
            words.extend(word.find_iter(code).map(|found| found.as_str().to_owned()));
        }
    }
}

fn page(read: &SortedSet<&'static str>) -> String {
    let mut honoured = read.clone();
    let mut ignored: SortedSet<_> = all_names().difference(read).copied().collect();
    let (mut restricted, mut irrelevant, mut unsupported) = <(String, String, String)>::default();
    for reason in Reason::all() {
        let (names, table) = match reason.status {
            "restricted" => (&mut honoured, &mut restricted),
            "irrelevant" => (&mut ignored, &mut irrelevant),
            "unsupported" | "refused" => (&mut ignored, &mut unsupported),
            status => panic!("unknown status in ignored_keys.txt: {status}"),
        };
        let keys = code_list(names.iter().copied().filter(|name| reason.covers(name)));
        assert!(!keys.is_empty(), "obsolete line in ignored_keys.txt: {}", reason.patterns);
        names.retain(|name| !reason.covers(name));
        *table += &format!("| {} | {keys} |\n", reason.text);
    }
    assert!(ignored.is_empty(), "not read, and not in ignored_keys.txt: {ignored:?}");
    let mut classes = honoured.clone();
    classes.retain(|name| name.ends_with(".class") || name.ends_with(".class.name"));
    assert!(classes.is_empty(), "a Java class cannot be honoured: {classes:?}");
    let header = "| Reason | Configs |\n|---|---|\n";
    format!(
        "{INTRODUCTION}\nGenerated by `{UPDATE}`.\n\n## Honoured\n\n{}\n\
         ## Restricted\n\n| Accepted values | Configs |\n|---|---|\n{restricted}\n\
         ## Irrelevant\n\n{header}{irrelevant}\n## Unsupported\n\n{header}{unsupported}",
        honoured_tables(&honoured)
    )
}

fn honoured_tables(honoured: &SortedSet<&'static str>) -> String {
    let mut text = "### Broker configs\n\n\
         *Dynamic* is the widest scope at which `corelane cluster config` can change the value.\n\n\
         | Config | Type | Default | Dynamic |\n|---|---|---|---|\n"
        .to_owned();
    let is_listed = |key: &Key| honoured.contains(key.name) && !key.name.starts_with(OWN_PREFIX);
    for key in sorted(&BROKER_TABLES).into_iter().filter(|key| is_listed(key)) {
        text += &row(key, scope(key));
    }
    text += &own_table();
    for (heading, table) in [("### Topic configs\n", &TOPIC), (GROUP_HEADING, &GROUP)] {
        text += &format!(
            "\n{heading}\n| Config | Type | Default | Inherits from |\n|---|---|---|---|\n"
        );
        for key in sorted(&[table]).into_iter().filter(|key| is_listed(key)) {
            text += &row(key, &code_list(key.synonyms.iter().map(|(name, _)| *name)));
        }
    }
    text
}

fn own_table() -> String {
    let mut text = format!("\n{OWN_HEADING}");
    for (name, meaning) in meanings() {
        if let Some(key) = CORELANE.get(name) {
            text += &row(key, &format!("{} | {meaning}", scope(key)));
        } else if let Some(key) = TOPIC.get(name) {
            text += &row(key, &format!("topic | {meaning}"));
        } else if let Some(key) = GROUP.get(name) {
            text += &row(key, &format!("group | {meaning}"));
        } else {
            assert!(policy::is_key(name), "obsolete line in corelane_keys.txt: {name}");
            // This row names a family of keys. As a link, it is not taken for one key by tidy.
            text += &format!("| [`{name}`](policies.md) | string |  | cluster | {meaning} |\n");
        }
    }
    text
}

/// The widest scope at which a broker config can change without a restart.
fn scope(key: &Key) -> &'static str {
    match key.update {
        Update::ReadOnly => "",
        _ if ignores_updates(key.name) => "stored but ignored",
        Update::PerBroker => "broker",
        Update::ClusterWide => "cluster",
    }
}

fn row(key: &Key, last: &str) -> String {
    let default = match key.default {
        Default::Required => "required".to_owned(),
        Default::Null | Default::Text("") => String::new(),
        Default::Text(text) => format!("`{text}`"),
    };
    format!("| `{}` | {} | {default} | {last} |\n", key.name, key.kind.name().to_lowercase())
}

fn code_list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn all_names() -> SortedSet<&'static str> {
    let keys = sorted(&BROKER_TABLES).into_iter().chain(TOPIC.keys()).chain(GROUP.keys());
    keys.map(|key| key.name).collect()
}

fn sorted(tables: &[&Table]) -> Vec<&'static Key> {
    let mut keys: Vec<&Key> = tables.iter().flat_map(|table| table.keys()).collect();
    keys.sort_by_key(|key| key.name);
    keys
}
