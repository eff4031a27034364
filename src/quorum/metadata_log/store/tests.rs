//! The store on a simulated disk, with a crash at every write.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use base::{Duration, Instant, LeaderEpoch, Now, Offset, Token};
use bytes::Bytes;
use commitlog::LogConfig;
use io_api::{Effect, Effects, Event, Machine};
use metadata::VersionedRecord;
use raft::snapshot::{Snapshot, SnapshotError, SnapshotId};
use records::{Batch, BatchBuilder, Batches, Compression, NewRecord};
use shard_messages::Message;
use sim_driver::{
    Change, Crash, CrashPoint, DirectoryFault, Exit, FaultPlan, Moment, PinnedMachine, Survivors,
    World, WorldEvent, WorldOptions,
};

use super::{DownloadError, Installed, Store, StoreEvent, StoreReadError};

const DIRECTORY: &str = "/data/__cluster_metadata-0";
/// The snapshot that is fetched, of a later epoch than the log.
const FETCHED: SnapshotId = SnapshotId { end_offset: Offset(5), epoch: LeaderEpoch(3) };

/// One step of a test script.
#[derive(Clone, Debug)]
enum Operation {
    /// Appends one-record batches in an epoch up to an offset, and waits for the sync.
    Append(i32, i64),
    /// Appends without waiting.
    AppendOnly(i32, i64),
    Truncate(i64),
    /// Reads a range: start offset, end offset and size limit.
    Range(i64, i64, u32),
    /// Reads from an offset to the end without waiting.
    RangeOnly(i64),
    SnapshotChunk(SnapshotId, u64, u32),
    /// A snapshot with this content, in two parts.
    Install(SnapshotId, Bytes),
}

/// The events that the store has reported.
#[derive(Debug, Default)]
struct Observed {
    /// The log when it was opened: each batch by its offset and epoch.
    recovered: Option<(i64, Vec<(i64, i32)>)>,
    truncated: bool,
    installed: bool,
    /// The last synced offset.
    synced: i64,
    reads: Vec<Result<Bytes, StoreReadError>>,
    rejected: Option<DownloadError>,
    is_done: bool,
}

/// Drives the store as the quorum does.
#[derive(Debug)]
struct Driver {
    store: Store,
    script: VecDeque<Operation>,
    observed: Rc<RefCell<Observed>>,
    recovered: Vec<(i64, i32)>,
    end: i64,
    /// The high watermark to close with.
    committed: Offset,
    /// The script continues when this offset is synced.
    awaits: Option<i64>,
}

impl Driver {
    fn on_event(&mut self, now: Now, event: StoreEvent, effects: &mut Effects<Message>) {
        let observed = Rc::clone(&self.observed);
        let mut observed = observed.borrow_mut();
        match event {
            StoreEvent::Found(found) => self.store.open_log(&found, true, effects),
            StoreEvent::Opened => {
                let (start, _) = self.store.offsets();
                self.store.load_from(start, effects);
            }
            StoreEvent::Loaded(bytes) if bytes.is_empty() => {
                let (start, end) = self.store.offsets();
                observed.recovered = Some((start.0, std::mem::take(&mut self.recovered)));
                (self.end, observed.synced) = (end.0, end.0);
                self.next(now, effects, &mut observed);
            }
            StoreEvent::Loaded(bytes) => {
                self.recovered.extend(batches(&bytes));
                let (last, _) = self.recovered.last().expect("a chunk has a batch");
                self.store.load_from(Offset(last + 1), effects);
            }
            StoreEvent::Synced(offset) => {
                observed.synced = offset.0;
                if self.awaits.take_if(|awaited| *awaited <= offset.0).is_some() {
                    self.next(now, effects, &mut observed);
                }
            }
            StoreEvent::Truncated => {
                observed.truncated = true;
                self.next(now, effects, &mut observed);
            }
            StoreEvent::SnapshotInstalled(installed) => {
                observed.installed = true;
                let Installed { id, bytes, snapshot, image } = *installed;
                assert_eq!((bytes, snapshot.values.len()), (self::snapshot().len() as u64, 1));
                assert_eq!(image.provenance().last_offset.plus(1), id.end_offset);
                self.end = id.end_offset.0;
                assert_eq!(self.store.offsets(), (id.end_offset, id.end_offset));
                self.next(now, effects, &mut observed);
            }
            StoreEvent::SnapshotRejected(id, error) => {
                assert_eq!(id, FETCHED);
                observed.rejected = Some(error);
                self.next(now, effects, &mut observed);
            }
            StoreEvent::RangeRead(id, result) | StoreEvent::SnapshotChunkRead(id, result) => {
                assert_eq!(id, Token::NONE);
                observed.reads.push(result);
                self.next(now, effects, &mut observed);
            }
            StoreEvent::Closed => effects.push(Effect::Stopped),
            other => panic!("{other:?}"),
        }
    }

