//! The small files of a node: checkpoints, `meta.properties`, `quorum-state`, metadata snapshots.

use std::sync::Arc;

use base::{LeaderEpoch, NodeId, Offset, PartitionIndex, Random, TopicPartition, Uuid};
use bytes::Bytes;
use commitlog::{
    LogSummary, MetaProperties, SegmentCheckpoint, format_clean_shutdown, format_offsets,
    parse_clean_shutdown, parse_offsets,
};
use raft::snapshot::Snapshot;
use raft::{ElectionState, ReplicaKey};

use crate::mutate;

/// Mutates a file of a random type. Returns whether it parses.
///
/// # Panics
/// If the parsed content does not round-trip.
pub fn fuzz_small_file(random: &mut Random) -> bool {
    match random.below(7) {
        0 => offsets(random),
        1 => clean_shutdown(random),
        2 => meta_properties(random),
        3 => quorum_state(random),
        4 => segment_checkpoint(random),
        5 => log_summary(random),
        _ => snapshot(random),
    }
}

fn mutated_text(random: &mut Random, text: String) -> String {
    let mut bytes = text.into_bytes();
    mutate(random, &mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

fn offsets(random: &mut Random) -> bool {
    let entries: Vec<(TopicPartition, Offset)> = (0..random.below(5))
        .map(|number| {
            let topic = Arc::from(format!("t-{number}"));
            let partition = PartitionIndex(random.below(9) as i32);
            (TopicPartition { topic, partition }, Offset(random.next_u64() as i64 >> 1))
        })
        .collect();
    let text = mutated_text(random, format_offsets(&entries));
    let Ok(read) = parse_offsets(&text) else { return false };
    assert_eq!(parse_offsets(&format_offsets(&read)).as_ref(), Ok(&read), "{text}");
    true
}

/// The fields are those of `data_format.md`. The CRC is that of the mutated bytes.
fn segment_checkpoint(random: &mut Random) -> bool {
    let header =
        [(8, 10), (8, 20), (4, 900), (4, 3), (8, 5), (4, 7), (4, 7), (4, 90), (8, 6), (4, 9)];
    let indexes = [(4, 8), (4, 9), (4, 800), (4, 12), (8, 6), (4, 9)];
    let aborted = [(4, 2), (4, 1), (2, 0), (8, 1), (8, 11), (8, 15), (8, 16)];
    let ended = [(4, 1), (8, 15), (8, 11)];
    let producer = [(4, 1), (8, 1), (2, 0), (4, 0), (8, 6), (8, 17), (1, 1)];
    let batch = [(8, 19), (8, 6), (4, 8), (4, 2)];
    let fields: Vec<(usize, u64)> =
        [&header[..], &indexes, &aborted, &ended, &producer, &batch].concat();
    let mut body = Vec::from_iter(
        fields.into_iter().flat_map(|(size, value)| value.to_be_bytes().into_iter().skip(8 - size)),
    );
    let parses = |body: &[u8]| {
        let file = [b"CLC3", &records::crc_of(body).to_be_bytes(), body].concat();
        SegmentCheckpoint::parse(&file.into()).is_ok()
    };
    assert!(parses(&body) && !parses(&body[..body.len() - 1]), "the documented format");
    mutate(random, &mut body);
    parses(&body)
}

/// The fields are those of `data_format.md`, for a directory without entries.
fn log_summary(random: &mut Random) -> bool {
    let file_end = [&[0, 0, 0, 1][..], b"f", &[0; 8], &[0, 0, 0, 2], b"ab"].concat();
    let mut bytes = [&[0; 4][..], &[7; 16], &[1], &[0; 8], &file_end].concat();
    let parses = |bytes: &[u8]| LogSummary::parse(&Bytes::copy_from_slice(bytes), &[]).is_some();
    assert!(parses(&bytes) && !parses(&bytes[..bytes.len() - 1]), "the documented format");
    mutate(random, &mut bytes);
    parses(&bytes)
}

fn clean_shutdown(random: &mut Random) -> bool {
    let epoch = random.next_u64() as i64;
    let text = mutated_text(random, format_clean_shutdown(epoch));
    let Some(epoch) = parse_clean_shutdown(&text) else { return false };
    assert_eq!(parse_clean_shutdown(&format_clean_shutdown(epoch)), Some(epoch), "{text}");
    true
}

fn meta_properties(random: &mut Random) -> bool {
    let directory = Uuid::random(random);
    let text = format!(
        "#\n#Mon Nov 30 23:56:08 UTC 2026\ncluster.id=4L6g3nShT-eMCtK--X86sw\nversion=1\n\
         directory.id={directory}\nnode.id={}\n",
        random.below(1000)
    );
    let text = mutated_text(random, text);
    let Ok(read) = MetaProperties::parse(&text) else { return false };
    assert!(read.node_id.0.to_string().parse() == Ok(read.node_id.0), "{text}");
    true
}

fn quorum_state(random: &mut Random) -> bool {
    let voted = ReplicaKey { id: NodeId(random.below(9) as i32), directory: Uuid::random(random) };
    let state = ElectionState {
        epoch: LeaderEpoch(random.below(1 << 31) as i32),
        leader: if random.chance(50) { NodeId::NONE } else { NodeId(random.below(9) as i32) },
        voted: random.chance(50).then_some(voted),
    };
    let version = random.below(2) as i16;
    let text = mutated_text(random, state.to_text(version, &[NodeId(1), NodeId(2)]));
    let Ok(read) = ElectionState::of_text(text.as_bytes()) else { return false };
    let reread = ElectionState::of_text(read.to_text(1, &[]).as_bytes());
    assert_eq!(reread.as_ref(), Ok(&read), "{text}");
    true
}

fn snapshot(random: &mut Random) -> bool {
    let values = (0..random.below(9)).map(|_| {
        let mut value = vec![0; random.below(100) as usize];
        random.fill(&mut value);
        Bytes::from(value)
    });
    let snapshot = Snapshot { values: values.collect(), ..Snapshot::default() };
    let mut bytes = snapshot.to_bytes(LeaderEpoch(3), 5).to_vec();
    mutate(random, &mut bytes);
    let bytes = Bytes::from(bytes);
    let _ = Snapshot::last_contained_ms_of(bytes.clone());
    let Ok(read) = Snapshot::of_bytes(bytes) else { return false };
    let reread = Snapshot::of_bytes(read.to_bytes(LeaderEpoch(3), 5));
    assert_eq!(reread.expect("a valid snapshot").values, read.values);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutated_files_are_rejected_or_round_trip() {
        let mut random = Random::new(41);
        let (mut read, mut rejected) = (0, 0);
        for _ in 0..20_000 {
            if fuzz_small_file(&mut random) { read += 1 } else { rejected += 1 }
        }
        assert!(read > 2_000 && rejected > 2_000, "{read} accepted, {rejected} rejected");
    }
}
