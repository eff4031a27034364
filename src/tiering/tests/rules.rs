//! Lookups and retention among segments that overlap or belong to another log.

use base::{LeaderEpoch, Offset, Uuid};

use super::world::{description, epochs, partition};
use crate::SegmentState::{self, *};
use crate::{Change, Lineage, Policy, Replica, Segment, SegmentIndex, retention};

/// The end offset, the epochs and the state. The id is the position in the list.
type Row = (i64, &'static [(i32, i64)], SegmentState);

/// An unclean election has truncated epoch 0 at offset 25, and epoch 1 is from another log.
const HISTORY: &[(i32, i64)] = &[(0, 0), (2, 25), (3, 40), (4, 40)];
const SEGMENTS: &[Row] = &[
    (9, &[(0, 0)], CopyFinished),
    (19, &[(0, 5)], CopyFinished),
    (29, &[(0, 20)], CopyFinished),
    (79, &[(1, 30)], CopyFinished),
    (44, &[(2, 25), (4, 40)], CopyFinished),
    (49, &[(4, 45)], CopyStarted),
    (14, &[(0, 7)], CopyStarted),
    (9, &[(5, 0)], CopyStarted),
    (54, &[(4, 50)], DeleteStarted),
];

fn index(rows: &[Row]) -> SegmentIndex {
    let mut index = SegmentIndex::new(partition());
    for (number, &(end, epochs, state)) in (0..).zip(rows) {
        let (id, start) = (Uuid([number; 16]), epochs[0].1);
        let size = (end - start + 1) as u32;
        index.apply(Change::Add(Segment::new(
            id,
            Offset(start),
            &description(end, epochs),
            size,
            true,
        )));
        index.apply(Change::Update { id, state, custom_metadata: None });
    }
    index
}

fn replica(history: &[(LeaderEpoch, Offset)], log_start: i64, local_start: i64) -> Replica<'_> {
    Replica {
        policy: Policy::default(),
        leader_epoch: Some(LeaderEpoch(4)),
        lineage: Lineage::new(history, Offset(60)),
        is_first_epoch_certain: true,
        log_start: Offset(log_start),
        replicated_log_start: Offset(log_start),
        local_start: Offset(local_start),
        has_open_transaction: false,
    }
}

#[test]
fn only_kafkas_transitions_have_an_effect() {
    for (from, to, expected) in [
        (CopyStarted, CopyFinished, Some(CopyFinished)),
        (CopyFinished, CopyStarted, Some(CopyFinished)),
        (CopyFinished, DeleteFinished, Some(CopyFinished)),
        (DeleteStarted, CopyFinished, Some(DeleteStarted)),
        (DeleteStarted, DeleteFinished, None),
    ] {
        let (mut index, id) = (index(&[(9, &[(0, 0)], from)]), Uuid::ZERO);
        index.apply(Change::Add(Segment::new(id, Offset(0), &description(9, &[(0, 0)]), 1, true)));
        index.apply(Change::Update { id, state: to, custom_metadata: None });
        assert_eq!(index.get(id).map(|it| it.state), expected, "{from:?} to {to:?}");
    }
}

#[test]
fn lookups_return_only_the_records_of_this_log() {
    let (index, history) = (index(SEGMENTS), epochs(HISTORY));
    let chain = index.chain(Lineage::new(&history, Offset(60)), Offset(0));
    let chain: Vec<_> = chain.map(|it| (it.segment.id.0[0], it.last_offset.0)).collect();
    assert_eq!(chain, [(0, 9), (1, 19), (2, 24), (4, 44)]);
    for (local_start, expected) in [(0, Some(44)), (25, Some(44)), (45, Some(44)), (50, None)] {
        let highest =
            retention::highest_remote_offset(&index, &replica(&history, 0, local_start), &[]);
        assert_eq!(highest, expected.map(Offset), "from {local_start}");
    }
    let (replica, ignored) = (replica(&history, 0, 0), [Uuid([4; 16])]);
    assert_eq!(retention::highest_remote_offset(&index, &replica, &ignored), Some(Offset(19)));
}

