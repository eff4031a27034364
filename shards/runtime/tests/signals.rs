//! Signals end a node in order. A program without the test harness, since a signal that a thread of
//! the harness may take would end the process.

#![allow(clippy::disallowed_methods, clippy::print_stdout)] // A test is the world of the machines.

mod world;

use std::io::{BufRead, BufReader};
use std::process::{Command, ExitCode, Stdio};

use api::{Effect, Effects, Event, ShardId};
use runtime::{Backend, NodeSpec, RunError, Settings, ThreadSpec, run};
use world::machine;

fn main() -> ExitCode {
    if let Some(role) = std::env::args().nth(1).filter(|argument| argument.starts_with("node-")) {
        return node(&role);
    }
    // cargo-nextest asks for the list of tests, and of ignored tests, before it runs one.
    let has_flag = |flag: &str| std::env::args().any(|argument| argument == flag);
    if has_flag("--list") {
        if !has_flag("--ignored") {
            println!("signals: test");
        }
        return ExitCode::SUCCESS;
    }
    for backend in Backend::ALL.into_iter().filter(|it| it.is_built()) {
        for signal in ["TERM", "INT", "HUP"] {
            signal_ends_a_node_in_order(backend, signal);
        }
        a_limit_of_the_file_size_ends_no_node(backend);
        a_failure_is_an_error_of_run(backend);
    }
    println!("signals: ok");
    ExitCode::SUCCESS
}

fn node(role: &str) -> ExitCode {
    let fails = role == "node-fails";
    let script = machine(move |_, event, effects: &mut Effects<u64>| match event {
        Event::Started if fails => {
            effects.push(Effect::Fail { sentence: "It must not go on.".to_owned() });
        }
        Event::Started => println!("started"),
        Event::Stop => println!("stopping"),
        _ => {}
    });
    let name = "data-0".to_owned();
    let threads = vec![ThreadSpec { name, core: None, machines: vec![(ShardId(0), script)] }];
    let settings = Settings { backend: Some(world::backend()), ..world::secure::settings() };
    match run(NodeSpec { threads, settings }) {
        Ok(()) => ExitCode::SUCCESS,
        Err(RunError::Failed { sentence }) => {
            println!("{sentence}");
            ExitCode::FAILURE
        }
        Err(other) => panic!("{other}"),
    }
}

fn child(backend: Backend, role: &str) -> (std::process::Child, impl Iterator<Item = String>) {
    let mut command = Command::new(std::env::current_exe().expect("a path"));
    command.env(world::BACKEND_VARIABLE, backend.name());
    let mut child = command.arg(role).stdout(Stdio::piped()).spawn().expect("starts");
    let stdout = child.stdout.take().expect("piped");
    (child, BufReader::new(stdout).lines().map_while(Result::ok))
}

fn signal_ends_a_node_in_order(backend: Backend, signal: &str) {
    let (mut child, mut lines) = child(backend, "node-runs");
    assert_eq!(lines.next().as_deref(), Some("started"));
    let pid = child.id().to_string();
    assert!(Command::new("kill").args(["-s", signal, &pid]).status().expect("runs").success());
    assert_eq!(lines.next().as_deref(), Some("stopping"));
    assert!(child.wait().expect("ends").success(), "SIG{signal} ended the process");
}

fn a_limit_of_the_file_size_ends_no_node(backend: Backend) {
    let (mut child, mut lines) = child(backend, "node-runs");
    assert_eq!(lines.next().as_deref(), Some("started"));
    let pid = child.id().to_string();
    for signal in ["XFSZ", "TERM"] {
        assert!(Command::new("kill").args(["-s", signal, &pid]).status().expect("runs").success());
    }
    assert_eq!(lines.next().as_deref(), Some("stopping"));
    assert!(child.wait().expect("ends").success(), "SIGXFSZ ended the process");
}

fn a_failure_is_an_error_of_run(backend: Backend) {
    let (mut child, mut lines) = child(backend, "node-fails");
    assert_eq!(lines.next().as_deref(), Some("It must not go on."));
    assert_eq!(child.wait().expect("ends").code(), Some(1));
}
