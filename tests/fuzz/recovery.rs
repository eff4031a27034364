//! Log recovery on a corrupted partition directory.

use base::{Offset, Random};
use bytes::Bytes;
use commitlog::Checkpoints;
use records::Batches;

use crate::log_driver::{FileContents, Report, Run, random_batches, run};

/// Suffixes of the files that a crash can leave behind.
const SUFFIXES: [&str; 6] =
    [".log", ".index", ".timeindex", ".txnindex", ".snapshot", ".log.deleted"];

/// Corrupts a log's files and opens it. Returns whether it opened.
///
/// # Panics
/// If recovery loses a batch before the first corruption, modifies a segment of a log that it
/// rejects, or leaves a log that cannot be reopened and appended to.
pub fn fuzz_log_recovery(random: &mut Random) -> bool {
    let seed = random.next_u64();
    // The largest generated batch fits the smallest segment.
    let segment_bytes = 1_500 + random.below(4_000) as u32;
    let intact = intact_log(random, seed, segment_bytes);
    let mut files = intact.clone();
    for _ in 0..=random.below(3) {
        corrupt(random, &mut files);
    }
    // Segments are not validated after a clean shutdown, so they must be intact in that case.
    let clean_shutdown = random.chance(30) && segments(&intact).eq(segments(&files));
    let checkpoints = Checkpoints { clean_shutdown, ..Checkpoints::default() };
    let opening = Run { files: files.clone(), checkpoints, segment_bytes, ..Run::default() };
    let (report, found) = run(seed, Run { clean_close: true, ..opening });
    let Report { opened: Some((start, end, cases)), .. } = report else {
        for (name, bytes) in segments(&files) {
            assert!(found.get(name) == Some(bytes), "{report:?}, and {name} was modified");
        }
        return false;
    };
    let kept = batches(&found);
    for (offset, bytes) in intact_prefix(&intact, &files) {
        if offset >= start {
            assert!(kept.contains(&(offset, bytes)), "{cases:?}: the batch at {offset} is lost");
        }
    }
    // The recovered log reopens with the same offsets and accepts appends.
    let checkpoints = Checkpoints { clean_shutdown: true, log_start_offset: start, ..checkpoints };
    let mut more = random_batches(random);
    more.truncate(3);
    let count: i64 = more.iter().map(|batch| i64::from(batch.header().record_count)).sum();
    let batches = more.into_iter().collect();
    let reopen = Run { files: found, checkpoints, segment_bytes, batches, clean_close: true };
    let (report, found) = run(seed, reopen);
    let (new_start, new_end, cases) = report.opened.expect("a recovered log reopens");
    assert_eq!((new_start, new_end), (start, end), "{cases:?}");
    let tail = self::batches(&found).pop().map(|(offset, bytes)| (offset, Bytes::from(bytes)));
    let last = tail.map(|(_, bytes)| Batches::new(bytes).next().expect("a batch").expect("valid"));
    assert_eq!(last.map(|batch| batch.header().next_offset()), Some(Offset(end.0 + count)));
    true
}

fn intact_log(random: &mut Random, seed: u64, segment_bytes: u32) -> FileContents {
    let batches = random_batches(random);
    let clean_close = random.chance(50);
    let (report, files) = run(seed, Run { segment_bytes, batches, clean_close, ..Run::default() });
    assert!(report.opened.is_some(), "creating a log failed: {report:?}");
    files
}

fn segments(files: &FileContents) -> impl Iterator<Item = (&String, &Vec<u8>)> {
    files.iter().filter(|(name, _)| name.ends_with(".log"))
}

/// The batches of each segment, up to its first unreadable one.
fn batches(files: &FileContents) -> Vec<(Offset, Vec<u8>)> {
    let mut all = Vec::new();
    for (_, bytes) in segments(files) {
        let found = Batches::new(Bytes::copy_from_slice(bytes)).map_while(Result::ok);
        all.extend(found.map(|batch| (batch.header().base_offset, batch.bytes().to_vec())));
    }
    all
}

/// The batches before the first corrupted segment byte.
fn intact_prefix(intact: &FileContents, corrupted: &FileContents) -> Vec<(Offset, Vec<u8>)> {
    let mut before = FileContents::new();
    for (name, bytes) in segments(intact) {
        let none = Vec::new();
        let now = corrupted.get(name).unwrap_or(&none);
        let same = bytes.iter().zip(now).take_while(|(a, b)| a == b).count();
        before.insert(name.clone(), bytes[..same].to_vec());
        // Trailing garbage in a segment also ends the log, as in Kafka.
        if now != bytes {
            break;
        }
    }
    batches(&before)
}

fn corrupt(random: &mut Random, files: &mut FileContents) {
    let index = random.below(files.len() as u64) as usize;
    let name = files.keys().nth(index).expect("an index in range").clone();
    let bytes = files.get_mut(&name).expect("a listed file");
    let at = random.below(bytes.len() as u64 + 1) as usize;
    match random.below(8) {
        0 => bytes.truncate(at),
        1 => bytes.insert(at, random.next_u64() as u8),
        2 => bytes[at..].iter_mut().take(8).for_each(|byte| *byte = 0xff),
        3 => bytes[at..].fill(0),
        4 => {
            let mut tail = vec![0; random.below(300) as usize];
            random.fill(&mut tail);
            bytes.extend(tail);
        }
        5 if !name.ends_with(".log") => drop(files.remove(&name)),
        6 => {
            // A copy named like an index, snapshot or deleted segment at a random offset.
            let suffix = SUFFIXES[random.below(SUFFIXES.len() as u64) as usize];
            let copy = format!("{:020}{suffix}", random.below(200));
            let bytes = bytes.clone();
            if suffix != ".log" {
                files.insert(copy, bytes);
            }
        }
        _ if at < bytes.len() => bytes[at] ^= 1 << random.below(8),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_keeps_the_batches_before_a_corruption() {
        let mut random = Random::new(31);
        let mut opened = 0;
        for _ in 0..300 {
            opened += i32::from(fuzz_log_recovery(&mut random));
        }
        assert!((100..300).contains(&opened), "{opened} were opened");
    }
}
