//! Tests the driver with minimal state machines.

use std::collections::BTreeMap;

use base::{Instant, Now, Random, ShardId, Token};
use bytes::Bytes;
use io_api::{
    Effect, Effects, Event, FileEffect, FileRef, FileSlice, Machine, Part, SocketEffect, SocketId,
};
use sim_driver::{
    ClientSocket, Crash, DriverBug, Exit, FaultPlan, PinnedMachine, World, WorldEvent, WorldOptions,
};

const PORT: u16 = 9092;
const LOG: &str = "/data/log";
/// The size of every line, including its newline.
const LINE_BYTES: usize = 32;
const ACK: &[u8] = b"ok\n";
const LISTEN: Token = Token::from_bits(1);

#[derive(Debug)]
enum Message {
    Append { socket: SocketId, line: Bytes },
    Appended { socket: SocketId },
}

/// Accepts connections on shard 0, and forwards each complete line to the log.
#[derive(Default)]
struct Frontend {
    pending: BTreeMap<SocketId, Vec<u8>>,
}

impl Frontend {
    fn received(&mut self, socket: SocketId, bytes: &[u8], effects: &mut Effects<Message>) {
        let pending = self.pending.entry(socket).or_default();
        pending.extend_from_slice(bytes);
        while pending.len() >= LINE_BYTES {
            let line: Vec<u8> = pending.drain(..LINE_BYTES).collect();
            effects.request(ShardId(1), Message::Append { socket, line: Bytes::from(line) });
        }
    }
}

impl Machine for Frontend {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        match event {
            Event::Started | Event::WakeUp => effects.socket(SocketEffect::Listen {
                token: LISTEN,
                address: World::<Message>::address(0, PORT),
                backlog: 8,
                tls: None,
            }),
            Event::Listening { result: Ok(_), .. } => {}
            Event::Listening { result: Err(error), .. } => {
                // The port of a crashed process stays bound briefly.
                assert_eq!(error.kind, io_api::IoErrorKind::AddressInUse);
                effects.push(Effect::WakeAt(now.mono + base::Duration::from_millis(10)));
            }
            Event::Accepted { socket, .. } => {
                effects.socket(SocketEffect::HandOver { socket, to: ShardId(0), listener: 0 })
            }
            Event::Received { socket, bytes } => self.received(socket, &bytes, effects),
            Event::Mesh { message: Message::Appended { socket }, .. } => {
                let parts = vec![Part::Bytes(Bytes::from_static(ACK))];
                effects.socket(SocketEffect::Send { socket, parts });
            }
            Event::Closed { socket, .. } => {
                self.pending.remove(&socket);
            }
            Event::Stop => effects.push(Effect::Stopped),
            _ => {}
        }
    }
}

/// Appends lines to one file. It acknowledges after the write, or with `syncs` after the sync.
struct Log {
    syncs: bool,
    file: FileRef,
    stage: Stage,
    length: u64,
    waiting: Vec<(ShardId, SocketId)>,
    lines: Vec<Bytes>,
    in_flight: Vec<(ShardId, SocketId)>,
}

#[derive(Debug, PartialEq)]
enum Stage {
    CreatingDirectory,
    SyncingRoot,
    Reading,
    Truncating,
    SyncingDirectory,
    Idle,
    Writing,
    Syncing,
}

impl Log {
    fn new(syncs: bool) -> Self {
        Self {
            syncs,
            file: FileRef::new(LOG),
            stage: Stage::CreatingDirectory,
            length: 0,
            waiting: Vec::new(),
            lines: Vec::new(),
            in_flight: Vec::new(),
        }
    }

    fn file_event(&mut self, outcome: io_api::FileOutcome, effects: &mut Effects<Message>) {
        let token = Token::NONE;
        let file = self.file.clone();
        let directory = |path: &str| FileEffect::SyncDirectory { token, directory: path.into() };
        self.stage = match self.stage {
            Stage::CreatingDirectory => {
                outcome.done().expect("no faults");
                effects.file(directory("/"));
                Stage::SyncingRoot
            }
            Stage::SyncingRoot => {
                outcome.done().expect("no faults");
                effects.file(FileEffect::Read { token, file, position: 0, length: 1 << 20 });
                Stage::Reading
            }
            Stage::Reading => {
                let bytes = outcome.read().unwrap_or_default();
                let whole =
                    bytes.as_chunks::<LINE_BYTES>().0.iter().take_while(|line| line[31] == b'\n');
                self.length = (whole.count() * LINE_BYTES) as u64;
                effects.file(FileEffect::Truncate { token, file, length: self.length });
                Stage::Truncating
            }
            Stage::Truncating => {
                outcome.done().expect("no faults");
                effects.file(directory("/data"));
                Stage::SyncingDirectory
            }
            Stage::SyncingDirectory => Stage::Idle,
            Stage::Writing if self.syncs => {
                outcome.done().expect("no faults");
                effects.file(FileEffect::Sync { token, file });
                Stage::Syncing
            }
            Stage::Writing | Stage::Syncing => {
                outcome.done().expect("no faults");
                for (shard, socket) in self.in_flight.drain(..) {
                    effects.reply(shard, Message::Appended { socket });
                }
                Stage::Idle
            }
            Stage::Idle => panic!("no file operation is pending"),
        };
    }
}