    fn next(&mut self, now: Now, effects: &mut Effects<Message>, observed: &mut Observed) {
        let store = &mut self.store;
        match self.script.pop_front() {
            None => observed.is_done = true,
            Some(Operation::Append(epoch, up_to)) => {
                self.append(now, epoch, up_to);
                self.awaits = Some(up_to);
            }
            Some(Operation::AppendOnly(epoch, up_to)) => {
                self.append(now, epoch, up_to);
                self.next(now, effects, observed);
            }
            Some(Operation::Truncate(from)) => {
                self.end = from;
                store.truncate(now, Offset(from), effects);
                // Appends during the truncation are buffered.
                if let Some(Operation::AppendOnly(epoch, up_to)) = self.script.front().cloned() {
                    self.script.pop_front();
                    self.append(now, epoch, up_to);
                }
            }
            Some(Operation::Range(from, up_to, bytes_max)) => {
                store.read_range(Token::NONE, (Offset(from), Offset(up_to)), bytes_max, effects);
            }
            Some(Operation::RangeOnly(from)) => {
                store.read_range(Token::NONE, (Offset(from), Offset(self.end)), 1 << 20, effects);
                self.next(now, effects, observed);
            }
            Some(Operation::SnapshotChunk(id, position, bytes_max)) => {
                store.read_snapshot_chunk(Token::NONE, (id, position), bytes_max, effects);
            }
            Some(Operation::Install(id, bytes)) => {
                let half = bytes.len() / 2;
                // An abandoned download, then a restarted one.
                let other = SnapshotId { end_offset: Offset(4), ..id };
                store.write_snapshot_chunk((other, 0), bytes.clone(), effects);
                store.write_snapshot_chunk((id, 0), bytes.clone(), effects);
                store.write_snapshot_chunk((id, 0), bytes.slice(..half), effects);
                store.write_snapshot_chunk((id, half as u64), bytes.slice(half..), effects);
                store.install_snapshot(id, metadata::Image::default(), effects);
            }
        }
    }

    fn append(&mut self, now: Now, epoch: i32, up_to: i64) {
        for offset in self.end..up_to {
            self.store.append(now, &batch(offset, epoch));
        }
        self.end = up_to;
    }
}

impl Machine for Driver {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        match event {
            Event::Started => self.store.find_files(effects),
            Event::File { token, outcome } => self.store.on_file(now, token, outcome, effects),
            Event::WakeUp => self.store.on_timer(now, effects),
            Event::Stop => self.store.close(now, self.committed, effects),
            other => panic!("{other:?}"),
        }
        self.drain_events(now, effects);
    }

    fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        self.store.end_of_turn(now, effects);
        self.drain_events(now, effects);
        effects.push(Effect::WakeAt(self.store.next_timer().unwrap_or(Instant::FAR_FUTURE)));
    }
}

impl Driver {
    fn drain_events(&mut self, now: Now, effects: &mut Effects<Message>) {
        loop {
            let events = self.store.take_events();
            if events.is_empty() {
                return;
            }
            for event in events {
                self.on_event(now, event, effects);
            }
        }
    }
}

impl Store {
    /// Lets a store without a log take appends: they wait for a truncation that never ends.
    pub(crate) fn hold_appends(&mut self) {
        self.truncation = Some(super::Truncation::Diverged(Offset(0)));
    }
}

fn batch(offset: i64, epoch: i32) -> Batch {
    let builder = BatchBuilder::new(Offset(offset), Compression::None);
    let mut builder = builder.leader_epoch(LeaderEpoch(epoch));
    builder.append(&NewRecord { value: Some(b"a value"), ..NewRecord::default() });
    builder.build()
}

/// The offsets and epochs of batches, all of them whole.
fn batches(bytes: &Bytes) -> Vec<(i64, i32)> {
    let batches = Batches::new(bytes.clone()).map(|batch| batch.expect("valid batch"));
    let header = |batch: Batch| (batch.header().base_offset.0, batch.header().leader_epoch.0);
    batches.map(header).collect()
}

