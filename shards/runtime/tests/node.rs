//! Messages between machines, timers, and node startup and shutdown.

#![allow(clippy::disallowed_methods)] // These tests perform real I/O.

mod fixture;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use fixture::{TIMEOUT, listener, machine, next, start, stop};
use io_api::{Effect, Effects, Event, Instant, ShardId};
use runtime::{Backend, Node, NodeSpec, Settings, ThreadSpec, cores};

#[test]
fn lazy_messages_keep_their_order_and_a_full_lane_wakes_its_receiver() {
    const COUNT: u64 = 1_000;
    let (sender, done) = channel();
    let client = machine(|_, event, effects: &mut Effects<u64>| match event {
        Event::Started => (0..COUNT).for_each(|message| {
            let (to, lane) = (ShardId(1), io_api::Lane::Request);
            effects.push(Effect::Mesh { to, lane, is_lazy: true, message });
        }),
        Event::Mesh { from, .. } => effects.request(from, COUNT),
        _ => {}
    });
    let mut expected = 0;
    let server = machine(move |_, event, effects: &mut Effects<u64>| {
        let Event::Mesh { from, message } = event else { return };
        assert_eq!(message, expected);
        expected += 1;
        if message == COUNT / 2 {
            effects.reply(from, 0);
        } else if message == COUNT {
            sender.send(()).expect("the test waits");
        }
    });
    let settings = Settings { lane_slots: 8, ..Settings::default() };
    let node = start(vec![client, server], settings);
    next(&done);
    stop(node);
}

#[test]
fn requests_and_replies_keep_their_order_through_full_lanes() {
    const COUNT: u64 = 20_000;
    let (sender, done) = channel();
    let (mut requested, mut replied) = (0, 0);
    let client = machine(move |_, event, effects: &mut Effects<u64>| {
        if let Event::Mesh { from, message } = event {
            assert_eq!((from, message), (ShardId(1), replied * 2));
            replied += 1;
        }
        // More in flight than the lane has slots.
        while requested < COUNT && requested - replied < 100 {
            effects.request(ShardId(1), requested);
            requested += 1;
        }
        if replied == COUNT {
            sender.send(()).expect("the test waits");
            replied += 1;
        }
    });
    let server = machine(|_, event, effects: &mut Effects<u64>| {
        if let Event::Mesh { from, message } = event {
            effects.reply(from, message * 2);
        }
    });
    let node = start(vec![client, server], Settings { lane_slots: 8, ..Settings::default() });
    next(&done);
    stop(node);
}

/// Each round waits for a socket, a disk thread, a timer and another core.
#[test]
fn a_polling_core_neither_sleeps_nor_runs_turns_between_its_inputs() {
    const ROUNDS: u64 = 20;
    let ((mut listen, address), mut client) = (listener(1), None);
    let polling = machine(move |now, event, effects: &mut Effects<u64>| match event {
        Event::Received { socket, bytes } => {
            client = Some(Event::Received { socket, bytes });
            let (token, path) = (io_api::Token::NONE, std::env::temp_dir());
            effects.push(Effect::File(io_api::FileEffect::Space { token, path }));
        }
        Event::File { .. } => effects.push(Effect::WakeAt(now.mono + Duration::from_millis(2))),
        Event::WakeUp => effects.request(ShardId(1), 0),
        Event::Mesh { .. } => fixture::echo(client.as_ref().expect("a request"), effects),
        event => listen(now, event, effects),
    });
    let sleeping = machine(|_, event, effects: &mut Effects<u64>| {
        if let Event::Mesh { from, message } = event {
            effects.reply(from, message);
        }
    });
    let settings = Settings { polling_shards: 1, ..Settings::default() };
    let node = start(vec![polling, sleeping], settings);
    let mut stream = fixture::connect(next(&address));
    for _ in 0..ROUNDS {
        stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0])).unwrap();
        // On a busy machine, the core pauses its polling after a few rounds.
        let counters = node.counters()[0].1;
        assert!(counters.sleeps == 0 || counters.polling_pauses > 0, "{counters:?}");
    }
    let counters = node.counters();
    assert!(counters[0].1.turns < 25 * ROUNDS && counters[1].1.polls == 0, "{counters:?}");
    stop(node);
}

