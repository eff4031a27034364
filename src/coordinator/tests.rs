//! Runs a state machine in which each request adds to a named sum and returns the result.

use std::sync::Arc;

use base::{Instant, LeaderEpoch, Now, Offset, ProducerEpoch, ProducerId, SortedMap, Token};
use bytes::Bytes;
use records::{BatchBuilder, Batches, Compression, ControlKey, ControlType, NewRecord};

use crate::*;

/// The name whose writes are transactional.
const IN_TRANSACTION: &str = "transactional";
const PRODUCER: TransactionalProducer =
    TransactionalProducer { id: ProducerId(7), epoch: ProducerEpoch(1), guard: None };

#[derive(Debug, Default)]
struct Sums {
    sums: SortedMap<Vec<u8>, u8>,
    uncommitted: Uncommitted<Vec<u8>, u8>,
    ended: Vec<(i64, bool)>,
    updates: Vec<(u8, u8)>,
    writes_on_rollback: bool,
}

impl StateMachine for Sums {
    type Request = (&'static str, u8);
    type Response = Result<u8, CoordinatorError>;
    type Action = (u8, LeaderEpoch);
    type Event = u8;
    type Metadata = u8;

    fn replay(&mut self, record: &Replayed<'_>) -> Result<(), ReplayError> {
        let bytes = record.value.unwrap_or_default();
        let [value] = bytes else {
            return Err(ReplayError::InvalidField { field: "length", value: bytes.len() as i64 });
        };
        self.sums.insert(record.key.to_vec(), *value);
        Ok(())
    }

    fn replay_marker(&mut self, marker: Marker, _: bool) {
        self.ended.push((marker.producer_id.0, marker.is_commit));
    }

    fn on_marker(&mut self, _: &mut Turn<'_, Self>, marker: Marker) {
        self.replay_marker(marker, false);
    }

    fn on_loaded(&mut self, _: &mut Turn<'_, Self>) {}

    fn on_commit(&mut self, _: &mut Turn<'_, Self>, position: Position) {
        self.uncommitted.commit(position);
    }

    fn rollback(&mut self, turn: &mut Turn<'_, Self>, position: Position) {
        while let Some((name, previous)) = self.uncommitted.undo_after(position) {
            self.sums.insert(name, previous.unwrap_or_default());
        }
        if self.writes_on_rollback {
            turn.write(&[KeyValue { key: Bytes::new(), value: None }]).unwrap();
        }
    }

    fn may_write((_, by): &Self::Request) -> bool {
        *by > 0
    }

    fn handle(&mut self, turn: &mut Turn<'_, Self>, (name, by): Self::Request, ticket: Token) {
        let sum = self.sums.get(name.as_bytes()).copied().unwrap_or_default() + by;
        if by > 0 {
            let records = [KeyValue { key: name.into(), value: Some(vec![sum].into()) }];
            let written = match name {
                IN_TRANSACTION => {
                    turn.write_slices(Some(PRODUCER), records.iter().map(KeyValue::as_slices))
                }
                _ => turn.write(&records),
            };
            if written.is_err() {
                return turn.respond_now(ticket, Err(CoordinatorError::AppendFailed(10)));
            }
            let previous = self.sums.insert(name.into(), sum);
            self.uncommitted.record(turn.position(), name.into(), previous);
        }
        turn.respond(ticket, Ok(sum));
    }

    fn on_event(&mut self, turn: &mut Turn<'_, Self>, event: u8) {
        turn.after_commit((event, turn.epoch));
    }

    fn on_metadata_update(&mut self, turn: &mut Turn<'_, Self>, previous: &u8) {
        self.updates.push((*previous, *turn.metadata));
    }

    fn next_timer(&self) -> Option<Instant> {
        None
    }

    fn on_timer(&mut self, _: &mut Turn<'_, Self>) {}

    fn on_unload(&mut self, _: &mut Turn<'_, Self>) {}

    fn error_response(_: &Self::Request, error: CoordinatorError) -> Self::Response {
        Err(error)
    }

    fn fail_response(_: Self::Response, error: CoordinatorError) -> Self::Response {
        Err(error)
    }
}

const NOW: Now = Now { mono: Instant::ZERO, wall_ms: 1_000 };

fn coordinator() -> Coordinator<Sums> {
    let config = WriteConfig { batch_bytes_max: 200, ..WriteConfig::default() };
    Coordinator::new(Sums::default(), config, LeaderEpoch(0), Arc::new(0))
}

fn active() -> Coordinator<Sums> {
    let mut coordinator = coordinator();
    coordinator.finish_loading(NOW);
    coordinator
}

fn add(coordinator: &mut Coordinator<Sums>, name: &'static str, by: u8, ticket: u64) {
    coordinator.handle(NOW, (name, by), Token::from_bits(ticket));
}

/// The batches, responses by ticket, and actions of one turn.
type Outputs = (Vec<Bytes>, Vec<(u64, Result<u8, CoordinatorError>)>, Vec<(u8, LeaderEpoch)>);

fn outputs(coordinator: &mut Coordinator<Sums>) -> Outputs {
    let mut all = Outputs::default();
    coordinator.flush(NOW, |append| {
        all.0.push(append.batch.clone());
        Ok(())
    });
    while let Some(output) = coordinator.next_output() {
        match output {
            Output::Response { ticket, response } => all.1.push((ticket.to_bits(), response)),
            Output::Action(action) => all.2.push(action),
        }
    }
    all
}

#[test]
fn a_response_waits_until_its_records_are_committed() {
    let mut coordinator = active();
    add(&mut coordinator, "a", 2, 1);
    add(&mut coordinator, "a", 3, 2);
    let (appends, responses, _) = outputs(&mut coordinator);
    assert_eq!((appends.len(), responses.len()), (1, 0), "one append for the turn");
    add(&mut coordinator, "a", 0, 3);
    add(&mut coordinator, "b", 1, 4);
    assert_eq!(outputs(&mut coordinator), (vec![], vec![], vec![]), "one in flight");
    coordinator.on_high_watermark(NOW, Offset(2));
    assert_eq!(outputs(&mut coordinator).1, vec![], "committed, but not known to be ours");
    coordinator.on_appended(NOW, Ok(Offset(1)));
    let (appends, responses, _) = outputs(&mut coordinator);
    assert_eq!(responses, vec![(1, Ok(2)), (2, Ok(5)), (3, Ok(5))], "the read waited too");
    assert_eq!(appends.len(), 1);
    coordinator.on_appended(NOW, Ok(Offset(2)));
    assert_eq!(outputs(&mut coordinator).1, vec![]);
    coordinator.on_high_watermark(NOW, Offset(3));
    assert_eq!(outputs(&mut coordinator).1, vec![(4, Ok(1))]);
    add(&mut coordinator, "a", 0, 5);
    assert_eq!(outputs(&mut coordinator).1, vec![(5, Ok(5))], "nothing is uncommitted");
}

#[test]
fn writes_overflow_into_the_next_batch_and_an_oversized_write_fails() {
    let mut coordinator = active();
    for ticket in 0..4 {
        add(&mut coordinator, "0123456789012345678901234567890123456789", 1, ticket);
    }
    let mut batches = 0;
    let mut last = -1;
    loop {
        let (appends, _, _) = outputs(&mut coordinator);
        if appends.is_empty() {
            break;
        }
        for batch in appends {
            assert!(batch.len() <= 200, "{} bytes", batch.len());
            last += i64::from(
                Batches::new(batch.clone()).next().unwrap().unwrap().header().record_count,
            );
            coordinator.on_appended(NOW, Ok(Offset(last)));
            batches += 1;
        }
    }
    assert!(batches > 1);
    assert_eq!(last, 3);
    let long = "x".repeat(200).leak();
    add(&mut coordinator, long, 1, 9);
    assert_eq!(outputs(&mut coordinator).1, vec![(9, Err(CoordinatorError::AppendFailed(10)))]);
}

#[test]
fn a_failed_append_rolls_back_only_the_writes_that_are_not_in_the_log() {
    let mut coordinator = active();
    add(&mut coordinator, "a", 10, 0);
    outputs(&mut coordinator);
    coordinator.on_appended(NOW, Ok(Offset(0)));
    add(&mut coordinator, "a", 1, 1);
    outputs(&mut coordinator);
    add(&mut coordinator, "a", 1, 2);
    coordinator.on_event(NOW, 1);
    coordinator.on_appended(NOW, Err(56));
    let failed = Err(CoordinatorError::AppendFailed(56));
    assert_eq!(outputs(&mut coordinator), (vec![], vec![(1, failed), (2, failed)], vec![]));
    for name in ["b", "c"] {
        add(&mut coordinator, name, 1, 3);
    }
    add(&mut coordinator, "a", 0, 3);
    outputs(&mut coordinator);
    coordinator.on_appended(NOW, Ok(Offset(2)));
    coordinator.on_high_watermark(NOW, Offset(3));
    let responses = vec![(0, Ok(10)), (3, Ok(1)), (3, Ok(1)), (3, Ok(10))];
    assert_eq!(outputs(&mut coordinator), (vec![], responses, vec![]));
}

#[test]
fn append_results_after_an_unload_are_ignored() {
    let mut coordinator = active();
    add(&mut coordinator, "a", 1, 4);
    assert_eq!(outputs(&mut coordinator).0.len(), 1);
    coordinator.unload(NOW);
    coordinator.on_appended(NOW, Err(6));
    coordinator.on_appended(NOW, Ok(Offset(9)));
    add(&mut coordinator, "a", 1, 5);
    let not = Err(CoordinatorError::NotCoordinator);
    assert_eq!(outputs(&mut coordinator), (vec![], vec![(4, not), (5, not)], vec![]));
}

#[test]
fn a_load_skips_partial_and_repeated_batches_and_fails_on_corruption() {
    let mut coordinator = active();
    add(&mut coordinator, "a", 2, 1);
    let mut log = outputs(&mut coordinator).0.remove(0).to_vec();
    coordinator.on_appended(NOW, Ok(Offset(0)));
    let mut second = BatchBuilder::new(Offset(1), Compression::None);
    second.append(&NewRecord { key: Some(b"b"), value: Some(&[7]), ..Default::default() });
    let second = second.build();
    log.extend_from_slice(second.bytes());

    let mut loading = self::coordinator();
    let torn = Bytes::copy_from_slice(&log[..log.len() - 1]);
    assert_eq!(loading.load(torn).unwrap(), Offset(1));
    assert_eq!(loading.load(log.into()).unwrap(), Offset(2), "the first is skipped");
    assert_eq!(loading.machine().sums, SortedMap::from([(b"a".to_vec(), 2), (b"b".to_vec(), 7)]));
    assert_eq!(loading.phase(), Phase::Loading);

    let mut damaged = second.bytes().to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    assert!(matches!(self::coordinator().load(damaged.into()), Err(LoadError::Batch { .. })));
    let mut tombstone = BatchBuilder::new(Offset(4), Compression::None);
    tombstone.append(&NewRecord { key: Some(b"b"), ..Default::default() });
    let result = self::coordinator().load(tombstone.build().bytes().clone());
    assert!(matches!(result, Err(LoadError::Record { offset: Offset(4), .. })));
}

#[test]
fn loaded_markers_are_applied_once() {
    let mut log = Vec::new();
    for (offset, kind) in [(0, ControlType::Commit), (1, ControlType::Abort)] {
        let mut batch = BatchBuilder::new(Offset(offset), Compression::None)
            .producer(ProducerId(40 + offset), ProducerEpoch(0), -1)
            .transactional()
            .control();
        let key = ControlKey::new(kind).write();
        let value = records::end_transaction_marker(0);
        batch.append(&NewRecord { key: Some(&key), value: Some(&value), ..Default::default() });
        log.extend_from_slice(batch.build().bytes());
    }
    let mut coordinator = coordinator();
    assert_eq!(coordinator.load(log.into()).unwrap(), Offset(2));
    coordinator.finish_loading(NOW);
    let loaded = Marker { offset: Offset(1), producer_id: ProducerId(41), is_commit: false };
    coordinator.on_marker(NOW, loaded);
    assert_eq!(coordinator.machine().ended, vec![(40, true), (41, false)]);
}

fn at(seconds: u64) -> Now {
    Now { mono: NOW.mono + base::Duration::from_secs(seconds), ..NOW }
}

/// A coordinator with room for one uncommitted write, which ticket 1 has taken.
fn full() -> Coordinator<Sums> {
    let config = WriteConfig { uncommitted_bytes_max: 1, waiting_max: 2, ..WriteConfig::default() };
    let mut coordinator = Coordinator::new(Sums::default(), config, LeaderEpoch(0), Arc::new(0));
    coordinator.finish_loading(NOW);
    add(&mut coordinator, "a", 1, 1);
    outputs(&mut coordinator);
    coordinator.on_appended(NOW, Ok(Offset(0)));
    coordinator
}

const TIMED_OUT: Result<u8, CoordinatorError> = Err(CoordinatorError::TimedOut);

#[test]
fn deferred_responses_and_queued_requests_time_out_once() {
    let mut coordinator = full();
    coordinator.handle(at(1), ("a", 1), Token::from_bits(2));
    for (second, ticket) in [(5, 1), (6, 2)] {
        assert_eq!(coordinator.next_timer(), Some(at(second).mono));
        coordinator.on_timer(at(second));
        assert_eq!(outputs(&mut coordinator), (vec![], vec![(ticket, TIMED_OUT)], vec![]));
    }
    assert_eq!(coordinator.next_timer(), None);
    coordinator.on_high_watermark(NOW, Offset(1));
    add(&mut coordinator, "a", 0, 3);
    assert_eq!(outputs(&mut coordinator).1, [(3, Ok(1))], "only the first was written");
}

#[test]
fn queued_writes_resume_in_order_and_keep_their_deadline() {
    let mut coordinator = full();
    add(&mut coordinator, "a", 10, 2);
    coordinator.on_high_watermark(NOW, Offset(1));
    add(&mut coordinator, "a", 100, 3);
    for (offset, response) in [(1, (1, Ok(1))), (2, (2, Ok(11)))] {
        coordinator.flush(at(4), |_| Ok(()));
        assert_eq!(outputs(&mut coordinator).1, [response]);
        assert_eq!(coordinator.next_timer(), Some(at(5).mono));
        coordinator.on_appended(at(4), Ok(Offset(offset)));
        coordinator.on_high_watermark(NOW, Offset(offset + 1));
    }
    assert_eq!(outputs(&mut coordinator).1, [(3, Ok(111))]);
}

#[test]
fn waiting_requests_are_limited_and_fail_on_unload() {
    let mut coordinator = full();
    for (by, ticket) in [(0, 2), (0, 3), (1, 4), (1, 5), (1, 6)] {
        add(&mut coordinator, "a", by, ticket);
    }
    assert_eq!(outputs(&mut coordinator).1, [(1, TIMED_OUT), (4, TIMED_OUT)]);
    coordinator.unload(NOW);
    let refused = [2, 3, 5, 6].map(|ticket| (ticket, Err(CoordinatorError::NotCoordinator)));
    assert_eq!(outputs(&mut coordinator).1, refused);
}

#[test]
fn responses_time_out_while_appends_are_paused() {
    let mut coordinator = active();
    add(&mut coordinator, "a", 1, 1);
    coordinator.on_timer(at(5));
    let output = coordinator.next_output();
    assert!(matches!(output, Some(Output::Response { response: TIMED_OUT, .. })), "{output:?}");
    assert_eq!(outputs(&mut coordinator).0.len(), 1);
}

#[test]
fn an_action_waits_for_the_commit_beyond_the_timeout_and_is_dropped_by_an_unload() {
    let mut coordinator = full();
    coordinator.set_epoch(LeaderEpoch(4));
    coordinator.on_event(NOW, 1);
    coordinator.on_timer(at(60));
    assert_eq!(outputs(&mut coordinator).2, []);
    coordinator.on_high_watermark(NOW, Offset(1));
    assert_eq!(outputs(&mut coordinator).2, [(1, LeaderEpoch(4))]);
    coordinator.on_event(NOW, 2);
    coordinator.unload(NOW);
    assert_eq!(outputs(&mut coordinator).2, []);
}

#[test]
fn metadata_updates_during_a_load_are_merged_and_delivered_after_it() {
    let mut coordinator = coordinator();
    coordinator.update_metadata(NOW, Arc::new(1));
    coordinator.update_metadata(NOW, Arc::new(2));
    coordinator.finish_loading(NOW);
    coordinator.update_metadata(NOW, Arc::new(3));
    assert_eq!(coordinator.machine().updates, [(0, 2), (2, 3)]);
}

#[test]
fn a_rejected_transactional_batch_does_not_fail_other_writes() {
    let mut coordinator = active();
    for (name, ticket) in [("a", 1), (IN_TRANSACTION, 2), ("a", 3)] {
        add(&mut coordinator, name, 1, ticket);
    }
    coordinator.flush(NOW, |append| append.producer.map_or(Ok(()), |_| Err(47)));
    coordinator.on_appended(NOW, Ok(Offset(0)));
    assert_eq!(outputs(&mut coordinator).1, [(2, Err(CoordinatorError::AppendFailed(47)))]);
    coordinator.on_appended(NOW, Ok(Offset(1)));
    coordinator.on_high_watermark(NOW, Offset(2));
    assert_eq!(outputs(&mut coordinator).1, [(1, Ok(1)), (3, Ok(2))]);
}

#[test]
fn a_write_made_during_a_rollback_is_retried_after_a_backoff() {
    let machine = Sums { writes_on_rollback: true, ..Sums::default() };
    let mut coordinator =
        Coordinator::new(machine, WriteConfig::default(), LeaderEpoch(0), Arc::new(0));
    coordinator.finish_loading(NOW);
    add(&mut coordinator, "a", 1, 1);
    coordinator.flush(NOW, |_| Err(56));
    assert!(coordinator.next_timer().is_some_and(|at| at > NOW.mono));
    assert_eq!(outputs(&mut coordinator).0.len(), 1);
}

#[test]
fn a_marker_unloads_the_coordinator_only_if_it_conflicts_with_a_pending_write() {
    let cases = [
        (ProducerId(8), Ok(Offset(1)), Phase::Active),
        (ProducerId(8), Err(56), Phase::Unloaded),
        (PRODUCER.id, Ok(Offset(1)), Phase::Unloaded),
    ];
    for (producer_id, result, phase) in cases {
        let mut coordinator = active();
        add(&mut coordinator, IN_TRANSACTION, 1, 1);
        outputs(&mut coordinator);
        coordinator.on_marker(NOW, Marker { offset: Offset(0), producer_id, is_commit: true });
        add(&mut coordinator, "a", 0, 2);
        coordinator.on_appended(NOW, result);
        coordinator.on_high_watermark(NOW, Offset(2));
        assert_eq!(coordinator.phase(), phase);
        let succeeded = outputs(&mut coordinator).1.into_iter().map(|(_, it)| it.is_ok());
        assert_eq!(succeeded.collect::<Vec<_>>(), [phase == Phase::Active; 2]);
    }
}

#[test]
fn a_batch_may_have_exactly_the_size_of_the_limit() {
    // The second record is in a later millisecond, so its timestamp takes more bytes.
    let batch_sizes = |limit| {
        let mut coordinator = active();
        coordinator.set_batch_bytes_max(limit);
        add(&mut coordinator, "x".repeat(100).leak(), 1, 1);
        coordinator.handle(Now { wall_ms: 100_000, ..NOW }, ("a", 1), Token::NONE);
        let mut batches = outputs(&mut coordinator).0;
        coordinator.on_appended(NOW, Ok(Offset(0)));
        batches.extend(outputs(&mut coordinator).0);
        Vec::from_iter(batches.iter().map(Bytes::len))
    };
    assert_eq!(batch_sizes(182), [182]);
    assert_eq!(batch_sizes(181), [171, 70]);
    assert_eq!(batch_sizes(171), [171, 70]);
    assert_eq!(batch_sizes(170), [70]);
}

#[test]
fn a_large_batch_is_compressed_over_several_turns() {
    let config = WriteConfig { compression: records::Codec::Gzip.into(), ..WriteConfig::default() };
    let mut coordinator = Coordinator::new(Sums::default(), config, LeaderEpoch(0), 0.into());
    coordinator.finish_loading(NOW);
    add(&mut coordinator, "x".repeat(200_000).leak(), 1, 1);
    let mut turns = 1;
    let batch = loop {
        if let Some(batch) = outputs(&mut coordinator).0.pop() {
            break batch;
        }
        assert_eq!(coordinator.next_timer(), Some(NOW.mono));
        coordinator.on_timer(NOW);
        turns += 1;
    };
    assert!(turns > 3 && batch.len() < 2_000, "{} bytes in {turns} turns", batch.len());
}

#[test]
fn the_limit_applies_to_the_compressed_batch() {
    let mut random = base::Random::new(1);
    let noise: String = (0..400).map(|_| char::from(b'0' + random.next_u64() as u8 % 64)).collect();
    for (name, fits) in [("x".repeat(1_000), true), (noise, false), ("x".repeat(4_000), false)] {
        let compression = records::Codec::Zstd.into();
        let config = WriteConfig { batch_bytes_max: 200, compression, ..WriteConfig::default() };
        let mut coordinator = Coordinator::new(Sums::default(), config, LeaderEpoch(0), 0.into());
        coordinator.finish_loading(NOW);
        add(&mut coordinator, name.leak(), 1, 1);
        let (batches, errors, _) = outputs(&mut coordinator);
        assert_eq!((batches.len(), errors.len()), (usize::from(fits), usize::from(!fits)));
        assert!(batches.iter().all(|batch| batch.len() <= 200));
    }
}
