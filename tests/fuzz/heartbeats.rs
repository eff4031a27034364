//! The balancer's tagged fields in broker heartbeats.

use base::{PartitionIndex, Random, Uuid};
use controller::balancing::messages::{DirectoryUsage, Instructions, LogUsage, Page};
use protocol::UnknownTags;

use crate::mutate;

/// Whatever is accepted must round-trip.
pub(crate) fn fuzz_field(random: &mut Random) -> bool {
    let (id, partition, bytes) = (Uuid::random(random), PartitionIndex(1), random.next_u64());
    let (count, mut tags) = (random.below(4) as usize, UnknownTags::default());
    if random.chance(50) {
        let log = LogUsage { topic: id, partition, is_future: false, directory: 0, bytes };
        let directories = vec![DirectoryUsage { id, total_bytes: bytes, usable_bytes: 1 }];
        Page { directories, logs: vec![log; count], ..Page::default() }.write(&mut tags);
    } else {
        Instructions { wanted: Some((1, 2)), moves: vec![(id, partition, id); count] }
            .write(&mut tags);
    }
    let mut field = tags.0[0].1.to_vec();
    mutate(random, &mut field);
    tags.0[0].1 = field.into();
    let (instructions, page) = (Instructions::read(&tags), Page::read(&tags));
    tags.0.clear();
    instructions.write(&mut tags);
    assert_eq!(Instructions::read(&tags), instructions);
    let Some(Ok(page)) = page else { return false };
    tags.0.clear();
    page.write(&mut tags);
    assert_eq!(Page::read(&tags), Some(Ok(page)));
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutated_fields_are_rejected_or_round_trip() {
        let mut random = Random::new(1);
        let accepted = (0..5_000).filter(|_| fuzz_field(&mut random)).count();
        assert!((100..4_900).contains(&accepted), "{accepted}");
    }
}