#[test]
fn a_backlog_that_overflows_ends_the_node() {
    let sender = machine(|_, event, effects: &mut Effects<u64>| {
        if let Event::Started = event {
            (0..1_000).for_each(|n| effects.request(ShardId(1), n));
        }
    });
    // The receiver is too slow to drain the lane during the burst.
    let receiver = machine(|_, _, _: &mut Effects<u64>| {
        thread::sleep(Duration::from_millis(10));
    });
    let node = start(
        vec![sender, receiver],
        Settings { lane_slots: 4, lane_backlog_max: 4, ..Settings::default() },
    );
    let overflow = "the Request lane from shard 0 to shard 1 overflows";
    let error = node.wait().expect_err("a panic");
    assert_eq!(error.split_once(" panicked: ").map(|it| it.1), Some(overflow), "{error}");
}

#[test]
fn latest_posted_message_is_delivered() {
    let (sender, seen) = channel();
    let poster = machine(|_, event, effects: &mut Effects<u64>| {
        if let Event::Started = event {
            (1..=100).for_each(|n| effects.push(Effect::Post { to: ShardId(1), message: n }));
        }
    });
    let receiver = machine(move |_, event, _: &mut Effects<u64>| {
        if let Event::Mesh { from: ShardId(0), message } = event {
            sender.send(message).expect("the test waits");
        }
    });
    let node = start(vec![poster, receiver], Settings::default());
    let mut last = 0;
    while last < 100 {
        let message = next(&seen);
        assert!(message > last);
        last = message;
    }
    stop(node);
    assert_eq!(seen.try_iter().count(), 0);
}

#[test]
fn a_shard_gets_its_own_messages_and_latest_post() {
    let (sender, seen) = channel();
    let script = machine(move |_, event, effects: &mut Effects<u64>| match event {
        Event::Started => {
            (1..=3).for_each(|n| effects.push(Effect::Post { to: ShardId(0), message: n }));
            effects.request(ShardId(0), 7);
        }
        Event::Mesh { from: ShardId(0), message } => sender.send(message).expect("the test waits"),
        _ => {}
    });
    let node = start(vec![script], Settings::default());
    assert_eq!([next(&seen), next(&seen)], [7, 3]);
    stop(node);
}

#[test]
fn timer_fires_once_at_its_deadline() {
    let (sender, woken) = channel();
    let script = machine(move |now, event, effects: &mut Effects<u64>| match event {
        Event::Started => {
            effects.push(Effect::WakeAt(now.mono + Duration::from_secs(3600)));
            // The later call replaces the earlier one.
            effects.push(Effect::WakeAt(now.mono + Duration::from_millis(30)));
            sender.send(now.mono).expect("the test waits");
        }
        Event::WakeUp => {
            sender.send(now.mono).expect("the test waits");
            effects.push(Effect::WakeAt(now.mono + Duration::from_millis(20)));
            effects.push(Effect::WakeAt(Instant::FAR_FUTURE));
        }
        _ => {}
    });
    let node = start(vec![script], Settings::default());
    let (begin, end) = (next(&woken), next(&woken));
    assert!(end >= begin + Duration::from_millis(30), "woken {:?} early", end.since(begin));
    assert!(woken.recv_timeout(Duration::from_millis(100)).is_err(), "cancelled, but woken");
    // A core with nothing to do sleeps.
    let turns = node.counters()[0].1.turns;
    thread::sleep(Duration::from_millis(100));
    assert!(node.counters()[0].1.turns - turns <= 1);
    stop(node);
}

#[test]
fn a_connection_that_moves_after_every_read_loses_no_byte() {
    let (mut listen, address) = listener(1);
    let (sender, ended) = channel();
    let mover = |to| {
        let (sender, mut stream) = (sender.clone(), Vec::new());
        move |event: &mut Event<u64>, effects: &mut io_api::Effects<u64>| match event {
            Event::Received { socket, bytes } => {
                stream.extend_from_slice(bytes);
                let state = Box::new(std::mem::take(&mut stream));
                effects.socket(io_api::SocketEffect::Move {
                    socket: *socket,
                    to: ShardId(to),
                    state,
                });
            }
            Event::Moved { state, .. } => stream.append(state.downcast_mut().unwrap()),
            Event::Closed { .. } => sender.send(stream.clone()).unwrap(),
            _ => {}
        }
    };
    let [mut first, mut second, mut third] = [1, 2, 0].map(mover);
    let first = machine(move |now, mut event, effects| {
        first(&mut event, effects);
        listen(now, event, effects);
    });
    let second = machine(move |_, mut event, effects| second(&mut event, effects));
    let third = machine(move |_, mut event, effects| third(&mut event, effects));
    let node = start(vec![first, second, third], Settings::default());
    let sent: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_be_bytes).collect();
    TcpStream::connect(next(&address)).unwrap().write_all(&sent).unwrap();
    assert!(next(&ended) == sent);
    stop(node);
}

