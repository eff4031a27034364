use base::{Duration, Instant, LeaderEpoch, NodeId, Offset, PartitionIndex, Uuid};
use bytes::Bytes;
use io_api::{RemoteIndex, SegmentDescription};
use tiering::{Change, PartitionId, Segment, SegmentIndex, SegmentState};

use super::attempt::{Attempt, METADATA_WAIT_MAX, Step};

/// The first and last offset, the epoch, and the stored epoch checkpoint unless it is missing.
type Stored = (i64, i64, i32, Option<&'static str>);

const EPOCH_0: Option<&str> = Some("0\n1\n0 0\n");
const EPOCH_1: Option<&str> = Some("0\n2\n0 0\n1 20\n");
const EPOCH_2: Option<&str> = Some("0\n2\n0 0\n2 50\n");

fn index_of(segments: &[Stored]) -> SegmentIndex {
    let partition =
        PartitionId { topic: "t".into(), topic_id: Uuid([1; 16]), partition: PartitionIndex(0) };
    let mut index = SegmentIndex::new(partition);
    for (id, &(first, last, epoch, _)) in (0..).map(|it| Uuid([it; 16])).zip(segments) {
        let description = SegmentDescription {
            end_offset: Offset(last),
            max_timestamp_ms: 0,
            broker_id: NodeId(2),
            event_timestamp_ms: 0,
            leader_epochs: vec![(LeaderEpoch(epoch), Offset(first))],
        };
        index.apply(Change::Add(Segment::new(id, Offset(first), &description, 1, true)));
        index.apply(Change::Update {
            id,
            state: SegmentState::CopyFinished,
            custom_metadata: None,
        });
    }
    index
}

/// Rebuilds a follower that ends at 5. The leader has epoch 0 up to 50 and epoch 2 up to 100, and
/// these offsets for the timestamps −2, −4 and, if the follower asks for it, −6.
fn outcome(offsets: &[i64], segments: &[Stored]) -> String {
    let (index, mut now) = (index_of(segments), Instant::ZERO);
    let (mut attempt, mut step) = Attempt::new(Offset(5), offsets.len() == 3);
    loop {
        now = now + Duration::from_secs(1);
        assert!(now < Instant::ZERO + 10 * METADATA_WAIT_MAX, "the attempt does not end");
        step = match step {
            Step::ListOffset(it) => {
                attempt.on_offset(Some(Offset(offsets[(-it / 2 - 1) as usize])))
            }
            Step::FindSegments => attempt.find_segments(now, &index),
            Step::FindEpochEnd(LeaderEpoch(..2)) => {
                attempt.on_epoch_end(Some((LeaderEpoch(0), Offset(50))))
            }
            Step::FindEpochEnd(_) => attempt.on_epoch_end(Some((LeaderEpoch(2), Offset(100)))),
            Step::Download(segment, RemoteIndex::LeaderEpoch) => {
                let stored = segments[usize::from(segment.id.0[0])].3;
                attempt.on_downloaded(stored.map(Bytes::from).ok_or("gone".to_owned()))
            }
            Step::Download(..) => attempt.on_downloaded(Ok(commitlog::format_snapshot(Vec::new()))),
            Step::Restart { point, is_exact } => {
                let suffix = if is_exact { "" } else { " partial" };
                return format!("{}..{}{suffix}", point.log_start(), point.offset());
            }
            Step::Reset(start) => return format!("reset to {start}"),
            Step::Stop => return "stop".to_owned(),
            Step::Fail(cause) => return cause,
        };
    }
}

#[test]
fn a_follower_restarts_after_a_segment_of_the_leaders_history() {
    let table: &[(&[i64], &[Stored], &str)] = &[
        (&[3, 30], &[(0, 29, 0, EPOCH_0), (30, 49, 0, EPOCH_0)], "3..30"),
        (&[0, 30], &[(0, 39, 0, EPOCH_0), (20, 49, 0, EPOCH_0)], "0..40"),
        (&[0, 5], &[], "stop"),
        (&[30, 30], &[], "reset to 30"),
        (&[0, -1], &[], "has not listed its offsets"),
        (&[0, 30], &[(0, 28, 0, EPOCH_0)], "has offset 29"),
        // Segments of deposed leaders.
        (&[0, 30], &[(20, 29, 1, EPOCH_1), (0, 49, 0, EPOCH_0)], "0..50"),
        (&[0, 30], &[(20, 29, 1, EPOCH_1)], "has offset 29"),
        (&[0, 30], &[(0, 50, 0, EPOCH_0)], "0..30 partial"),
        // Damaged objects.
        (&[0, 30], &[(0, 29, 0, None), (0, 39, 0, EPOCH_0)], "0..40"),
        (&[0, 30], &[(0, 29, 0, None), (0, 59, 0, EPOCH_0)], "gone"),
        (&[0, 30], &[(0, 29, 0, Some(""))], "the leader epochs are missing"),
        (&[0, 30], &[(0, 29, 0, Some("?"))], "invalid leader epoch checkpoint"),
        (&[0, 80], &[(50, 79, 2, Some("0\n2\n7 0\n2 50\n"))], "invalid leader epoch checkpoint"),
        (&[0, 30], &[(0, 29, 0, EPOCH_1)], "contradicts the metadata"),
        // KIP-1023.
        (&[0, 30, 80], &[(0, 29, 0, EPOCH_0), (50, 79, 2, EPOCH_2)], "0..80"),
        (&[0, 30, -1], &[(0, 29, 0, EPOCH_0), (50, 79, 2, EPOCH_2)], "0..30"),
        (&[0, 30, 80], &[(0, 29, 0, EPOCH_0)], "0..30"),
        (&[0, 30, 50], &[(0, 29, 0, EPOCH_0), (30, 59, 0, EPOCH_0)], "0..30"),
        (&[30, 30, 80], &[(50, 79, 2, None)], "reset to 30"),
    ];
    for (offsets, segments, expected) in table {
        let found = outcome(offsets, segments);
        assert!(found.ends_with(expected), "{offsets:?} {segments:?}: {found}");
    }
}

#[test]
fn an_attempt_keeps_its_target_while_the_metadata_lags() {
    let (mut attempt, _) = Attempt::new(Offset(0), true);
    attempt.on_offset(Some(Offset(30)));
    attempt.on_offset(Some(Offset(0)));
    assert!(matches!(attempt.find_segments(Instant::ZERO, &index_of(&[])), Step::FindSegments));
    let step = attempt.find_segments(Instant::ZERO, &index_of(&[(0, 29, 0, EPOCH_0)]));
    assert!(matches!(step, Step::FindEpochEnd(LeaderEpoch(0))));
}
