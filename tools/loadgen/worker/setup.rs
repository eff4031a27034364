//! Chooses a worker's clients and connects them.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use base::{ProducerEpoch, ProducerId, SortedSet};
use client::{Client, Session, succeeded};
use protocol::InitProducerIdRequest;

use super::{Meter, Reader, Stage, Totals, Worker, Writer};
use crate::consumer::Consumer;
use crate::link::RETRY_BACKOFF;
use crate::member::Member;
use crate::payload::Payload;
use crate::pool::{Key, Pool};
use crate::producer::Producer;
use crate::results::Tally;
use crate::shared::Shared;
use crate::transaction::Transactions;
use crate::workload::NAME_PREFIX;

impl<'a> Worker<'a> {
    /// Opens the connections to all leaders, so that the measurement includes no handshakes.
    pub(crate) fn connect(
        thread: u32,
        shared: &'a Shared<'a>,
        session: &Session,
    ) -> Result<Self, String> {
        let (workload, leaders) = (shared.workload, &shared.first_leaders);
        // The clients of the whole load are dealt to the processes, and then to their threads.
        let first = workload.client_index + thread * workload.client_count;
        let stride = (workload.client_count * workload.threads) as usize;
        let (mut writers, mut readers) = (Vec::new(), Vec::new());
        for client in (first..workload.all_producers() + workload.all_consumers()).step_by(stride) {
            match client.checked_sub(workload.all_producers()) {
                None => writers.push(writer(shared, client)),
                Some(index) => readers.extend(reader(shared, index)),
            }
        }
        let scopes = writers.iter().map(|it| it.scope).chain(readers.iter().map(|it| it.scope));
        let scopes = Vec::from_iter(scopes);
        let mut pool = Pool::new(session, scopes.len())
            .map_err(|error| format!("starting a worker: {error}"))?;
        if workload.is_idempotent() && !writers.is_empty() {
            let (broker, address) = leaders.leading_brokers().next().ok_or("no broker leads")?;
            identify_producers(shared, &mut pool.connect_now(broker, address)?, &mut writers)?;
        }
        for (client, scope) in scopes.into_iter().enumerate().take_while(|_| !shared.is_stopped()) {
            for &broker in &leaders.of_scope[scope] {
                let connection = pool.connect_now(broker, &leaders.brokers[&broker])?;
                pool.insert(Key { client, broker }, connection)?;
            }
        }
        Ok(Self {
            shared,
            leaders: Arc::clone(leaders),
            metadata_refreshes: 0,
            pool,
            payload: Payload::new(shared.id, workload, shared.payload_file.as_deref()),
            writers,
            readers,
            timers: SortedSet::new(),
            stage: Stage::Preparing { is_ready: false },
            has_resumed: false,
            tally: Tally::default(),
            totals: Totals::default(),
            meter: Meter::default(),
        })
    }
}

fn writer<'a>(shared: &'a Shared<'a>, index: u32) -> Writer<'a> {
    let scope = index as usize % shared.topics.scopes.len();
    let producer = Producer::new(
        index,
        shared.workload,
        shared.rate,
        shared.topics.scopes[scope].clone(),
        Arc::clone(&shared.first_leaders.of_partition),
        shared.keys.as_ref(),
    );
    Writer { producer, index, scope, wakeup: None }
}

/// `None` for a consumer that has no group and would get no partition.
fn reader<'a>(shared: &'a Shared<'a>, index: u32) -> Option<Reader<'a>> {
    let (workload, topics) = (shared.workload, &*shared.topics);
    let (rank, team) = (index % workload.consumers, index / workload.consumers);
    let (group, scope) = (team % workload.fan_out(), (team / workload.fan_out()) as usize);
    let (partitions, count) = (topics.scopes[scope].clone(), topics.partition_count());
    let cursors = &shared.cursors[group as usize * count..][..count];
    let leaders = Arc::clone(&shared.first_leaders.of_partition);
    let (mut consumer, mut member) = (Consumer::new(workload, topics, cursors, leaders), None);
    if workload.groups > 0 {
        let name = format!("{NAME_PREFIX}{}-{team}", shared.id);
        member = Some(Member::new(workload, topics, partitions, name.into(), rank));
    } else {
        let own = partitions.skip(rank as usize).step_by(workload.consumers as usize);
        consumer.assign(own.map(|partition| (partition, -1)));
        consumer.assigned().next()?;
    }
    Some(Reader { consumer, member, scope, has_fetched: false })
}

/// Gives each producer a producer id, or the transactional id with which it will request one.
fn identify_producers(
    shared: &Shared<'_>,
    connection: &mut Client,
    writers: &mut [Writer<'_>],
) -> client::Result<()> {
    let Some(length_ms) = shared.workload.transaction_ms else {
        for writer in writers {
            writer.producer.enable_idempotence(init_producer_id(connection, shared)?);
        }
        return Ok(());
    };
    let features = connection.api_versions()?.finalized_features;
    let is_implicit =
        features.iter().any(|it| *it.name == *"transaction.version" && it.max_version_level >= 2);
    for writer in writers {
        let id = format!("{NAME_PREFIX}{}-{}", shared.id, writer.index);
        let length = Duration::from_millis(length_ms.into());
        writer.producer.transactions = Some(Transactions::new(id.into(), length, is_implicit));
    }
    Ok(())
}

/// Retries, because a broker may not have a block of producer ids yet.
fn init_producer_id(
    connection: &mut Client,
    shared: &Shared<'_>,
) -> client::Result<(ProducerId, ProducerEpoch)> {
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let deadline = Instant::now() + shared.timeout;
    loop {
        let response = connection.call(&request)?;
        let may_wait = Instant::now() < deadline && !shared.is_stopped();
        if !(may_wait && response.error_code.is_retriable()) {
            succeeded("InitProducerId", response.error_code)?;
            return Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)));
        }
        thread::sleep(RETRY_BACKOFF);
    }
}
