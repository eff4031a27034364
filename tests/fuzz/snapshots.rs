use base::Random;
use bytes::Bytes;
use commitlog::{format_snapshot, parse_snapshot};
use records::crc_of;

/// The CRC covers everything from this position on.
const CRC_END: usize = 6;

/// Returns whether `data[1..]` parses as a producer snapshot. If `data[0]` is odd, the CRC is fixed
/// first, so that mutations reach the entries.
///
/// # Panics
/// If a parsed snapshot does not round-trip.
pub fn producer_snapshot(data: &[u8]) -> bool {
    let Some((&first, bytes)) = data.split_first() else { return false };
    let mut bytes = bytes.to_vec();
    if first & 1 == 1 && bytes.len() >= CRC_END {
        let crc = crc_of(&bytes[CRC_END..]);
        bytes[CRC_END - 4..CRC_END].copy_from_slice(&crc.to_be_bytes());
    }
    let Ok(mut read) = parse_snapshot(&Bytes::from(bytes)) else { return false };
    let mut reread = parse_snapshot(&format_snapshot(read.clone())).expect("a valid snapshot");
    // The parser keeps the file's order, but the writer sorts.
    read.sort_by_key(|state| (state.producer_id, state.last_offset, state.last_timestamp));
    reread.sort_by_key(|state| (state.producer_id, state.last_offset, state.last_timestamp));
    assert_eq!(read, reread, "the snapshot does not round-trip");
    true
}

/// A mutated input for [`producer_snapshot`].
pub fn mutated_snapshot(random: &mut Random) -> Vec<u8> {
    let mut data = vec![random.next_u64() as u8];
    let count = random.below(20);
    data.extend(1_i16.to_be_bytes());
    data.extend([0; 4]);
    data.extend((count as u32).to_be_bytes());
    for _ in 0..count {
        let mut entry = [0; 46];
        random.fill(&mut entry);
        data.extend(entry);
    }
    for _ in 0..random.below(3) {
        let at = random.below(data.len() as u64) as usize;
        match random.below(3) {
            0 => data.truncate(at.max(1)),
            1 => data.insert(at.max(1), random.next_u64() as u8),
            _ => data[at] ^= 1 << random.below(8),
        }
    }
    data
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutated_snapshots_are_rejected_or_round_trip() {
        let mut random = Random::new(21);
        let (mut read, mut rejected) = (0, 0);
        for _ in 0..20_000 {
            let data = mutated_snapshot(&mut random);
            if producer_snapshot(&data) { read += 1 } else { rejected += 1 }
        }
        assert!(read > 1_000 && rejected > 1_000, "{read} accepted, {rejected} rejected");
    }
}
