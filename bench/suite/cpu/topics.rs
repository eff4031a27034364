//! Requests about many topics. The work is the entries in the responses.

use std::thread;
use std::time::Duration;

use admin_client::requests::{self, ConfigResource};
use admin_client::{ClientAdmin, SessionAdmin};
use client::{Client, succeeded};
use protocol::describe_producers_request::TopicRequest;
use protocol::{
    DescribeConfigsRequest, DescribeLogDirsRequest, DescribeProducersRequest, ListOffsetsRequest,
    MetadataRequest, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, Str,
};

use super::reads::batch;
use super::trial::{Trial, successes};
use crate::cluster::retry;
use crate::suite::store::Measurement;

const TOPICS: u64 = 500;
pub(super) const PARTITIONS: [i32; 6] = [0, 1, 2, 3, 4, 5];
/// The topics in a request of `wide-commits`.
const COMMITTED_TOPICS: u64 = 200;
/// The group that has an offset for every partition.
const GROUP: &str = "readers";
const PREFIX: &str = "filled";
const COMMIT_VERSION: i16 = 8;
/// The lengths of waits, in rounds. The first is for the background work after a change of topics.
const SETTLING_ROUNDS: f64 = 0.5;
const IDLE_ROUNDS: f64 = 2.5;

pub(super) fn metadata(trial: &mut Trial<'_>, count: u64) -> Result<Measurement, String> {
    filled(trial)?;
    let request = MetadataRequest { topics: None, ..Default::default() };
    trial.repeat_request(count, 12, &request, |response| {
        let partitions = response.topics.iter().flat_map(|it| &it.partitions);
        successes(partitions.map(|it| it.error_code))
    })
}

pub(super) fn offsets(
    trial: &mut Trial<'_>,
    count: u64,
    timestamp: i64,
) -> Result<Measurement, String> {
    let names = filled(trial)?;
    list_offsets(trial, count, &names, timestamp)
}

/// Rounds of ListOffsets for all partitions of these topics.
pub(super) fn list_offsets(
    trial: &mut Trial<'_>,
    count: u64,
    names: &[Str],
    timestamp: i64,
) -> Result<Measurement, String> {
    let topics =
        names.iter().flat_map(|it| requests::list_offsets(it, &PARTITIONS, timestamp).topics);
    let request =
        ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() };
    trial.repeat_request(count, 8, &request, |response| {
        let partitions = response.topics.iter().flat_map(|it| &it.partitions);
        successes(
            partitions
                .filter(|it| it.offset >= 0 || it.error_code.is_error())
                .map(|it| it.error_code),
        )
    })
}

pub(super) fn committed_offsets(trial: &mut Trial<'_>, count: u64) -> Result<Measurement, String> {
    filled(trial)?;
    let request = OffsetFetchRequest { group_id: GROUP.into(), topics: None, ..Default::default() };
    trial.repeat_request(count, 7, &request, |response| {
        succeeded("OffsetFetch", response.error_code)?;
        successes(response.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code))
    })
}

pub(super) fn commits(trial: &mut Trial<'_>, count: u64) -> Result<Measurement, String> {
    let names = filled(trial)?;
    let request = commit(&names[..trial.scaled(COMMITTED_TOPICS) as usize]);
    trial.repeat_request(count, COMMIT_VERSION, &request, committed)
}

pub(super) fn configs(trial: &mut Trial<'_>, count: u64) -> Result<Measurement, String> {
    let all = |name: &Str| requests::describe_configs(ConfigResource::Topic(name), None).resources;
    let resources = filled(trial)?.iter().flat_map(all).collect();
    let request = DescribeConfigsRequest { resources, ..Default::default() };
    trial.repeat_request(count, 4, &request, |it| {
        successes(it.results.iter().map(|it| it.error_code))
    })
}

pub(super) fn log_dirs(trial: &mut Trial<'_>, count: u64) -> Result<Measurement, String> {
    filled(trial)?;
    let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    trial.repeat_request(count, 4, &request, |response| {
        successes(response.results.iter().map(|it| it.error_code))?;
        let topics = response.results.iter().flat_map(|it| &it.topics);
        Ok(topics.map(|it| it.partitions.len() as u64).sum())
    })
}

