//! Fetches of old records. The work is the records in whole batches.

use std::time::UNIX_EPOCH;

use admin_client::{ClientAdmin, SessionAdmin};
use base::{Offset, ProducerEpoch, ProducerId, Random};
use bytes::Bytes;
use client::session::Route;
use client::{Client, requests, succeeded};
use protocol::{EndTxnRequest, FetchRequest, FetchResponse, InitProducerIdRequest, Records, Str};
use records::{BatchBuilder, Batches, Compression, NewRecord};

use super::trial::{Trial, successes};
use crate::cluster::retry;
use crate::suite::store::Measurement;
use crate::suite::tiered;

const LOG_RECORDS: u64 = 100_000;
/// Several large fetches.
const LOG_RECORDS_MIN: u64 = 10_000;
const BATCH_RECORDS: i32 = 5;
const VALUE: [u8; 500] = [b'v'; 500];
const TRANSACTION_BATCHES: i32 = 100;
/// From this version on, a Produce request adds its partition to the transaction.
const VERSION: i16 = 12;
const END_TXN_VERSION: i16 = 5;
const READ_COMMITTED: i8 = 1;
/// What a round reads from the object store.
const REMOTE_BYTES: u64 = 1_040 << 20;
/// Eight closed segments of the smallest size.
const REMOTE_LOG_BYTES_MIN: u64 = 9 << 20;

/// Reads the same place again and again, until it has what `count` full responses hold.
pub(super) fn replay(trial: &mut Trial<'_>, count: u64, bytes: i32) -> Result<Measurement, String> {
    let (topic, records) = plain_log(trial)?;
    reread(trial, count, &requests::fetch(&topic, 0, records / 3, bytes), fetched)
}

/// Rereads a log with `read_committed`. Every second transaction in it is aborted.
pub(super) fn replay_with_aborts(trial: &mut Trial<'_>, count: u64) -> Result<Measurement, String> {
    let (topic, records) = empty_log(trial)?;
    write_transactions(trial, &topic, records)?;
    let fetch = requests::fetch(&topic, 0, records / 3, 1 << 20);
    let request = FetchRequest { isolation_level: READ_COMMITTED, ..fetch };
    reread(trial, count, &request, |response| {
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        match partitions.flat_map(|it| it.aborted_transactions.iter().flatten()).count() {
            0 => Err("a response lists no aborted transaction".to_owned()),
            _ => fetched(response),
        }
    })
}

/// Reads at random offsets, each time on a new connection. The work is the seeks.
pub(super) fn seeks(trial: &mut Trial<'_>, count: u64, bytes: i32) -> Result<Measurement, String> {
    let ((topic, records), mut random) = (plain_log(trial)?, Random::new(1));
    let (address, settings) = trial.endpoint();
    trial.repeat(count, || {
        let request = requests::fetch(&topic, 0, random.below(records as u64) as i64, bytes);
        fetched(&Client::open_transport(&address, &settings)?.call_at(VERSION, &request)?)
            .map(|_| 1)
    })
}

/// Reads most of a log of this size from the object store, in fetches of 1 MiB.
pub(super) fn remote(trial: &mut Trial<'_>, bytes: u64) -> Result<Measurement, String> {
    let (reads, bytes) = (REMOTE_BYTES / bytes, trial.scaled(bytes).max(REMOTE_LOG_BYTES_MIN));
    let testbed = &mut *trial.session.testbed;
    let topic = tiered::fill(testbed, trial.name, bytes * 8 / 65, bytes)?;
    tiered::upload(testbed, &topic)?;
    // The servers close their segments at different offsets.
    let end = testbed.cluster.await_leaders(&topic.name)?.1[0] * 7 / 8;
    if tiered::evict(testbed, &topic)?[0] < end {
        return Err(format!("records before offset {end} are still local"));
    }
    trial.rounds(|testbed, meter| {
        meter.measure(testbed, |testbed| {
            for _ in 0..reads {
                tiered::read(Client::connect(testbed.nodes[0].address)?, &topic, 0, 0..end)?;
            }
            Ok(reads * end as u64)
        })
    })
}