#[test]
fn retention_raises_the_log_start_by_whole_segments() {
    let history = epochs(HISTORY);
    // Without the overlaps, the log has 45 remote and 15 local bytes.
    for (rows, retention_ms, retention_bytes, expected) in [
        (SEGMENTS, None, None, 0),
        (SEGMENTS, None, Some(51), 0),
        (SEGMENTS, None, Some(50), 10),
        (SEGMENTS, None, Some(0), 45),
        (SEGMENTS, Some(81), None, 10),
        (SEGMENTS, Some(80), None, 20),
        (SEGMENTS, Some(81), Some(35), 25),
        (&SEGMENTS[2..], None, None, 0),
        (&SEGMENTS[2..], None, Some(35), 25),
        (&[], None, None, 0),
    ] {
        let policy = Policy { retention_ms, retention_bytes, ..Policy::default() };
        let replica = Replica { policy, ..replica(&history, 0, 45) };
        let start = retention::log_start(&index(rows), &replica, (Some(Offset(44)), 15), 100);
        assert_eq!(start.0, expected, "{policy:?}");
    }
}

#[test]
fn the_log_start_passes_only_segments_that_are_known_to_be_deleted() {
    let history = epochs(HISTORY);
    let replica = replica(&history, 0, 45);
    for (rows, deleted, start, gaps) in [
        (SEGMENTS, &[0, 1][..], 20, &[][..]),
        (SEGMENTS, &[1], 0, &[(10, 20)]),
        (&SEGMENTS[..1], &[0], 10, &[(10, 45)]),
        // A copy that failed proves nothing.
        (&SEGMENTS[5..], &[0, 1], 0, &[(0, 45)]),
    ] {
        let mut index = index(rows);
        for id in deleted.iter().map(|number| Uuid([*number; 16])) {
            for state in [DeleteStarted, DeleteFinished] {
                index.apply(Change::Update { id, state, custom_metadata: None });
            }
        }
        let log_start = retention::log_start(&index, &replica, (None, 15), 100);
        let replica = Replica { log_start, ..replica };
        let found =
            Vec::from_iter(retention::gaps(&index, &replica).map(|it| (it.start.0, it.end.0)));
        assert_eq!((log_start.0, &found[..]), (start, gaps), "{deleted:?}");
    }
}

#[test]
fn a_wrong_first_epoch_deletes_no_remote_records() {
    let (index, history) = (index(&SEGMENTS[..2]), epochs(&[(2, 0)]));
    assert_eq!(
        retention::deletable(&index, &expiring(replica(&history, 0, 20)), (0, 100)).count(),
        0
    );
}

fn expiring(replica: Replica<'_>) -> Replica<'_> {
    Replica { policy: Policy { retention_ms: Some(0), ..Policy::default() }, ..replica }
}

#[test]
fn a_leader_that_lost_its_disk_keeps_the_earlier_segments_until_they_expire() {
    let (index, history) = (index(&SEGMENTS[..3]), epochs(&[(2, 0)]));
    for (retention_ms, retention_bytes, expected) in
        [(None, None, 0), (None, Some(0), 0), (Some(91), None, 0), (Some(80), None, 2)]
    {
        let policy = Policy { retention_ms, retention_bytes, ..Policy::default() };
        let replica = Replica { policy, ..replica(&history, 0, 0) };
        assert_eq!(
            retention::deletable(&index, &replica, (0, 100)).count(),
            expected,
            "{policy:?}"
        );
    }
    // In the last row, the log needs those segments for the offsets below 20.
    for (starts, epoch, expected) in
        [([0, 0], 2, 3), ([10, 10], 2, 2), ([0, 0], 0, 0), ([0, 20], 2, 0)]
    {
        assert_eq!(index.orphans(starts.map(Offset), LeaderEpoch(epoch)).count(), expected);
    }
}

#[test]
fn a_leader_deletes_only_what_no_replica_can_need() {
    let index = index(SEGMENTS);
    for (history, log_start, replicated, abandoned_ms, expected) in [
        (HISTORY, 0, 0, 0, &[8][..]),
        (HISTORY, 0, 0, 1, &[6, 8]),
        (HISTORY, 20, 10, 0, &[0, 8]),
        (&HISTORY[1..], 25, 0, 0, &[8]),
        (&HISTORY[1..], 0, 0, 0, &[8]),
        (&HISTORY[1..], 25, 25, 0, &[0, 1, 6, 2, 3, 8]),
    ] {
        let (history, replicated_log_start) = (epochs(history), Offset(replicated));
        let replica =
            Replica { replicated_log_start, ..expiring(replica(&history, log_start, 45)) };
        let ids = retention::deletable(&index, &replica, (abandoned_ms, 100)).map(|it| it.id.0[0]);
        assert_eq!(ids.collect::<Vec<_>>(), expected, "{replica:?}");
    }
}