pub(super) fn producers(trial: &mut Trial<'_>, count: u64) -> Result<Measurement, String> {
    let topic =
        |name| TopicRequest { name, partition_indexes: PARTITIONS.into(), ..Default::default() };
    let topics = filled(trial)?.into_iter().map(topic).collect();
    let request = DescribeProducersRequest { topics, ..Default::default() };
    trial.repeat_request(count, 0, &request, |response| {
        successes(response.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code))
    })
}

pub(super) fn idle(trial: &mut Trial<'_>) -> Result<Measurement, String> {
    filled(trial)?;
    let length = Duration::from_secs_f64(trial.seconds * IDLE_ROUNDS);
    trial.rounds(|testbed, meter| {
        meter.measure(testbed, |_| {
            thread::sleep(length);
            Ok(0)
        })
    })
}

/// Creates topics of three partitions one by one, and then deletes them.
pub(super) fn churn(trial: &mut Trial<'_>, count: u64) -> Result<Measurement, String> {
    let (mut client, count, mut round) = (trial.connect()?, trial.scaled(count), 0);
    let settling = Duration::from_secs_f64(trial.seconds * SETTLING_ROUNDS);
    trial.rounds(|testbed, meter| {
        round += 1;
        let names = names(&format!("churn{round}"), count);
        meter.measure(testbed, |testbed| {
            names.iter().try_for_each(|name| client.create_topics(&[&**name], 3, &[]))?;
            names.iter().try_for_each(|name| testbed.cluster.delete_topic(name))?;
            thread::sleep(settling);
            Ok(count)
        })
    })
}

/// Creates those of `count` topics with six partitions that do not exist yet.
pub(super) fn ensure(client: &mut Client, prefix: &str, count: u64) -> Result<Vec<Str>, String> {
    let (names, partitions) = (names(prefix, count), PARTITIONS.len() as i32);
    for name in &names {
        if client.find_topic(name, partitions)?.is_none() {
            client.create_topics(&[&**name], partitions, &[])?;
        }
    }
    names.iter().try_for_each(|name| client.await_leaders(name, partitions).map(drop))?;
    Ok(names)
}

/// Writes one record to each partition of those topics that are empty. Returns whether any was.
pub(super) fn fill(client: &mut Client, names: &[Str]) -> Result<bool, String> {
    let mut was_empty = false;
    for name in names {
        if client.list_offset(name, 0, requests::LATEST)? == 0 {
            was_empty = true;
            for index in PARTITIONS {
                client.produce(name, index, batch(1, None))?;
            }
        }
    }
    Ok(was_empty)
}

/// The shared topics. Each partition has a record and a committed offset.
fn filled(trial: &mut Trial<'_>) -> Result<Vec<Str>, String> {
    let mut client = trial.connect()?;
    let names = ensure(&mut client, PREFIX, trial.scaled(TOPICS))?;
    if fill(&mut client, &names)? {
        let request = commit(&names);
        retry(|| {
            client.find_coordinator(GROUP)?;
            committed(&client.call_at(COMMIT_VERSION, &request)?)
        })?;
        thread::sleep(Duration::from_secs_f64(trial.seconds * SETTLING_ROUNDS));
    }
    Ok(names)
}

fn names(prefix: &str, count: u64) -> Vec<Str> {
    (0..count).map(|index| format!("{prefix}.{index}").into()).collect()
}

fn commit(names: &[Str]) -> OffsetCommitRequest {
    let topic = |name: &Str| {
        let mut parts =
            PARTITIONS.map(|it| requests::offset_commit(GROUP, name, it, 1).topics.remove(0));
        parts[0].partitions = parts.iter().flat_map(|it| it.partitions.clone()).collect();
        parts[0].clone()
    };
    let topics = names.iter().map(topic).collect();
    OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() }
}

fn committed(response: &OffsetCommitResponse) -> Result<u64, String> {
    successes(response.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code))
}