impl Machine for Log {
    type Message = Message;

    fn step(&mut self, _now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        match event {
            Event::Started => {
                effects.file(FileEffect::MakeDirectory { token: Token::NONE, path: "/data".into() })
            }
            Event::File { outcome, .. } => self.file_event(outcome, effects),
            Event::Mesh { from, message: Message::Append { socket, line } } => {
                self.waiting.push((from, socket));
                self.lines.push(line);
            }
            Event::Stop => effects.push(Effect::Stopped),
            _ => {}
        }
    }

    fn end_of_turn(&mut self, _now: Now, effects: &mut Effects<Message>) {
        if self.stage == Stage::Idle && !self.lines.is_empty() {
            self.stage = Stage::Writing;
            self.in_flight = std::mem::take(&mut self.waiting);
            let parts = std::mem::take(&mut self.lines);
            let (file, position) = (self.file.clone(), self.length);
            self.length += (parts.len() * LINE_BYTES) as u64;
            effects.file(FileEffect::Write { token: Token::NONE, file, position, parts });
        }
    }
}

fn machines(syncs: bool) -> Vec<PinnedMachine<Message>> {
    vec![
        PinnedMachine { core: 0, machine: Box::new(Frontend::default()) },
        PinnedMachine { core: 1, machine: Box::new(Log::new(syncs)) },
    ]
}

fn world(seed: u64, planted: Option<DriverBug>) -> World<Message> {
    let mut faults = FaultPlan::randomized(&mut Random::new(seed).fork("plan"));
    // The toy log trusts its one read.
    faults.disk.short_reads_per_million = 0;
    let options = WorldOptions { seed, faults, planted, lane_slots: 4_096, trace_lines: 0 };
    let mut world = World::new(options);
    world.add_node();
    world
}

#[derive(Debug, PartialEq)]
struct Run {
    hash: u64,
    acknowledged: usize,
    lost: usize,
    stuck: bool,
}

/// A client with one line in flight. It reconnects after every crash.
struct Writer {
    socket: Option<ClientSocket>,
    sent: u32,
    response: Vec<u8>,
    acknowledged: Vec<String>,
}

const RECONNECT: u64 = 1;
const RESTART: u64 = 2;
const CRASH: u64 = 3;
const LINES_MAX: usize = 60;

impl Writer {
    fn send(&mut self, world: &mut World<Message>) {
        self.sent += 1;
        if let Some(socket) = self.socket {
            world.send(socket, Bytes::from(self.line()));
        }
    }

    fn line(&self) -> String {
        format!("{:031}\n", self.sent)
    }
}

fn run(seed: u64, syncs: bool, crash: Crash, planted: Option<DriverBug>) -> Run {
    let mut world = world(seed, planted);
    let mut random = Random::new(seed).fork("crashes");
    world.start(0, machines(syncs));
    let mut writer =
        Writer { socket: None, sent: 0, response: Vec::new(), acknowledged: Vec::new() };
    world.wake_at(Instant::from_nanos(1_000_000), RECONNECT);
    world.wake_at(Instant::from_nanos(random.below(400_000_000)), CRASH);
    let until = Instant::from_nanos(20_000_000_000);
    while let Some(event) = world.next_event(until) {
        match event {
            WorldEvent::Connected(_) => writer.send(&mut world),
            WorldEvent::Received(_, bytes) => {
                writer.response.extend_from_slice(&bytes);
                if writer.response == ACK {
                    writer.response.clear();
                    writer.acknowledged.push(writer.line());
                    if writer.acknowledged.len() == LINES_MAX {
                        break;
                    }
                    writer.send(&mut world);
                }
            }
            WorldEvent::Closed(..) => {
                writer.response.clear();
                writer.socket = None;
                world.wake_at(world.now() + base::Duration::from_millis(5), RECONNECT);
            }
            WorldEvent::Timer(RECONNECT) => writer.socket = Some(world.connect(0, PORT)),
            WorldEvent::Timer(CRASH) => world.crash_after_effects(0, random.below(20), crash),
            WorldEvent::Timer(_) => world.start(0, machines(syncs)),
            WorldEvent::Exited(..) => {
                world.wake_at(world.now() + base::Duration::from_millis(3), RESTART);
                if random.chance(70) {
                    let at = world.now() + base::Duration::from_millis(random.below(300));
                    world.wake_at(at, CRASH);
                }
            }
        }
    }
    let stuck = writer.acknowledged.len() < LINES_MAX;
    world.crash(0, crash);
    let log = world.disk(0).peek(LOG.as_ref()).unwrap_or_default().to_vec();
    let lines: Vec<&[u8]> = log.chunks(LINE_BYTES).collect();
    let lost = writer.acknowledged.iter().filter(|line| !lines.contains(&line.as_bytes())).count();
    Run { hash: world.trace().hash(), acknowledged: writer.acknowledged.len(), lost, stuck }
}

