//! Opens, appends to and closes one log on a simulated disk.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use base::{
    Instant, LeaderEpoch, Now, Offset, PartitionIndex, ProducerEpoch, ProducerId, Random, Slab,
    TopicPartition, Uuid,
};
use commitlog::{AppendBatch, Cases, Checkpoints, Log, LogConfig, LogEvent, LogParams, LogStep};
use io_api::{Effect, Effects, Event, Machine};
use records::{
    Batch, BatchBuilder, Codec, ControlKey, ControlType, HEADER_BYTES, NewRecord,
    end_transaction_marker,
};
use sim_driver::{Exit, FaultPlan, PinnedMachine, World, WorldEvent, WorldOptions};

pub(crate) const PARTITION_DIR: &str = "/data/t-0";
const STEPS_MAX: usize = 1 << 16;

/// The contents of a partition directory, by file name.
pub(crate) type FileContents = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The log start offset, the log end offset and the recovery cases that applied.
    pub(crate) opened: Option<(Offset, Offset, Cases)>,
    /// Why the log could not be opened.
    pub(crate) rejected: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Run {
    /// The initial files. Without any, the log is created.
    pub(crate) files: FileContents,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) segment_bytes: u32,
    /// Appended at the log end offset.
    pub(crate) batches: VecDeque<Batch>,
    /// If false, the process exits without closing the log.
    pub(crate) clean_close: bool,
}

struct LogDriver {
    run: Run,
    log: Option<Log>,
    steps: Slab<LogStep>,
    report: Rc<RefCell<Report>>,
}

impl LogDriver {
    fn open_or_create(&self, out: &mut Vec<io_api::FileEffect<LogStep>>) -> Log {
        let params = LogParams {
            directory: PathBuf::from(PARTITION_DIR),
            partition: TopicPartition { topic: Arc::from("t"), partition: PartitionIndex(0) },
            topic_id: Uuid([7; 16]),
            renames_strays: true,
            config: LogConfig {
                segment_bytes: self.run.segment_bytes,
                index_interval_bytes: 100,
                ..LogConfig::default()
            },
        };
        if self.run.files.is_empty() {
            Log::create(params, out)
        } else {
            Log::open(params, self.run.checkpoints, out)
        }
    }

    /// Appends the next batch, or shuts down after the last.
    fn advance(
        &mut self,
        now: Now,
        out: &mut Vec<io_api::FileEffect<LogStep>>,
        events: &mut Vec<LogEvent>,
        effects: &mut Effects<()>,
    ) {
        let log = self.log.as_mut().expect("the log exists");
        if let Some(batch) = self.run.batches.pop_front() {
            let mut header = *batch.bytes().first_chunk::<HEADER_BYTES>().expect("a header");
            header[..8].copy_from_slice(&log.end_offset().0.to_be_bytes());
            let appended = AppendBatch::stamped(header, &batch);
            log.append(now, &[appended]).expect("no other append is pending");
        } else if self.run.clean_close {
            log.close(now, out, events);
        } else {
            effects.push(Effect::Stopped);
        }
    }

    fn on_log_events(&mut self, now: Now, events: Vec<LogEvent>, effects: &mut Effects<()>) {
        for event in events {
            let (mut out, mut more) = (Vec::new(), Vec::new());
            match event {
                LogEvent::Opened(cases) => {
                    let log = self.log.as_ref().expect("the log exists");
                    let opened = (log.log_start_offset(), log.end_offset(), cases);
                    self.report.borrow_mut().opened = Some(opened);
                    self.advance(now, &mut out, &mut more, effects);
                }
                LogEvent::Written { .. } => self.advance(now, &mut out, &mut more, effects),
                LogEvent::Closed { .. } => effects.push(Effect::Stopped),
                LogEvent::Unreadable { message } => self.reject(message, effects),
                LogEvent::Stray => self.reject("stray".to_owned(), effects),
                LogEvent::Failed { cause } => panic!("no disk failed, but {cause}"),
                _ => {}
            }
            self.submit(out, effects);
            self.on_log_events(now, more, effects);
        }
    }

    fn reject(&mut self, message: String, effects: &mut Effects<()>) {
        self.report.borrow_mut().rejected = Some(message);
        effects.push(Effect::Stopped);
    }

    fn submit(&mut self, out: Vec<io_api::FileEffect<LogStep>>, effects: &mut Effects<()>) {
        for effect in out {
            let steps = &mut self.steps;
            effects.file(effect.map(|step| steps.insert(step).expect("a free token")));
        }
    }
}

