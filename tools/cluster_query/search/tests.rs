use std::time::Duration;

use base::{Offset, Uuid};
use cluster_state::LogOffsets;
use protocol::Records;
use protocol::fetch_response::PartitionData;
use record_search::{Criteria, Filter};
use records::{BatchBuilder, Compression, NewRecord};

use super::*;
use crate::browse::RECORD_BYTES_MAX;

/// The timestamps and values of each partition.
type Logs = Vec<Vec<(i64, Vec<u8>)>>;

const BATCH_RECORDS: usize = 7;

/// 200 records in each of three partitions. The timestamps interleave, and every third is a `hit`.
fn logs() -> Logs {
    let value = |offset| if offset % 3 == 0 { b"hit".to_vec() } else { b"other".to_vec() };
    (0..3).map(|index| (0..200).map(|it| (it * 3 + index, value(it))).collect()).collect()
}

fn query(criteria: &Criteria) -> SearchQuery {
    SearchQuery { filter: Filter::new(criteria).unwrap(), ..SearchQuery::default() }
}

fn hits() -> SearchQuery {
    query(&Criteria { value: Some("hit".to_owned()), ..Criteria::default() })
}

fn limits() -> Limits {
    Limits { duration: Duration::from_secs(600), ..Limits::default() }
}

fn cursors(logs: &Logs) -> SortedMap<i32, Cursor> {
    (0..logs.len() as i32).map(|index| (index, Cursor::default())).collect()
}

/// Runs a step against a leader that returns one batch of each partition.
fn run(mut step: Step<'_>, logs: &Logs) -> SearchPage {
    let led = step.unfinished();
    for &index in &led {
        let end = logs[index as usize].len() as i64;
        let log = LogOffsets { last_stable: end, high_watermark: end, ..LogOffsets::default() };
        step.locate(index, log, None);
    }
    while let Some(request) = step.next_fetch("t", &led) {
        for it in &request.topics[0].partitions {
            let base = it.fetch_offset as usize / BATCH_RECORDS * BATCH_RECORDS;
            let mut batch = BatchBuilder::new(Offset(base as i64), Compression::None);
            if logs[it.partition as usize][base].1.len() > RECORD_BYTES_MAX {
                batch = BatchBuilder::new(Offset(base as i64), Compression::Zstd { level: 1 });
            }
            for (timestamp, value) in logs[it.partition as usize][base..].iter().take(BATCH_RECORDS)
            {
                let (timestamp, value) = (*timestamp, Some(&value[..]));
                batch.append(&NewRecord { timestamp, value, ..Default::default() });
            }
            let records = Some(Records::Bytes(batch.build().bytes().clone()));
            let partition_index = it.partition;
            step.on_fetched(PartitionData { partition_index, records, ..Default::default() });
        }
    }
    step.finish()
}

fn all_pages(query: &SearchQuery, logs: &Logs, limits: Limits) -> Vec<SearchPage> {
    let (mut cursors, mut pages) = (cursors(logs), Vec::<SearchPage>::new());
    while pages.last().is_none_or(|it| it.pending_partitions > 0) {
        pages.push(run(Step::new(query, &mut cursors, limits), logs));
    }
    pages
}

fn timestamps(pages: &[SearchPage]) -> Vec<i64> {
    pages.iter().flat_map(|it| &it.records).map(|it| it.preview.timestamp_ms).collect()
}

#[test]
fn pages_have_every_match_once_and_in_the_order_of_time() {
    let pages = all_pages(&hits(), &logs(), limits());
    assert_eq!(timestamps(&pages), Vec::from_iter((0..600).filter(|it| it / 3 % 3 == 0)));
    assert_eq!(Vec::from_iter(pages.iter().map(|it| it.records.len())), [50, 50, 50, 50, 1]);
    assert_eq!(pages.iter().map(|it| it.searched_offsets).sum::<u64>(), 600);
}