fn snapshot() -> Bytes {
    let record = protocol::NoOpRecord::default();
    let record = VersionedRecord { record: record.into(), version: 0 };
    let values = vec![record.encode().expect("encodable record")];
    Snapshot { values, ..Snapshot::default() }.to_bytes(FETCHED.epoch, 7)
}

struct Fixture {
    world: World<Message>,
    node: usize,
    committed: Offset,
}

impl Fixture {
    fn new(seed: u64) -> Self {
        let faults = FaultPlan::fault_free();
        let options = WorldOptions { seed, faults, planted: None, lane_slots: 64, trace_lines: 0 };
        let mut world = World::new(options);
        let node = world.add_node();
        let path = Path::new(DIRECTORY).join(SnapshotId::BOOTSTRAP.file_name());
        world.disk(node).install(&path, b"is not read");
        // No script truncates below this offset.
        Self { world, node, committed: Offset(3) }
    }

    /// Runs a script on the disk as it is, to its end or to a crash.
    fn run(&mut self, script: &[Operation]) -> Rc<RefCell<Observed>> {
        let observed = self.start(script);
        self.run_to_end(&observed);
        observed
    }

    fn start(&mut self, script: &[Operation]) -> Rc<RefCell<Observed>> {
        let observed = Rc::new(RefCell::new(Observed::default()));
        // Small segments, so that several are deleted.
        let config = LogConfig { segment_bytes: 200, ..LogConfig::default() };
        let driver = Driver {
            store: Store::new(PathBuf::from(DIRECTORY), config),
            script: script.to_vec().into(),
            observed: Rc::clone(&observed),
            recovered: Vec::new(),
            end: 0,
            committed: self.committed,
            awaits: None,
        };
        self.world.start(self.node, vec![PinnedMachine { core: 0, machine: Box::new(driver) }]);
        observed
    }

    fn run_to_end(&mut self, observed: &RefCell<Observed>) {
        for _ in 0..10_000 {
            let until = self.world.now() + Duration::from_millis(1);
            match self.world.next_event(until) {
                None if observed.borrow().is_done => return,
                None => {}
                Some(WorldEvent::Exited(_, Exit::Crashed(_))) => return,
                Some(other) => panic!("{other:?} after {observed:?}"),
            }
        }
        panic!("the script did not finish: {observed:?}");
    }

    fn run_for(&mut self, duration: Duration) {
        let until = self.world.now() + duration;
        assert!(self.world.next_event(until).is_none(), "the node exited");
    }

    fn stop(&mut self) {
        self.world.stop(self.node);
        let event = self.world.next_event(Instant::FAR_FUTURE);
        assert!(matches!(event, Some(WorldEvent::Exited(_, Exit::Stopped))), "{event:?}");
    }
}

/// Crashes a script at every disk change and reopens the store. `check` gets the events before the
/// crash and the recovered log.
fn crash_at_every_write(script: &[Operation], check: impl Fn(&Observed, i64, &[(i64, i32)])) {
    let before = [Operation::Append(1, 8)];
    let mut baseline = Fixture::new(1);
    baseline.run(&before);
    baseline.stop();
    baseline.world.record_changes(baseline.node, None);
    baseline.run(script);
    let changes: Vec<Change> = baseline.world.take_changes(baseline.node);
    assert!(changes.len() > 10, "{changes:?}");
    for (change, kind) in (0..).zip(changes) {
        for (crash, survivors) in [
            (Crash::Kill, Survivors::Nothing),
            (Crash::PowerLoss, Survivors::Nothing),
            (Crash::PowerLoss, Survivors::DirectoryEntries),
            (Crash::PowerLoss, Survivors::FileData),
        ] {
            let moments = match kind {
                Change::Write => &[Moment::Before, Moment::During][..],
                _ => &[Moment::Before],
            };
            for &moment in moments {
                let point = CrashPoint { change, moment, crash, survivors };
                let mut fixture = Fixture::new(1);
                fixture.run(&before);
                fixture.stop();
                fixture.world.record_changes(fixture.node, Some(point));
                let observed = fixture.run(script);
                fixture.world.take_changes(fixture.node);
                if fixture.world.is_running(fixture.node) {
                    fixture.stop();
                }
                let recovered = fixture.run(&[]);
                let recovered = recovered.borrow();
                let (start, log) = recovered.recovered.as_ref().expect("the log was opened");
                let ordered =
                    log.windows(2).all(|two| two[0].0 + 1 == two[1].0 && two[0].1 <= two[1].1);
                assert!(ordered, "{point:?} leaves {log:?}");
                check(&observed.borrow(), *start, log);
            }
        }
    }
}

