//! Reads and writes `__remote_log_metadata` as a client.

use base::{NodeId, Offset};
use client::requests::{EARLIEST, LATEST};
use client::{Client, ErrorKind, Result};
use protocol::ErrorCode;
use records::{BatchBuilder, Compression, NewRecord};
use tiering::{METADATA_TOPIC, Record};

use crate::error::{single, unavailable};
use crate::parse;
use crate::session::Session;

const RECORDS_PER_BATCH: usize = 512;

/// Passes the valid records of one of the topic's partitions to `apply`, in order.
pub(super) fn replay(
    session: &mut Session,
    index: i32,
    apply: &mut dyn FnMut(Record),
) -> Result<()> {
    let mut bound = |at| on_leader(session, index, &|it| it.list_offset(METADATA_TOPIC, index, at));
    let (mut offset, end) = (bound(EARLIEST)?, bound(LATEST)?);
    while offset < end {
        let fetched = on_leader(session, index, &|client| {
            let fetched = client.fetch(METADATA_TOPIC, index, offset)?;
            let advanced = (fetched.next_offset > offset).then_some(fetched);
            advanced.ok_or_else(|| unavailable("the leader returns no records"))
        })?;
        offset = fetched.next_offset;
        let values = fetched.records.into_iter().filter_map(|it| it.value);
        values.filter_map(|it| Record::decode(it.into()).ok()?).for_each(&mut *apply);
    }
    Ok(())
}

/// Appends to one of the topic's partitions. A retry can repeat records, which readers ignore.
pub(super) fn append(session: &mut Session, index: i32, records: &[Record]) -> Result<()> {
    records.chunks(RECORDS_PER_BATCH).try_for_each(|chunk| append_batch(session, index, chunk))
}

/// Splits a batch that exceeds the topic's `max.message.bytes`.
fn append_batch(session: &mut Session, index: i32, records: &[Record]) -> Result<()> {
    let timestamp = parse::now_ms();
    let mut batch = BatchBuilder::new(Offset(0), Compression::None);
    for value in records.iter().map(|record| record.encode(NodeId::NONE, timestamp)) {
        batch.append(&NewRecord { timestamp, value: Some(&value), ..NewRecord::default() });
    }
    let (batch, too_large) = (batch.build(), ErrorKind::Kafka(ErrorCode::MESSAGE_TOO_LARGE));
    match on_leader(session, index, &|it| it.produce(METADATA_TOPIC, index, batch.bytes().clone()))
    {
        Err(error) if error.kind() == too_large && records.len() > 1 => {
            let mut halves = records.chunks(records.len().div_ceil(2));
            halves.try_for_each(|half| append_batch(session, index, half))
        }
        result => result.map(drop),
    }
}

fn on_leader<T: Send + 'static>(
    session: &mut Session,
    index: i32,
    query: &(dyn Fn(&mut Client) -> Result<T> + Sync),
) -> Result<T> {
    let results = session.on_leaders(&[(METADATA_TOPIC.into(), index)], &|client, led| {
        Ok(vec![(led[0].clone(), Ok(query(client)?))])
    });
    single(results.into_values().collect())?
}
