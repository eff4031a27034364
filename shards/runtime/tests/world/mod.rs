//! Machines made of a closure, and what tests need to run and watch them.

#![allow(dead_code, unreachable_pub)] // Every test file uses a part of it.

pub mod secure;

use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use api::{Effect, Effects, Event, Machine, Now, ShardId, SocketEffect, Token};
use runtime::{Backend, MachineFactory, Node, NodeSpec, Settings, ThreadSpec};

/// Longer than anything here takes: a test that waits so long has failed.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The bytes that a socket has ready, up to `count`. With a read timeout the call is not restarted
/// after a signal or a ring's teardown.
pub fn peek(stream: &std::net::TcpStream, count: usize) -> usize {
    let peek = || rustix::net::recv(stream, &mut vec![0; count][..], rustix::net::RecvFlags::PEEK);
    rustix::io::retry_on_intr(peek).expect("peeks").0
}

/// Names the backend of a test process, and of those that it starts.
pub const BACKEND_VARIABLE: &str = "CORELANE_TEST_BACKEND";

/// The backend of this process's nodes. It is never left to the fallback.
pub fn backend() -> Backend {
    let name = std::env::var(BACKEND_VARIABLE);
    name.map_or(Backend::IoUring, |name| Backend::from_name(&name).expect("a backend's name"))
}

/// Every test file includes this module, so all their tests run again in a second process.
#[test]
fn all_tests_pass_on_the_other_backends() {
    for other in Backend::ALL.into_iter().filter(|other| other.is_built() && *other != backend()) {
        let output = std::process::Command::new(std::env::current_exe().expect("a path"))
            .args(["--skip", "on_the_other_backends", "--test-threads=1"])
            .env(BACKEND_VARIABLE, other.name())
            .output()
            .expect("the tests start");
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        let has_passed = output.status.success() && !stdout.contains("ok. 0 passed");
        assert!(has_passed, "on {other}:\n{stdout}\n{stderr}");
    }
}

/// What a scripted machine does with an event.
pub trait Script: FnMut(Now, Event<u64>, &mut Effects<u64>) + Send + 'static {}
impl<F: FnMut(Now, Event<u64>, &mut Effects<u64>) + Send + 'static> Script for F {}

struct Scripted<F>(F);

impl<F: Script> Machine for Scripted<F> {
    type Message = u64;

    fn step(&mut self, now: Now, event: Event<u64>, effects: &mut Effects<u64>) {
        let stop = matches!(event, Event::Stop);
        (self.0)(now, event, effects);
        if stop {
            effects.push(Effect::Stopped);
        }
    }
}

/// A machine that does what `script` says, and stops when it is asked to.
pub fn machine(script: impl Script) -> MachineFactory<u64> {
    Box::new(move || Box::new(Scripted(script)))
}

/// Starts a node with a thread for each list of machines; shards are numbered in order.
pub fn start(threads: Vec<Vec<MachineFactory<u64>>>, settings: Settings) -> Node {
    let mut shard = 0..;
    let threads = threads
        .into_iter()
        .enumerate()
        .map(|(index, machines)| ThreadSpec {
            name: format!("test-{index}"),
            core: None,
            machines: machines
                .into_iter()
                .map(|machine| (ShardId(shard.next().expect("endless")), machine))
                .collect(),
        })
        .collect();
    let settings = Settings { backend: Some(backend()), ..settings };
    Node::start(NodeSpec { threads, settings }).expect("starts")
}

/// Stops a node and expects an end in order.
pub fn stop(node: Node) {
    node.stop();
    node.wait().expect("ends in order");
}

/// The token of the listener of [`listener`].
pub const LISTENER: Token = Token::from_bits(7 << 32);

/// Listens on a free port, tells which, and hands connections to the shards in turn.
pub fn listener(shards: u16) -> (impl Script, Receiver<SocketAddr>) {
    listener_with(shards, None)
}

/// The same with the TLS settings of this name, if any.
pub fn listener_with(
    shards: u16,
    tls: Option<&'static str>,
) -> (impl Script, Receiver<SocketAddr>) {
    let (told, address) = channel();
    let mut accepted = 0;
    let script = move |_now: Now, event: Event<u64>, effects: &mut Effects<u64>| match event {
        Event::Started => effects.socket(SocketEffect::Listen {
            token: LISTENER,
            address: "127.0.0.1:0".parse().expect("an address"),
            backlog: 1000,
            tls: tls.map(Into::into),
        }),
        Event::Listening { token, result } => {
            assert_eq!(token, LISTENER);
            told.send(result.expect("a free port")).expect("the test waits");
        }
        Event::Accepted { token, socket, .. } => {
            assert_eq!(token, LISTENER);
            let to = ShardId(accepted % shards);
            accepted += 1;
            effects.socket(SocketEffect::HandOver { socket, to, listener: 3 });
        }
        _ => {}
    };
    (script, address)
}

/// Sends back what it receives.
pub fn echo(event: &Event<u64>, effects: &mut Effects<u64>) {
    if let Event::Received { socket, bytes } = event {
        let parts = vec![api::Part::Bytes(bytes.clone())];
        effects.socket(SocketEffect::Send { socket: *socket, parts });
    }
}

/// The next thing that a machine tells the test.
pub fn next<T>(receiver: &Receiver<T>) -> T {
    receiver.recv_timeout(PATIENCE).expect("a machine tells something")
}

/// A way for a machine to tell the test something.
pub fn told<T>() -> (Sender<T>, Receiver<T>) {
    channel()
}
