//! The restart of a killed node with many partitions.

use std::time::Instant;

use admin_client::ClientAdmin;
use client::Client;

use super::session::Session;
use super::store::Measurement;
use crate::cluster::retry;
use crate::frames::BatchShape;
use crate::prebuilt;

const TOPICS: u64 = 100;
/// Of each topic.
const PARTITIONS: i32 = 100;
const RECORD_BYTES: usize = 200_000;

/// Milliseconds from the start of the process until every partition reports its end offset.
/// There is one kill, because recovery syncs the records and a second one would have less to do.
pub(super) fn run(session: &mut Session<'_>) -> Result<Measurement, String> {
    let shape = BatchShape { batch_bytes: 0, record_bytes: RECORD_BYTES, keyed: false, acks: 1 };
    let topic_count = session.count(TOPICS);
    let node = &mut session.testbed.nodes[0];
    let (mut client, mut topics) = (Client::connect(node.address)?, Vec::new());
    for index in 0..topic_count {
        topics.push(client.create_topic(&format!("restart{index}"), PARTITIONS, &[])?);
    }
    for topic in &topics {
        let bytes = RECORD_BYTES as u64 * PARTITIONS as u64;
        prebuilt::prefill(node.address, &client, topic, bytes, &shape)?;
    }
    let ends: Vec<_> = topics.iter().map(|it| client.end_offsets(it)).collect::<Result<_, _>>()?;
    node.process.take().ok_or("the node does not run")?.kill();
    let started = Instant::now();
    node.spawn()?;
    let mut client = retry(|| Ok(Client::connect(node.address)?))?;
    for (topic, ends) in topics.iter().zip(&ends) {
        if retry(|| Ok(client.end_offsets(topic)?))? != *ends {
            return Err(format!("{} has lost records", topic.name));
        }
    }
    Ok(Measurement::of(started.elapsed().as_secs_f64() * 1e3))
}