#[test]
fn a_connection_handed_to_a_full_shard_is_reported_as_closed() {
    let (mut listen, address) = listener(1);
    let (sender, events) = channel();
    let first = machine(move |now, event, effects| match event {
        Event::Accepted { socket, .. } => {
            effects.socket(io_api::SocketEffect::HandOver { socket, to: ShardId(1), listener: 3 });
        }
        event => listen(now, event, effects),
    });
    let second = machine(move |_, event, _| match event {
        Event::Opened { .. } => sender.send("opened").unwrap(),
        Event::Closed { .. } => sender.send("closed").unwrap(),
        _ => {}
    });
    let settings = Settings { connections_max: 1, ..Settings::default() };
    let node = start(vec![first, second], settings);
    let address = next(&address);
    let _kept = TcpStream::connect(address).unwrap();
    assert_eq!(next(&events), "opened");
    let _dropped = TcpStream::connect(address).unwrap();
    assert_eq!([next(&events), next(&events)], ["opened", "closed"]);
    stop(node);
}

#[test]
fn connections_are_handed_to_another_thread_and_stay_there() {
    let (mut listen, address) = listener(2);
    let (sender, opened) = channel();
    let first = machine(move |now, event, effects| match event {
        Event::Opened { .. } => panic!("connection {event:?} belongs to shard 1"),
        Event::Accepted { socket, .. } => {
            let to = ShardId(1);
            effects.socket(io_api::SocketEffect::HandOver { socket, to, listener: 3 });
        }
        event => listen(now, event, effects),
    });
    let second = machine(move |_, event, effects| {
        if let Event::Opened { socket, peer, listener, .. } = event {
            sender.send((socket, peer, listener)).expect("the test waits");
        }
        fixture::echo(&event, effects);
    });
    let node = start(vec![first, second], Settings::default());
    let address = next(&address);
    // More at once than the lane between the threads has slots.
    let mut streams: Vec<TcpStream> =
        (0..600).map(|_| TcpStream::connect(address).expect("connects")).collect();
    let mut sockets: Vec<_> = streams.iter().map(|_| next(&opened)).collect();
    for stream in &mut streams {
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream.write_all(b"hello").expect("writes");
        let mut echoed = [0; 5];
        stream.read_exact(&mut echoed).expect("reads");
        assert_eq!(&echoed, b"hello");
    }
    let peers: Vec<_> = streams.iter().map(|s| s.local_addr().expect("an address")).collect();
    assert!(sockets.iter().all(|(_, peer, listener)| peers.contains(peer) && *listener == 3));
    sockets.dedup_by_key(|(socket, ..)| *socket);
    assert_eq!(sockets.len(), 600);
    stop(node);
    let end = fixture::peek(&streams[0], 1);
    assert_eq!(end, 0, "a node that has stopped closes its connections");
}

#[test]
fn fail_effect_stops_the_node_with_its_message() {
    let failing = machine(|_, event, effects: &mut Effects<u64>| {
        if let Event::Started = event {
            effects.push(Effect::Fail { message: "The disk is broken.".to_owned() });
            // The other effects of the failing turn must be dropped.
            effects.request(ShardId(1), 1);
        }
    });
    let other = machine(|_, event, _| assert!(!matches!(event, Event::Mesh { .. })));
    let error = start(vec![failing, other], Settings::default()).wait().expect_err("a failure");
    assert_eq!(error, "The disk is broken.");
}

#[test]
fn panic_stops_the_node_and_is_reported() {
    let panicking = machine(|_, event, _: &mut Effects<u64>| {
        assert!(!matches!(event, Event::Started), "a bug");
    });
    let error = start(vec![panicking, machine(|_, _, _| {})], Settings::default())
        .wait()
        .expect_err("a panic");
    assert_eq!(error, "thread test-0 panicked: a bug");
}