fn of_epoch(epoch: i32, offsets: std::ops::Range<i64>) -> Vec<(i64, i32)> {
    offsets.map(|offset| (offset, epoch)).collect()
}

#[test]
fn appends_around_a_truncation_keep_their_order() {
    for from in 0..=8 {
        let mut fixture = Fixture::new(from as u64);
        let script = [
            Operation::Append(1, 6),
            Operation::AppendOnly(1, 8),
            Operation::Truncate(from),
            Operation::AppendOnly(2, 9),
            Operation::Append(2, 10),
            Operation::Range(0, 10, 1 << 20),
        ];
        let observed = fixture.run(&script);
        let log = [of_epoch(1, 0..from), of_epoch(2, from..10)].concat();
        let first = batches(observed.borrow().reads[0].as_ref().expect("valid input"));
        assert_eq!(first, log[..first.len()], "from {from}");
        assert!(!first.is_empty());
        fixture.stop();
        assert_eq!(fixture.run(&[]).borrow().recovered, Some((0, log)), "from {from}");
    }
}

#[test]
fn a_completed_truncation_survives_a_crash() {
    let script = [Operation::Truncate(3), Operation::AppendOnly(2, 4), Operation::Append(2, 6)];
    let (old, new) = (of_epoch(1, 0..8), [of_epoch(1, 0..3), of_epoch(2, 3..6)].concat());
    crash_at_every_write(&script, |observed, start, log| {
        assert_eq!(start, 0);
        let is_new = new.starts_with(log) && log.len() >= 3;
        assert!(is_new || (old.starts_with(log) && log.len() >= 3), "{log:?} after {observed:?}");
        let durable = if observed.truncated { observed.synced as usize } else { 3 };
        assert!(log.len() >= durable, "{log:?} after {observed:?}");
        assert!(is_new || !observed.truncated, "undone truncation: {log:?}, {observed:?}");
    });
}

#[test]
fn snapshot_installation_is_atomic() {
    let script = [Operation::Install(FETCHED, snapshot()), Operation::Append(3, 7)];
    let start_of_fetched = FETCHED.end_offset.0;
    crash_at_every_write(&script, |observed, start, log| {
        if start == 0 {
            assert!(!observed.installed, "the snapshot is gone after {observed:?}");
            assert_eq!(log, of_epoch(1, 0..8));
        } else {
            assert_eq!(start, start_of_fetched);
            assert!(of_epoch(3, start..7).starts_with(log), "{log:?} after {observed:?}");
            let durable = if observed.installed { observed.synced } else { start };
            assert!(start + log.len() as i64 >= durable, "{log:?} after {observed:?}");
        }
    });
}

#[test]
fn operations_resume_after_a_full_disk() {
    let script = [
        Operation::AppendOnly(1, 12),
        Operation::Truncate(10),
        Operation::AppendOnly(2, 12),
        Operation::Append(2, 13),
        Operation::Truncate(3),
        Operation::AppendOnly(3, 4),
        Operation::Append(3, 6),
        Operation::Install(FETCHED, snapshot()),
        Operation::Append(4, 9),
    ];
    let mut rejected = 0;
    for step in 0..250 {
        let mut fixture = Fixture::new(step);
        fixture.run(&[Operation::Append(1, 8)]);
        fixture.stop();
        let observed = fixture.start(&script);
        fixture.run_for(Duration::from_micros(200 * step));
        let log_dir = Path::new("/data");
        fixture.world.set_directory_fault(fixture.node, log_dir, Some(DirectoryFault::Full));
        fixture.run_for(Duration::from_secs(3));
        fixture.world.set_directory_fault(fixture.node, log_dir, None);
        fixture.run_to_end(&observed);
        fixture.stop();
        let recovered = fixture.run(&[]).borrow().recovered.clone();
        // A snapshot that did not fit is fetched again by the caller.
        if matches!(observed.borrow().rejected, Some(DownloadError::NoSpace(_))) {
            rejected += 1;
            let log = [of_epoch(1, 0..3), of_epoch(3, 3..6), of_epoch(4, 6..9)].concat();
            assert_eq!(recovered, Some((0, log)), "step {step}");
        } else {
            assert_eq!(recovered, Some((5, of_epoch(4, 5..9))), "step {step}");
        }
    }
    assert!(rejected > 0, "no snapshot met the full disk");
}