/// A batch of records with 500 bytes. A transactional one has its producer and first sequence.
pub(super) fn batch(records: i32, transactional: Option<(i64, i16, i32)>) -> Bytes {
    let mut builder = BatchBuilder::new(Offset(0), Compression::None);
    if let Some((id, epoch, sequence)) = transactional {
        builder = builder.producer(ProducerId(id), ProducerEpoch(epoch), sequence).transactional();
    }
    let timestamp = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    let record = NewRecord { timestamp, value: Some(&VALUE), ..Default::default() };
    (0..records).for_each(|_| builder.append(&record));
    builder.build().bytes().clone()
}

/// A server that does not fill its responses gets more requests, as it would from a consumer.
fn reread(
    trial: &mut Trial<'_>,
    count: u64,
    request: &FetchRequest,
    check: impl Fn(&FetchResponse) -> Result<u64, String>,
) -> Result<Measurement, String> {
    let batches = request.max_bytes as usize / batch(BATCH_RECORDS, None).len();
    let wanted = trial.scaled(count) * batches as u64 * BATCH_RECORDS as u64;
    let mut client = trial.connect()?;
    trial.rounds(|testbed, meter| {
        meter.measure(testbed, |_| {
            let mut records = 0;
            while records < wanted {
                records += check(&client.call_at(VERSION, request)?)?;
            }
            Ok(wanted)
        })
    })
}

/// A topic with one partition, and the number of records that it is to get.
fn empty_log(trial: &mut Trial<'_>) -> Result<(String, i64), String> {
    let topic = trial.session.testbed.replace_loaded_topic(trial.name, 1, &[])?;
    Ok((topic.name, trial.scaled(LOG_RECORDS).max(LOG_RECORDS_MIN) as i64))
}

fn plain_log(trial: &mut Trial<'_>) -> Result<(String, i64), String> {
    let ((topic, records), mut client) = (empty_log(trial)?, trial.connect()?);
    for _ in (0..records).step_by(BATCH_RECORDS as usize) {
        client.produce(&topic, 0, batch(BATCH_RECORDS, None))?;
    }
    Ok((topic, records))
}

fn write_transactions(trial: &mut Trial<'_>, topic: &str, records: i64) -> Result<(), String> {
    let (cluster, name) = (&mut trial.session.testbed.cluster, Str::from(topic));
    let init = InitProducerIdRequest {
        transactional_id: Some(name.clone()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let (mut id, mut epoch) = cluster.query(Route::Transaction(topic), &init, &|it| {
        succeeded("InitProducerId", it.error_code).map(|()| (it.producer_id, it.producer_epoch))
    })?;
    let mut client = trial.connect()?;
    for number in 0..records / i64::from(BATCH_RECORDS * TRANSACTION_BATCHES) {
        for index in 0..TRANSACTION_BATCHES {
            let batch = batch(BATCH_RECORDS, Some((id, epoch, index * BATCH_RECORDS)));
            let mut request = requests::produce(topic, 0, -1, batch);
            request.transactional_id = Some(name.clone());
            // The markers of the previous transaction may be outstanding.
            retry(|| {
                let topics = client.call_at(VERSION, &request)?.responses;
                successes(
                    topics.iter().flat_map(|it| &it.partition_responses).map(|it| it.error_code),
                )
            })?;
        }
        let request = EndTxnRequest {
            transactional_id: name.clone(),
            producer_id: id,
            producer_epoch: epoch,
            committed: number % 2 == 0,
            ..Default::default()
        };
        (id, epoch) = retry(|| {
            let response = client.call_at(END_TXN_VERSION, &request)?;
            succeeded("EndTxn", response.error_code)?;
            Ok((response.producer_id, response.producer_epoch))
        })?;
    }
    Ok(())
}

fn fetched(response: &FetchResponse) -> Result<u64, String> {
    succeeded("Fetch", response.error_code)?;
    let partition = response.responses.iter().flat_map(|it| &it.partitions).next();
    let partition = partition.ok_or("a Fetch response omits the partition")?;
    succeeded("Fetch", partition.error_code)?;
    let Some(Records::Bytes(bytes)) = &partition.records else {
        return Err("a Fetch response has no records".to_owned());
    };
    let batches = Batches::new(bytes.clone()).map_while(Result::ok);
    match batches.map(|it| it.header().record_count as u64).sum() {
        0 => Err("a Fetch response has no whole batch".to_owned()),
        records => Ok(records),
    }
}
