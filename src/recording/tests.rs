use base::{Duration, Instant, Now, Random, ShardId};

use super::*;
use crate::recorder::{BLOCK_BYTES_MAX, BLOCKS_MAX, Block};

const ORIGIN_MS: i64 = 1_000_000;
const SHARDS: u16 = 63;

struct Node {
    recorder: Recorder,
    archivist: Archivist,
    now: Instant,
}

impl Node {
    fn new() -> Self {
        let recorder = Recorder::default();
        Self { archivist: Archivist::new(recorder.clone(), SHARDS), recorder, now: Instant::ZERO }
    }

    /// The node has clients meanwhile.
    fn add(&self, ms: u32, event: Event) {
        self.recorder.set_clients(ShardId(0), ClientLoad { end: self.now, ..Default::default() });
        self.recorder.add(Entry::new(self.now, base::millis(ms), event));
    }

    /// Archives, and then lets time pass.
    fn pass(&mut self, seconds: u64) {
        let wall_ms = ORIGIN_MS + self.now.since(Instant::ZERO).as_millis() as i64;
        self.archivist.archive(Now { mono: self.now, wall_ms });
        self.now = self.now + Duration::from_secs(seconds);
    }

    fn entries(&self) -> Vec<Entry> {
        let (mut query, mut all) = (Query::ALL, Vec::new());
        loop {
            let page = Page::decode(&query.run(&self.recorder, 1, SHARDS, 0).encode()).unwrap();
            all.splice(..0, page.entries().unwrap());
            query.cursor = page.next;
            if page.next.is_none() {
                return all;
            }
        }
    }

    fn durations(&self) -> Vec<u32> {
        self.entries().iter().map(|it| it.duration_ms).collect()
    }

    fn restart(file: &[u8], id: i32) -> (Self, FileRing) {
        let node = Self::new();
        let ring = FileRing::load(node.recorder.clone(), ("cluster", id), |at, slot| {
            let found = file.get(at as usize..at as usize + SLOT_BYTES);
            found.inspect(|it| slot.copy_from_slice(it)).is_some()
        });
        (node, ring)
    }
}

/// Returns the number of writes.
fn save(ring: &mut FileRing, file: &mut Vec<u8>) -> usize {
    let mut writes = 0;
    let result = ring.save(|at, slot| {
        match file.get_mut(at as usize..at as usize + SLOT_BYTES) {
            Some(old) => old.copy_from_slice(slot),
            None => file.extend_from_slice(slot),
        }
        writes += 1;
        Ok::<(), ()>(())
    });
    result.map(|()| writes).unwrap()
}

fn client(id: &str) -> Client {
    Client::new(id, "u", [1, 2, 3, 4].into())
}

fn stall(shard: u16, kind: StallKind) -> Event {
    Event::Stall { shard, kind }
}

fn sync() -> Event {
    Event::DiskWait { directory: "d".into(), operation: DiskOperation::Sync }
}

