//! The manifest, the custom metadata and the key of a remote segment.

use base::{LeaderEpoch, NodeId, Offset, PartitionIndex, Random, Uuid};
use io_api::{RemoteIndex, RemoteSegment, SegmentDescription};
use remote_format::{ChunkIndex, CustomMetadata, Encryption, Manifest, names};

use crate::mutate;

/// Whatever is accepted must round-trip, and a manifest's chunks must cover its segment.
pub(crate) fn fuzz_remote_object(random: &mut Random) -> bool {
    let segment = RemoteSegment {
        topic: "a-topic".into(),
        topic_id: Uuid::random(random),
        partition: PartitionIndex(random.below(100) as i32),
        start_offset: Offset(random.below(1 << 40) as i64),
        id: Uuid::random(random),
        custom_metadata: None,
    };
    let stem = names::stem(&segment);
    match random.below(4) {
        0 => {
            let text = String::from_utf8_lossy(&mutated(stem.into(), random)).into_owned();
            names::parse_stem(&text).inspect(|_| assert!(names::is_valid(&text))).is_some()
        }
        1 => {
            let fields = CustomMetadata { remote_size: Some(9), prefix: None, stem: Some(stem) };
            let bytes = mutated(fields.encode().unwrap_or_default().into(), random);
            let Some(fields) = CustomMetadata::decode(&bytes) else { return false };
            assert_eq!(CustomMetadata::decode(&fields.encode().unwrap_or_default()), Some(fields));
            true
        }
        _ => {
            let bytes = mutated(manifest(random).encode(&segment), random);
            let Ok(manifest) = Manifest::decode(&bytes) else { return false };
            let ends = manifest.chunks.starting_at(0).fold((0, 0), |ends, chunk| {
                assert_eq!((chunk.original.start, chunk.stored.start), ends);
                (chunk.original.end, chunk.stored.end)
            });
            assert_eq!(ends.0, u64::from(manifest.chunks.size()));
            assert_eq!(Manifest::decode(&manifest.encode(&segment)), Ok(manifest));
            true
        }
    }
}

fn mutated(mut bytes: Vec<u8>, random: &mut Random) -> Vec<u8> {
    mutate(random, &mut bytes);
    bytes
}

fn manifest(random: &mut Random) -> Manifest {
    use RemoteIndex::{ProducerSnapshot, Time};
    let key = Encryption { key_pair_id: "k".into(), wrapped_key: vec![1; 8], aad: vec![2; 8] };
    let encryption = random.chance(50).then_some(key);
    let fixed = ChunkIndex::fixed(random.below(20_000) as u32, 1000, encryption.is_some());
    let fixed = fixed.expect("the sizes are in range");
    let sizes: Vec<_> = (0..fixed.count()).map(|_| 1 + random.below(1000) as u32).collect();
    let indexes = [RemoteIndex::Offset, Time, ProducerSnapshot, RemoteIndex::LeaderEpoch];
    Manifest {
        chunks: fixed.compressed(&sizes).filter(|_| random.chance(50)).unwrap_or(fixed),
        indexes: indexes.map(|index| (index, 0..random.below(100))).into(),
        encryption,
        description: random.chance(50).then(|| SegmentDescription {
            end_offset: Offset(9),
            max_timestamp_ms: 1,
            broker_id: NodeId(1),
            event_timestamp_ms: 2,
            leader_epochs: vec![(LeaderEpoch(1), Offset(0)), (LeaderEpoch(10), Offset(5))],
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutated_objects_are_rejected_or_round_trip() {
        let accepted = (0..3000).filter(|seed| fuzz_remote_object(&mut Random::new(*seed))).count();
        assert!((30..2970).contains(&accepted), "{accepted}");
    }
}
