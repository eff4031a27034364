//! Getting a node to run: configuration files, `check`, the container entry point and packages.
//!
//! These are Corelane's own commands, so they run against it whatever the test target is.
#![allow(clippy::unwrap_used, reason = "a failed setup step fails the test")]

mod bitnami;
mod campaign;
mod chart;
mod check;
mod cluster_check;
mod container;
mod entry_point;
mod kubernetes;
mod loopback;
mod package;
mod podman;

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use blackbox::Running;
use serde_json::{Map, Value, json};
use yaml_rust2::{Yaml, YamlLoader};

/// The log line of a node that serves clients.
const RUNNING: &str = "the broker is running";

fn deploy(path: &str) -> PathBuf {
    xtask::workspace_root().join("deploy").join(path)
}

fn compose_services() -> Vec<Value> {
    let compose = parse_yaml(&std::fs::read_to_string(deploy("compose.yaml")).unwrap());
    compose[0]["services"].as_object().unwrap().values().cloned().collect()
}

/// The documents of a file, with merge keys resolved.
fn parse_yaml(file: &str) -> Vec<Value> {
    YamlLoader::load_from_str(file).unwrap().iter().map(to_json).collect()
}

fn to_json(yaml: &Yaml) -> Value {
    match yaml {
        Yaml::Hash(entries) => {
            let mut object = to_json(&yaml["<<"]).as_object().map_or_else(Map::new, Map::clone);
            let own = entries.iter().map(|(key, value)| (text(&to_json(key)), to_json(value)));
            object.extend(own.filter(|(key, _)| key != "<<"));
            object.into()
        }
        Yaml::Array(items) => items.iter().map(to_json).collect(),
        Yaml::String(text) | Yaml::Real(text) => json!(text),
        Yaml::Integer(number) => json!(number),
        Yaml::Boolean(flag) => json!(flag),
        Yaml::Alias(_) | Yaml::BadValue | Yaml::Null => Value::Null,
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("not a list: {value}"))
}

/// A command under `deploy/seccomp.json`, without the system calls that start with `denied`.
fn confined(program: impl AsRef<OsStr>, denied: Option<&str>) -> Command {
    let mut command = Command::new("python3");
    command.arg(xtask::workspace_root().join("tests/blackbox/python/seccomp.py"));
    command.arg(deploy("seccomp.json")).arg(denied.unwrap_or("-")).arg(program);
    command
}

/// Starts a node with its log on standard output, where [`Running::wait_for`] looks.
fn start_node(command: &Command) -> Running {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"exec "$0" "$@" 2>&1"#]).arg(command.get_program());
    shell.args(command.get_args());
    shell.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    if let Some(directory) = command.get_current_dir() {
        shell.current_dir(directory);
    }
    Running::start(&mut shell)
}
