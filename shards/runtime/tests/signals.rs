//! Graceful shutdown on signals. The test harness is not used, because its threads do not block
//! signals, so one could kill the process.

#![allow(clippy::disallowed_methods, clippy::print_stdout)] // This test performs real I/O.

mod fixture;

use std::io::{BufRead, BufReader};
use std::process::{Command, ExitCode, Stdio};

use fixture::machine;
use io_api::{Effect, Effects, Event};
use runtime::{Backend, NodeSpec, Settings, ThreadSpec, run};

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
            signal_stops_the_node_gracefully(backend, signal);
        }
        sigxfsz_is_ignored(backend);
        run_returns_a_machine_failure(backend);
    }
    println!("signals: ok");
    ExitCode::SUCCESS
}

fn node(role: &str) -> ExitCode {
    let fails = role == "node-fails";
    let script = machine(move |_, event, effects: &mut Effects<u64>| match event {
        Event::Started if fails => {
            effects.push(Effect::Fail { message: "Fatal error.".to_owned() });
        }
        Event::Started => println!("started"),
        Event::Stop => println!("stopping"),
        _ => {}
    });
    let name = "data-0".to_owned();
    let threads = vec![ThreadSpec { name, core: None, machine: script }];
    let settings = Settings { backend: Some(fixture::backend()), ..fixture::secure::settings() };
    match run(NodeSpec { threads, settings }) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            println!("{message}");
            ExitCode::FAILURE
        }
    }
}

fn child(backend: Backend, role: &str) -> (std::process::Child, impl Iterator<Item = String>) {
    // The tests themselves may run under `nohup`.
    let mut command = Command::new("env");
    command.arg("--default-signal=HUP").arg(std::env::current_exe().expect("a path"));
    command.env(fixture::BACKEND_VARIABLE, backend.name());
    let mut child = command.arg(role).stdout(Stdio::piped()).spawn().expect("starts");
    let stdout = child.stdout.take().expect("piped");
    (child, BufReader::new(stdout).lines().map_while(Result::ok))
}

fn signal_stops_the_node_gracefully(backend: Backend, signal: &str) {
    let (mut child, mut lines) = child(backend, "node-runs");
    assert_eq!(lines.next().as_deref(), Some("started"));
    let pid = child.id().to_string();
    assert!(Command::new("kill").args(["-s", signal, &pid]).status().expect("runs").success());
    assert_eq!(lines.next().as_deref(), Some("stopping"));
    assert!(child.wait().expect("ends").success(), "SIG{signal} ended the process");
}

fn sigxfsz_is_ignored(backend: Backend) {
    let (mut child, mut lines) = child(backend, "node-runs");
    assert_eq!(lines.next().as_deref(), Some("started"));
    let pid = child.id().to_string();
    for signal in ["XFSZ", "TERM"] {
        assert!(Command::new("kill").args(["-s", signal, &pid]).status().expect("runs").success());
    }
    assert_eq!(lines.next().as_deref(), Some("stopping"));
    assert!(child.wait().expect("ends").success(), "SIGXFSZ ended the process");
}

fn run_returns_a_machine_failure(backend: Backend) {
    let (mut child, mut lines) = child(backend, "node-fails");
    assert_eq!(lines.next().as_deref(), Some("Fatal error."));
    assert_eq!(child.wait().expect("ends").code(), Some(1));
}