#[test]
fn each_limit_ends_a_step_without_losing_a_match() {
    let mut logs = logs();
    logs[1].reverse();
    for limits in [Limits { fetched_bytes: 1, ..limits() }, Limits { decoded_bytes: 1, ..limits() }]
    {
        let pages = all_pages(&hits(), &logs, limits);
        assert!(pages.iter().all(|it| it.searched_offsets <= 3 * BATCH_RECORDS as u64));
        let mut found = timestamps(&pages);
        found.compact_sort();
        assert_eq!(found, Vec::from_iter((0..600).filter(|it| it / 3 % 3 == 0)));
    }
    let expired = Limits { duration: Duration::ZERO, ..limits() };
    let page = run(Step::new(&hits(), &mut cursors(&logs), expired), &logs);
    assert_eq!((page.fetched_bytes, page.remaining_offsets, page.pending_partitions), (0, 600, 3));
}

#[test]
fn without_a_filter_the_newest_records_of_all_partitions_are_kept() {
    let pages = all_pages(&SearchQuery::default(), &logs(), limits());
    assert_eq!(timestamps(&pages), Vec::from_iter(550..600));
}

#[test]
fn a_tail_starts_at_the_end_and_counts_the_records_that_it_omits() {
    let (query, mut logs) = (SearchQuery { is_tail: true, ..SearchQuery::default() }, logs());
    let mut cursors = cursors(&logs);
    assert!(run(Step::new(&query, &mut cursors, limits()), &logs).records.is_empty());
    logs[0].extend((1000..1080).map(|timestamp| (timestamp, Vec::new())));
    logs[1].push((2000, Vec::new()));
    let page = run(Step::new(&query, &mut cursors, limits()), &logs);
    assert_eq!(page.omitted_records, 31);
    assert_eq!(timestamps(&[page]), Vec::from_iter((1031..1080).chain([2000])));
}

#[test]
fn a_partition_past_the_end_time_and_an_unreadable_batch_are_reported() {
    let late = (0..300).map(|it| (if it == 50 { 1 } else { 99 }, vec![0; 20_000]));
    let logs = vec![late.collect(), vec![(5, vec![0; RECORD_BYTES_MAX + 1])]];
    let query = query(&Criteria { until_ms: Some(10), ..Criteria::default() });
    let pages = all_pages(&query, &logs, limits());
    assert_eq!(timestamps(&pages), [1, 5]);
    assert!(pages[0].records[1].preview.unreadable.is_some());
    assert_eq!((pages[0].partitions_past_end, pages[0].searched_offsets), (1, 152));
}

#[test]
fn failed_partitions_are_named_and_their_cursor_expires() {
    let leaders = [(0, None), (1, Some(7))].into();
    let mut topic = SearchedTopic { name: "t".into(), id: Uuid([1; 16]), leaders };
    let (searches, start) = (Searches::default(), SearchRequest::Start(Arc::new(hits())));
    let step = |topic: &SearchedTopic, request: &SearchRequest| {
        searches.step(topic, request, &|_| Err("refused".to_owned()))
    };
    let page = step(&topic, &start).unwrap();
    let failures = Vec::from_iter(page.failures.iter().map(|(why, it)| format!("{it:?} {why}")));
    assert_eq!(failures, ["[1] node 7: refused", "[0] there is no leader"]);
    let paused = SearchRequest::Continue(page.cursor.unwrap());

    // The steps of another search replace each other's cursors.
    let mut request = start.clone();
    for _ in 0..2 * CURSORS_MAX {
        request = SearchRequest::Continue(step(&topic, &request).unwrap().cursor.unwrap());
    }
    assert!(step(&topic, &paused).is_some());
    (0..CURSORS_MAX).for_each(|_| drop(step(&topic, &start)));
    assert!(step(&topic, &paused).is_none());

    let current = SearchRequest::Continue(step(&topic, &start).unwrap().cursor.unwrap());
    topic.id = Uuid([2; 16]);
    assert!(step(&topic, &current).is_none());
}
