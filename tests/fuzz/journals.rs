//! The pages of a journal, encoded here from `docs/contributing/data_format.md`.

use base::Random;
use bytes::{Buf, BufMut};
use commitlog::{JournalEntry, MarkerId, journal_entries};
use records::crc_of;

use crate::mutate;

const PAGE_BYTES: usize = 4096;

/// Mutates a page between two intact ones. Returns whether it still has an entry.
///
/// # Panics
/// If that affects another page, or if a page with a wrong CRC has an entry.
pub(crate) fn fuzz_journal(random: &mut Random) -> bool {
    let mut payload = [0; 1000];
    random.fill(&mut payload);
    let entries = Vec::from_iter((0..=random.below(4)).map(|_| JournalEntry {
        marker: MarkerId(random.next_u64()),
        position: random.next_u64() as u32,
        bytes: &payload[..=random.below(1000) as usize >> random.below(8)],
    }));
    let mut body = Vec::new();
    for entry in &entries {
        body.put_u64(entry.marker.0);
        body.put_u32(entry.position);
        body.put_u32(entry.bytes.len() as u32);
        body.put_slice(entry.bytes);
    }
    let (intact, mut damaged) = (page(&body), page(&body));
    // With a matching CRC, the mutations reach the entries.
    if random.chance(50) {
        mutate(random, &mut body);
        damaged = page(&body);
    } else {
        mutate(random, &mut damaged);
    }
    damaged.resize(PAGE_BYTES, 0);
    let content = [&intact, &vec![0; PAGE_BYTES - intact.len()], &damaged, &intact];
    let content = content.map(Vec::as_slice).concat();
    let found = Vec::from_iter(journal_entries(&content));
    let between = found.strip_prefix(&entries[..]).and_then(|it| it.strip_suffix(&entries[..]));
    let between = between.expect("the intact pages are read");
    assert!(between.is_empty() || is_valid(&damaged), "{between:?}");
    assert!(between == entries || !damaged.starts_with(&intact), "{between:?}");
    !between.is_empty()
}

/// A mutation can leave a valid page: the CRC of four bytes 0xff and any zeros is 0xffffffff.
fn is_valid(padded: &[u8]) -> bool {
    let length = (&padded[4..]).get_u32() as usize;
    padded[12..].get(..length).is_some_and(|body| padded.starts_with(&page(body)))
}

/// Without its padding.
fn page(body: &[u8]) -> Vec<u8> {
    [b"CLJ2", &(body.len() as u32).to_be_bytes(), &crc_of(body).to_be_bytes(), body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutated_page_affects_no_other() {
        let mut random = Random::new(76);
        let read = (0..5_000).filter(|_| fuzz_journal(&mut random)).count();
        assert!((500..4_500).contains(&read), "{read} accepted");
    }
}