/// Each with its bytes after those before it.
fn events() -> [(Event, &'static [u8]); 14] {
    let (partition, client) = (|| Partition { topic: "t".into(), index: 1 }, || client("t"));
    let stages = Stages {
        queue: 1,
        cross_shard: 2,
        append: 3,
        sync: 4,
        replication: 5,
        process: 6,
        send: 7,
    };
    let request = Request {
        api: "t".into(),
        client: client(),
        is_from_node: true,
        shard: 8,
        stages,
        error: -1,
        partition: Some(partition()),
        owner_shard: None,
        follower: Some(9),
    };
    let clients = vec![BusyClient { client: client(), api: "u".into(), requests_per_second: 7 }];
    let load = Load {
        shard: 1,
        busy_percent: 2,
        others_busy_percent: 3,
        hottest: Some((partition(), 4)),
        requests_per_second: 5,
        connections_per_second: 6,
        clients,
    };
    [
        (
            Event::Throttle { client: client(), quota: "t".into() },
            b"\x06\0\x02t\x02\x02u\x04\x0e1.2.3.4\0",
        ),
        (
            Event::Request(request.into()),
            &[0, 0, 0, 2, 4, 2, 16, 2, 4, 6, 8, 10, 12, 14, 1, 2, 0, 2, 0, 2, 18],
        ),
        (stall(1, StallKind::Busy), &[2, 2, 4]),
        (sync(), &[4, 6, 2, b'd', 0]),
        (Event::Load(load.into()), &[8, 2, 4, 6, 2, 0, 2, 8, 10, 12, 2, 0, 2, 4, 2, 14]),
        (Event::LeaderChange { partition: partition(), from: 2, to: -1 }, &[10, 0, 2, 4, 1]),
        (
            Event::IsrChange { partition: partition(), broker: 2, has_joined: true },
            &[12, 0, 2, 4, 2],
        ),
        (Event::TopicChange { partition: partition(), is_created: true }, &[12, 0, 2, 1, 2]),
        (Event::ControllerChange { leader: 2 }, &[14, 4]),
        (Event::Fencing { broker: 2, is_fenced: false }, &[16, 4, 0]),
        (Event::Demotion { broker: 2, reason: None }, &[18, 4, 0]),
        (Event::ShardMove { partition: partition(), from: 2, to: 3 }, &[20, 0, 2, 4, 6]),
        (Event::Started, &[22]),
        (Event::Stopping, &[24]),
    ]
}

#[test]
fn every_event_keeps_its_bytes() {
    let (mut entries, mut bytes) = (Vec::new(), vec![28]);
    for (start_ms, (event, encoded)) in (1..).zip(events()) {
        entries.push(Entry { start_ms, duration_ms: 2, count: 3, event });
        bytes.extend([2, 4, 6].iter().chain(encoded));
    }
    assert_eq!(codec::encode(&entries), bytes);
    let nodes = vec![Recording { entries, ..Recording::default() }];
    let all = Recordings { nodes, missing: vec![(2, Missing::Unreachable("down".into()))] };
    let (saved, mut random) = (all.encode(), Random::new(1));
    assert_eq!(Recordings::decode(&saved), Some(all));
    for index in (0..saved.len()).cycle().take(2_000) {
        assert_eq!(Recordings::decode(&saved[..index]), None);
        let mut damaged = saved.clone();
        damaged[index] = random.below(256) as u8;
        Recordings::decode(&damaged);
    }
}

#[test]
fn queries_and_pages_keep_their_bytes() {
    let (query, recorder) =
        (Query { since_ms: 1, until_ms: 9, cursor: Some(-1) }, Recorder::default());
    assert_eq!(Query::decode(&[2, 18, 2, 1]), Some(query));
    for (number, start_ms) in [(-3, 0), (-2, 4), (-1, 9), (0, 4)] {
        recorder.publish(Block { number, start_ms, end_ms: start_ms, bytes: [7].into() });
    }
    assert_eq!(query.run(&recorder, 1, 2, 3).encode(), [2, 4, 6, 0, 0, 2, 2, 7]);
}

#[test]
fn a_pause_is_one_entry_and_no_slow_disk() {
    let mut node = Node::new();
    for shard in (0..SHARDS).chain(0..9) {
        node.add(900 + u32::from(shard), stall(shard, StallKind::Paused));
    }
    node.add(1_000, sync());
    node.pass(5);
    let event = stall(62, StallKind::Paused);
    assert_eq!(
        node.entries(),
        [Entry { start_ms: ORIGIN_MS - 962, duration_ms: 962, count: 63, event }]
    );
    assert!(!node.archivist.is_due(node.now), "the other threads have only just resumed");
    assert!(node.archivist.is_due(node.now + Duration::from_secs(1)));
    node.add(800, stall(0, StallKind::Blocked));
    node.add(790, sync());
    node.pass(1);
    assert_eq!(node.durations(), [962, 800, 790]);
}

#[test]
fn short_delays_are_not_counted_and_do_not_join_long_ones() {
    let mut node = Node::new();
    for (ms, shard) in [(3, 0), (60, 0), (49, 1), (50, 2), (4, 3)] {
        node.add(ms, stall(shard, StallKind::Blocked));
    }
    node.pass(1);
    let found = Vec::from_iter(node.entries().iter().map(|it| (it.duration_ms, it.count)));
    assert_eq!(found, [(49, 1), (60, 2)]);
}

#[test]
fn an_idle_node_records_only_long_waits() {
    let mut node = Node::new();
    for ms in [99, 100] {
        node.recorder.add(Entry::new(node.now, base::millis(ms), sync()));
        node.pass(1);
    }
    assert_eq!(node.durations(), [100]);
}

#[test]
fn load_is_recorded_when_it_is_high_or_rises_and_never_on_an_idle_node() {
    let mut node = Node::new();
    // The first shard's busy time, each shard's requests, whether that is recorded, the next pause.
    let seconds = [
        (1, 2, 0, 60),
        (1, 2, 0, 1),
        (9, 50, 1, 1),
        (9, 60, 0, 9),
        (9, 60, 1, 1),
        (9, 500, 1, 1),
        (90, 500, 1, 2),
    ];
    for (percent, requests, expected, pause) in seconds {
        let (end, before) = (node.now, node.entries().len());
        node.recorder.set_busy(ShardId(0), ShardBusy { end, percent, hottest: None });
        for shard in 0..2 {
            let client = client(&format!("app-{shard}"));
            let busy = BusyClient { client, api: "Metadata".into(), requests_per_second: requests };
            let load =
                ClientLoad { end, requests, connections: 0, busiest: vec![("app-*".into(), busy)] };
            node.recorder.set_clients(ShardId(shard), load);
        }
        node.pass(pause);
        assert_eq!(node.entries().len() - before, expected, "{percent}%, {requests} requests");
    }
    node.pass(1);
    let [_, _, _, Entry { event: Event::Load(load), .. }] = &node.entries()[..] else { panic!() };
    assert_eq!((load.busy_percent, load.requests_per_second), (90, 1_000));
    assert!(load.clients.iter().map(|it| it.requests_per_second).eq([1_000]));
}

#[test]
fn two_crowded_days_on_63_shards_keep_the_worst_of_each_kind_in_12_mb() {
    let mut node = Node::new();
    node.add(20, sync());
    for ms in 0..20 * u32::from(SHARDS) {
        let client = client(&format!("{ms}{}", "é".repeat(200)));
        node.add(100 + ms, Event::Throttle { client, quota: "q".into() });
        node.add(50, stall(ms as u16 % SHARDS, StallKind::Busy));
        if ms % 315 == 314 {
            node.pass(1);
        }
    }
    let durations = node.durations();
    assert!([20, 50, 1_359].iter().all(|it| durations.contains(it)), "{durations:?}");
    let full = node.recorder.with_blocks(|blocks| blocks[0].clone());
    assert!((BLOCK_BYTES_MAX * 3 / 4..=BLOCK_BYTES_MAX).contains(&full.bytes.len()));
    (1..2 * BLOCKS_MAX as i64)
        .for_each(|number| node.recorder.publish(Block { number, ..full.clone() }));
    node.recorder.with_blocks(|blocks| {
        assert_eq!((blocks.len(), blocks[0].number), (24 * 60, 24 * 60));
        assert!(
            blocks.len() * BLOCK_BYTES_MAX + blocks.capacity() * size_of::<Block>() < 12_000_000
        );
    });
    assert!(Query::ALL.run(&node.recorder, 1, SHARDS, 0).encode().len() < 33_000);
    (0..1_000).for_each(|leader| node.add(0, Event::ControllerChange { leader }));
    assert_eq!(node.recorder.take_entries().len(), 128, "nothing grows if the archivist stalls");
}

#[test]
fn only_changes_are_saved_and_a_damaged_or_foreign_slot_is_ignored() {
    let ((mut node, mut ring), mut file) = (Node::restart(&[], 1), Vec::new());
    for (ms, pause, writes) in [(1, 1, 1), (2, 60, 1), (0, 60, 0), (3, 60, 1), (4, 60, 1)] {
        (0..ms).for_each(|_| node.add(ms, sync()));
        node.pass(pause);
        assert_eq!(ring.save(|_, _| Err(())).is_err(), writes > 0);
        assert_eq!(save(&mut ring, &mut file), writes);
    }
    assert_eq!(Node::restart(&file, 1).0.entries(), node.entries());
    assert_eq!(Node::restart(&file, 2).0.entries(), []);
    assert_eq!(Node::restart(&file[..file.len() - 1], 1).0.durations(), [1, 2, 3]);
    file[SLOT_BYTES + 16] ^= 1;
    assert_eq!(Node::restart(&file, 1).0.durations(), [1, 2, 4]);
}

#[test]
fn the_file_wraps_around_across_restarts() {
    let mut file = Vec::new();
    for minutes in [0..1_438, 1_438..1_443] {
        let (mut node, mut ring) = Node::restart(&file, 1);
        for minute in minutes {
            node.add(minute, sync());
            node.pass(60);
            assert_eq!(save(&mut ring, &mut file), 1);
        }
    }
    assert_eq!(file.len(), BLOCKS_MAX * SLOT_BYTES);
    assert_eq!(Node::restart(&file, 1).0.durations(), Vec::from_iter(3..1_443));
}

#[test]
fn no_entry_of_a_process_precedes_its_start() {
    let mut node = Node::new();
    node.pass(10);
    node.add(0, Event::Started);
    node.add(120, Event::Stall { shard: 0, kind: StallKind::Paused });
    node.pass(1);
    node.add(3_000, Event::Stall { shard: 1, kind: StallKind::Blocked });
    node.pass(1);
    let times = node.entries().into_iter().map(|it| (it.start_ms - ORIGIN_MS, it.duration_ms));
    assert_eq!(Vec::from_iter(times), [(10_000, 0), (10_002, 0), (10_002, 998)]);
}