#[test]
fn unwritten_records_are_not_required_after_a_restart() {
    let mut fixture = Fixture::new(1);
    fixture.run(&[Operation::Append(1, 8)]);
    fixture.stop();
    fixture.committed = Offset(12);
    let log_dir = Path::new("/data");
    fixture.world.set_directory_fault(fixture.node, log_dir, Some(DirectoryFault::Full));
    fixture.start(&[Operation::AppendOnly(1, 12)]);
    fixture.run_for(Duration::from_secs(1));
    fixture.stop();
    fixture.world.set_directory_fault(fixture.node, log_dir, None);
    assert_eq!(fixture.run(&[]).borrow().recovered, Some((0, of_epoch(1, 0..8))));
}

#[test]
fn an_incomplete_snapshot_is_rejected_and_the_log_kept() {
    let bytes = snapshot();
    let mut fixture = Fixture::new(3);
    let script = [
        Operation::Append(1, 8),
        Operation::Install(FETCHED, bytes.slice(..bytes.len() - 10)),
        Operation::SnapshotChunk(FETCHED, 0, 10),
        Operation::Append(1, 9),
        Operation::Install(FETCHED, bytes.clone()),
        Operation::SnapshotChunk(FETCHED, 0, 10),
        Operation::SnapshotChunk(FETCHED, 10, 1 << 20),
    ];
    let observed = fixture.run(&script);
    let observed = observed.borrow();
    assert_eq!(observed.rejected, Some(DownloadError::Invalid(SnapshotError::NoFooter.into())));
    assert!(observed.installed && observed.reads[0].is_err());
    let parts = [observed.reads[1].clone(), observed.reads[2].clone()];
    assert_eq!(parts, [Ok(bytes.slice(..10)), Ok(bytes.slice(10..))]);
    let files = fixture.world.disk(fixture.node).files();
    assert!(files.iter().all(|path| path.extension() != Some("part".as_ref())), "{files:?}");
}

#[test]
fn ranges_of_the_log_are_whole_batches() {
    let bytes = batch(0, 1).bytes().len() as u32;
    let mut fixture = Fixture::new(4);
    fixture.run(&[Operation::Append(1, 8)]);
    fixture.stop();
    // From the file, then from memory, then before it is written at all.
    let written = [None, Some(Operation::Append(1, 16)), Some(Operation::AppendOnly(1, 24))];
    for (script, first) in written.into_iter().zip([0, 8, 16]) {
        let reads = [(first, first + 2, 1 << 20), (first, first + 2, 1), (first, first + 2, bytes)];
        let more =
            [(first, first + 1, 1 << 20), (first, first, 1 << 20), (first, 99, 2 * bytes - 1)];
        let ranges = reads.into_iter().chain(more);
        let ranges =
            ranges.map(|(from, up_to, bytes_max)| Operation::Range(from, up_to, bytes_max));
        let observed = fixture.run(&script.into_iter().chain(ranges).collect::<Vec<_>>());
        let observed = observed.borrow();
        let counts = observed.reads.iter().map(|read| {
            let read = batches(read.as_ref().expect("valid input"));
            assert_eq!(read, of_epoch(1, first..first + read.len() as i64));
            read.len()
        });
        assert_eq!(counts.collect::<Vec<_>>(), [2, 1, 1, 1, 0, 1], "from {first}");
        drop(observed);
        fixture.stop();
    }
    let observed = fixture.run(&[Operation::Range(99, 100, 1)]);
    assert!(observed.borrow().reads[0].is_err());
}

#[test]
fn a_read_that_waits_for_its_position_does_not_outlive_a_truncation() {
    let mut fixture = Fixture::new(1);
    fixture.run(&[Operation::Append(1, 12)]);
    fixture.stop();
    let observed = fixture.run(&[
        Operation::RangeOnly(5),
        Operation::Truncate(4),
        Operation::AppendOnly(2, 12),
    ]);
    fixture.run_for(Duration::from_secs(1));
    assert!(observed.borrow().truncated);
    assert_eq!(observed.borrow().reads, [Err(StoreReadError::Truncated)]);
}