#[test]
fn synced_lines_survive_power_losses_and_written_lines_survive_kills() {
    for seed in 0..25 {
        for (syncs, crash) in [(true, Crash::Kill), (true, Crash::PowerLoss), (false, Crash::Kill)]
        {
            let run = run(seed, syncs, crash, None);
            assert_eq!((run.lost, run.stuck), (0, false), "seed {seed} {crash:?}: {run:?}");
        }
    }
}

#[test]
fn a_seed_is_reproducible() {
    for seed in 0..5 {
        assert_eq!(
            run(seed, true, Crash::PowerLoss, None),
            run(seed, true, Crash::PowerLoss, None)
        );
    }
    assert_ne!(
        run(1, true, Crash::PowerLoss, None).hash,
        run(2, true, Crash::PowerLoss, None).hash
    );
}

#[test]
fn driver_bugs_lose_data_or_stall_the_writer() {
    let lost = |syncs, crash, planted| -> usize {
        (0..25).map(|seed| run(seed, syncs, crash, planted).lost).sum()
    };
    assert!(lost(true, Crash::PowerLoss, Some(DriverBug::SkipSync)) > 0);
    assert_eq!(lost(true, Crash::Kill, Some(DriverBug::SkipSync)), 0, "the page cache stays");
    assert!(lost(false, Crash::Kill, Some(DriverBug::SendBeforeWrite)) > 0);
    assert!(lost(false, Crash::PowerLoss, None) > 0, "nothing is durable without a sync");
    let stuck = |seed: &u64| run(*seed, true, Crash::Kill, Some(DriverBug::DropMeshMessage)).stuck;
    assert!((0..25).filter(stuck).count() > 0);
}

/// Sends a file to each client, unlinks it during the send, and closes the connection.
struct FileServer;

impl Machine for FileServer {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        match event {
            Event::Started => effects.push(Effect::WakeAt(now.mono + base::Duration::from_secs(1))),
            Event::WakeUp => Frontend::default().step(now, Event::Started, effects),
            Event::Accepted { socket, .. } => {
                effects.socket(SocketEffect::HandOver { socket, to: ShardId(0), listener: 3 });
            }
            Event::Opened { socket, listener, .. } => {
                assert_eq!(listener, 3);
                let file = FileRef::new("/data/payload");
                let length = 100_000;
                let slice = Part::File(FileSlice { file: file.clone(), position: 0, length });
                let parts = vec![Part::Bytes(Bytes::from_static(b"head")), slice];
                effects.socket(SocketEffect::Send { socket, parts });
                effects.socket(SocketEffect::Close { socket, flush: true });
                let token = Token::NONE;
                effects.file(FileEffect::Read { token, file, position: 0, length: 1 });
            }
            Event::File { outcome: io_api::FileOutcome::Read(_), .. } => {
                let path = "/data/payload".into();
                effects.file(FileEffect::Remove { token: Token::NONE, path, files: Vec::new() });
            }
            Event::Closed { reason, .. } => assert_eq!(reason, io_api::CloseReason::Requested),
            Event::Stop => effects.push(Effect::Stopped),
            _ => {}
        }
    }
}

#[test]
fn a_slow_reader_receives_the_whole_slice_of_an_unlinked_file() {
    let faults = FaultPlan::fault_free();
    let options = WorldOptions { seed: 1, faults, planted: None, lane_slots: 4, trace_lines: 9 };
    let mut world = World::new(options);
    let node = world.add_node();
    let payload: Vec<u8> = (0..100_000_u32).map(|n| (n % 251) as u8).collect();
    world.disk(node).install("/data/payload".as_ref(), &payload);
    world.start(node, vec![PinnedMachine { core: 0, machine: Box::new(FileServer) }]);
    let mut faults = FaultPlan::fault_free();
    faults.network.window_bytes = 1_000;
    world.set_faults(faults);
    world.wake_at(Instant::from_nanos(2_000_000_000), 0);
    let mut got = Vec::new();
    let mut exit = None;
    while let Some(event) = world.next_event(Instant::from_nanos(9_000_000_000)) {
        match event {
            WorldEvent::Timer(0) => {
                world.connect(node, PORT);
            }
            WorldEvent::Connected(client) => {
                world.set_paused(client, true);
                world.wake_at(world.now() + base::Duration::from_secs(1), 1 + client.0);
            }
            WorldEvent::Timer(client) => {
                assert!(got.is_empty());
                assert!(world.disk(node).files().is_empty(), "the file is unlinked");
                world.set_paused(ClientSocket(client - 1), false);
            }
            WorldEvent::Received(_, bytes) => got.extend_from_slice(&bytes),
            WorldEvent::Closed(..) => world.stop(node),
            WorldEvent::Exited(_, how) => exit = Some(how),
        }
    }
    assert_eq!(got.len(), 100_004);
    assert!(got[4..] == payload[..]);
    assert_eq!(exit, Some(Exit::Stopped));
    assert_eq!(world.trace().lines().count(), 9);
}