impl Machine for LogDriver {
    type Message = ();

    fn step(&mut self, now: Now, event: Event<()>, effects: &mut Effects<()>) {
        let (mut out, mut events) = (Vec::new(), Vec::new());
        match event {
            Event::Started => self.log = Some(self.open_or_create(&mut out)),
            Event::File { token, outcome } => {
                let step = self.steps.remove(token).expect("a pending file operation");
                let log = self.log.as_mut().expect("the log exists");
                log.on_file(now, step, outcome, &mut out, &mut events);
            }
            other => panic!("{other:?}"),
        }
        self.submit(out, effects);
        self.on_log_events(now, events, effects);
    }

    fn end_of_turn(&mut self, now: Now, effects: &mut Effects<()>) {
        let mut out = Vec::new();
        self.log.as_mut().expect("the log exists").flush_turn(now, &mut out);
        self.submit(out, effects);
    }
}

/// Returns the outcome of opening the log and its final files, even if its directory was renamed.
///
/// # Panics
/// If the log hangs, or reports a disk failure although none is injected.
pub(crate) fn run(seed: u64, run: Run) -> (Report, FileContents) {
    let faults = FaultPlan::fault_free();
    let options = WorldOptions { seed, faults, planted: None, lane_slots: 1, trace_lines: 0 };
    let mut world = World::new(options);
    let node = world.add_node();
    world.disk(node).install_directory(Path::new("/data"));
    for (name, bytes) in &run.files {
        world.disk(node).install(&Path::new(PARTITION_DIR).join(name), bytes);
    }
    let report = Rc::new(RefCell::new(Report::default()));
    let driver =
        LogDriver { run, log: None, steps: Slab::new(STEPS_MAX), report: Rc::clone(&report) };
    world.start(node, vec![PinnedMachine { core: 0, machine: Box::new(driver) }]);
    match world.next_event(Instant::FAR_FUTURE) {
        Some(WorldEvent::Exited(_, Exit::Stopped)) => {}
        other => panic!("expected a clean exit, got {other:?}"),
    }
    let disk = world.disk(node);
    let mut files = FileContents::new();
    for path in disk.files() {
        let name = path.file_name().expect("a file has a name").to_string_lossy().into_owned();
        files.insert(name, disk.peek(&path).expect("a listed file").to_vec());
    }
    drop(world);
    let report = Rc::into_inner(report).expect("the machine is gone").into_inner();
    (report, files)
}

/// A valid sequence of plain, transactional and control batches with all codecs.
pub(crate) fn random_batches(random: &mut Random) -> VecDeque<Batch> {
    let mut epoch = 0;
    let mut sequence = 0;
    let mut in_transaction = false;
    let count = 5 + random.below(30);
    (0..count)
        .map(|_| {
            epoch += i32::from(random.chance(10));
            let codec = Codec::from_id(random.below(5) as u8).expect("five codecs");
            let mut builder = BatchBuilder::new(Offset(0), codec.into());
            builder = builder.leader_epoch(LeaderEpoch(epoch));
            let (id, producer_epoch) = (ProducerId(5), ProducerEpoch(0));
            if in_transaction && random.chance(30) {
                in_transaction = false;
                let markers = [ControlType::Commit, ControlType::Abort];
                let marker = markers[random.below(2) as usize];
                let mut builder = BatchBuilder::new(Offset(0), Codec::None.into())
                    .leader_epoch(LeaderEpoch(epoch))
                    .producer(id, producer_epoch, -1)
                    .transactional()
                    .control();
                let (key, value) = (ControlKey::new(marker).write(), end_transaction_marker(0));
                let (key, value) = (Some(&key[..]), Some(&value[..]));
                builder.append(&NewRecord { timestamp: 9, key, value, headers: &[] });
                return builder.build();
            }
            let records = 1 + random.below(5) as i32;
            if random.chance(40) {
                builder = builder.producer(id, producer_epoch, sequence).transactional();
                sequence += records;
                in_transaction = true;
            }
            for _ in 0..records {
                let mut value = vec![0; random.below(200) as usize];
                random.fill(&mut value);
                let timestamp = random.below(1000) as i64;
                builder.append(&NewRecord {
                    timestamp,
                    value: Some(&value),
                    ..NewRecord::default()
                });
            }
            builder.build()
        })
        .collect()
}