#[test]
fn repeated_restarts_leak_no_threads() {
    let open = || std::fs::read_dir("/proc/self/task").expect("a listing").count();
    let threads_before = open();
    for _ in 0..30 {
        let threads = (0..4).map(|_| machine(|_, _, _| {})).collect();
        let node: Node = start(threads, Settings::default());
        stop(node);
    }
    // Other tests start threads concurrently, but a leak would add 120.
    assert!(open() < threads_before + 60);
}

#[test]
fn threads_are_pinned() {
    let core = *cores().last().expect("there is a core");
    let (sender, pinned) = channel();
    let script = machine(move |_, event, _: &mut Effects<u64>| {
        if let Event::Started = event {
            let status = std::fs::read_to_string("/proc/thread-self/status").expect("a status");
            let line = status.lines().find(|line| line.starts_with("Cpus_allowed_list:"));
            sender.send(line.expect("present").to_owned()).expect("the test waits");
        }
    });
    let name = "pinned".to_owned();
    let threads = vec![ThreadSpec { name, core: Some(core), machine: script }];
    let settings = Settings { backend: Some(fixture::backend()), ..Settings::default() };
    let node = Node::start(NodeSpec { threads, settings }).expect("starts");
    assert_eq!(next(&pinned), format!("Cpus_allowed_list:\t{core}"));
    stop(node);
}

#[test]
fn memory_is_reserved_on_each_numa_node_that_has_a_thread() {
    use std::sync::atomic::{AtomicUsize, Ordering};

    static RESERVATIONS: AtomicUsize = AtomicUsize::new(0);
    static RESERVED_ON: AtomicUsize = AtomicUsize::new(usize::MAX);
    let all = cores();
    let (core, others) = all.split_last().expect("there is a core");
    let thread = || ThreadSpec {
        name: "local".to_owned(),
        core: Some(*core),
        machine: machine(|_, _, _| {}),
    };
    let settings = Settings {
        backend: Some(fixture::backend()),
        numa_nodes: vec![others.to_vec(), vec![*core]],
        reserve_local_memory: || {
            RESERVATIONS.fetch_add(cores().len(), Ordering::Relaxed);
            RESERVED_ON.store(cores()[0], Ordering::Relaxed);
        },
        ..Settings::default()
    };
    stop(Node::start(NodeSpec { threads: vec![thread(), thread()], settings }).expect("starts"));
    assert_eq!([&RESERVATIONS, &RESERVED_ON].map(|it| it.load(Ordering::Relaxed)), [1, *core]);
    assert_eq!(cores(), all, "the caller's affinity is restored");
}

#[test]
fn a_node_runs_on_the_backend_that_it_is_given() {
    let (sender, started) = channel();
    let script =
        machine(move |_, _, _: &mut Effects<u64>| sender.send(()).expect("the test waits"));
    let node = start(vec![script], Settings::default());
    next(&started);
    let entries = std::fs::read_dir("/proc/self/fd").expect("a listing").flatten();
    let open: Vec<_> = entries.flat_map(|entry| std::fs::read_link(entry.path())).collect();
    let has = |name| open.iter().any(|path| path.ends_with(name));
    let expected = match fixture::backend() {
        Backend::IoUring => [false, true],
        Backend::Epoll => [true, false],
        Backend::Glommio => [true, true],
    };
    assert_eq!(["anon_inode:[eventpoll]", "anon_inode:[io_uring]"].map(has), expected);
    stop(node);
}

#[test]
fn an_idle_core_releases_memory_but_not_after_every_turn() {
    use std::sync::atomic::{AtomicU32, Ordering};

    static RELEASES: AtomicU32 = AtomicU32::new(0);
    let ((sender, woken), mut wakes) = (channel(), 0);
    let sleeper = machine(move |now, event, effects: &mut Effects<u64>| {
        wakes += u32::from(matches!(event, Event::WakeUp));
        match event {
            Event::WakeUp if wakes == 100 => sender.send(()).expect("the test waits"),
            Event::Started | Event::WakeUp => {
                effects.push(Effect::WakeAt(now.mono + Duration::from_micros(500)));
            }
            _ => {}
        }
    });
    let release_memory = || _ = RELEASES.fetch_add(1, Ordering::Relaxed);
    let node = start(vec![sleeper], Settings { release_memory, ..Settings::default() });
    next(&woken);
    stop(node);
    // One is expected. More need a machine so slow that a hundred wake-ups take many seconds.
    assert!((1..10).contains(&RELEASES.load(Ordering::Relaxed)), "{RELEASES:?}");
}
