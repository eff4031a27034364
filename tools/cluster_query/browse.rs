//! A page of records for the console. This runs inside a node, so records are decompressed one at
//! a time and only their first bytes are kept.

use std::fmt::Display;

use bytes::{Buf, Bytes};
use client::{AbortFilter, Client, Error, ErrorKind, Result, requests, succeeded};
use cluster_state::{Excerpt, LogOffsets, PartitionId, RecordPage, RecordPreview};
use protocol::Records;
use protocol::fetch_response::AbortedTransaction;
use records::{Batch, BatchError, BatchHeader, Record};

use crate::logs::{READ_COMMITTED, READ_UNCOMMITTED, log_offsets};

pub(crate) const PAGE_RECORDS: usize = 50;
const FETCHES_MAX: usize = 8;
const FETCH_BYTES_MAX: i32 = 1 << 20;
/// Remote records must be downloaded first.
pub(crate) const FETCH_WAIT_MS: i32 = 500;
/// The last version of Fetch that identifies topics by name.
pub(crate) const FETCH_VERSION_MAX: i16 = 12;
/// A larger record, after decompression, is shown as a placeholder.
pub(crate) const RECORD_BYTES_MAX: usize = 16 << 20;
const VALUE_BYTES_MAX: usize = 16 << 10;
/// Also applies to the keys and values of headers.
const KEY_BYTES_MAX: usize = 512;
const HEADERS_MAX: usize = 20;

/// Reads up to 50 records from the partition's leader: from `offset`, which is clamped to the log,
/// or else the newest.
pub fn browse(client: &mut Client, id: &PartitionId, offset: Option<i64>) -> Result<RecordPage> {
    let log = log_offsets(client, std::slice::from_ref(id))?.remove(id);
    let log = log.expect("each requested partition has a result")?;
    let newest = log.high_watermark.saturating_sub(PAGE_RECORDS as i64);
    let offset = offset.unwrap_or(newest).min(log.high_watermark).max(log.start);
    let mut page = RecordPage { log, offset, next_offset: offset, records: Vec::new() };
    for _ in 0..FETCHES_MAX {
        if page.records.len() == PAGE_RECORDS || page.next_offset >= page.log.high_watermark {
            break;
        }
        let mut request = requests::fetch(&id.0, id.1, page.next_offset, FETCH_BYTES_MAX);
        (request.min_bytes, request.max_wait_ms) = (1, FETCH_WAIT_MS);
        // Only a read_committed response lists the aborted transactions.
        let is_stable = page.next_offset < page.log.last_stable;
        request.isolation_level = if is_stable { READ_COMMITTED } else { READ_UNCOMMITTED };
        let response = client.call_up_to(FETCH_VERSION_MAX, &request)?;
        succeeded("Fetch", response.error_code)?;
        for partition in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            succeeded("Fetch", partition.error_code)?;
            let Some(Records::Bytes(batches)) = partition.records else { continue };
            let aborted = partition.aborted_transactions.unwrap_or_default();
            append(&mut page, batches, &aborted).map_err(|error| {
                let message = format!("cannot decode offset {}: {error}", page.next_offset);
                Error::new(ErrorKind::Decode, message)
            })?;
        }
    }
    Ok(page)
}

fn append(
    page: &mut RecordPage,
    mut batches: Bytes,
    aborted: &[AbortedTransaction],
) -> std::result::Result<(), BatchError> {
    let mut filter = AbortFilter::new(aborted);
    while let Some(batch) = Batch::read(&batches)? {
        batches.advance(batch.size());
        batch.check_crc()?;
        let header = batch.header();
        let is_aborted = filter.is_aborted(&batch);
        if !header.is_control()
            && let Err(error) = append_batch(page, &batch, is_aborted)
        {
            page.records.push(placeholder(header, page.next_offset, is_aborted, &error));
            page.next_offset = page.next_offset.max(header.next_offset().0);
        }
        if page.records.len() == PAGE_RECORDS {
            break;
        }
        page.next_offset = page.next_offset.max(header.next_offset().0);
    }
    Ok(())
}

fn append_batch(
    page: &mut RecordPage,
    batch: &Batch,
    is_aborted: bool,
) -> std::result::Result<(), BatchError> {
    let mut reader = batch.records(RECORD_BYTES_MAX)?;
    while page.records.len() < PAGE_RECORDS
        && let Some(record) = reader.next_record()?
    {
        if record.offset.0 >= page.next_offset {
            page.next_offset = record.offset.0.saturating_add(1);
            page.records.push(preview(record, batch.header(), &page.log, is_aborted));
        }
    }
    Ok(())
}

pub(crate) fn preview(
    mut record: Record<'_>,
    batch: &BatchHeader,
    log: &LogOffsets,
    is_aborted: bool,
) -> RecordPreview {
    let short = |bytes: &[u8]| excerpt(bytes, KEY_BYTES_MAX);
    let open = log.open.iter().find(|it| {
        it.producer_id == batch.producer_id.0 && it.first_offset <= batch.last_offset().0
    });
    let headers = record.headers.by_ref().take(HEADERS_MAX);
    let headers: Vec<_> = headers.map(|it| (short(it.key), it.value.map(short))).collect();
    RecordPreview {
        offset: record.offset.0,
        timestamp_ms: record.timestamp,
        key: record.key.map(short),
        value: record.value.map(|value| excerpt(value, VALUE_BYTES_MAX)),
        header_count: headers.len() + record.headers.count(),
        headers,
        is_aborted,
        open_producer_id: open.map(|it| it.producer_id),
        unreadable: None,
    }
}

/// A placeholder for the records of a batch from `offset` on.
pub(crate) fn placeholder(
    batch: &BatchHeader,
    offset: i64,
    is_aborted: bool,
    reason: &dyn Display,
) -> RecordPreview {
    RecordPreview {
        offset: offset.max(batch.base_offset.0),
        is_aborted,
        unreadable: Some((batch.last_offset().0, reason.to_string())),
        ..RecordPreview::default()
    }
}

fn excerpt(bytes: &[u8], bytes_max: usize) -> Excerpt {
    Excerpt { prefix: bytes.get(..bytes_max).unwrap_or(bytes).to_vec(), size_bytes: bytes.len() }
}

#[cfg(test)]
mod tests {
    use base::Offset;
    use records::{BatchBuilder, Compression, NewRecord};

    use super::{RECORD_BYTES_MAX, RecordPage, append};

    #[test]
    fn an_oversized_record_hides_only_the_rest_of_its_batch() {
        let batch = |offset, sizes: &[usize]| {
            let mut batch = BatchBuilder::new(Offset(offset), Compression::Zstd { level: 1 });
            for size in sizes {
                batch.append(&NewRecord { value: Some(&vec![0; *size]), ..Default::default() });
            }
            batch.build().bytes().to_vec()
        };
        let batches = [batch(0, &[1, RECORD_BYTES_MAX + 1, 1]), batch(3, &[1])].concat();
        let mut page = RecordPage::default();
        append(&mut page, batches.into(), &[]).unwrap();
        let rows = page.records.into_iter().map(|it| (it.offset, it.unreadable.map(|it| it.0)));
        assert_eq!(Vec::from_iter(rows), [(0, None), (1, Some(2)), (3, None)]);
    }
}
