//! In-sync replicas are byte-identical below the high watermark. Clients read only the leader, so
//! this compares the disks. Segment boundaries may differ.

use base::NodeId;
use metadata::Image;
use node::Message;
use records::{Batch, Batches};
use sim_driver::World;

use crate::cluster::checkers::transactions::{INPUT, Ledger, OUTPUT};
use crate::cluster::expected_state::ExpectedState;
use crate::cluster::logs::partition_files;
use crate::violation::{Violation, ensure};

pub(crate) fn check(
    world: &mut World<Message>,
    image: &Image,
    state: &ExpectedState,
) -> Result<(), Violation> {
    for known in &state.topics {
        let Some(topic) = image.topic_by_name(&known.name) else { continue };
        for (index, partition) in topic.partitions.iter() {
            let known = &known.partitions[index.0 as usize];
            let high_watermark = known.high_watermark.max(known.acknowledged_to);
            if high_watermark > 0 {
                compare(world, &format!("{}-{index}", topic.name), &partition.isr, high_watermark)?;
            }
        }
    }
    Ok(())
}

/// Compares the replicas of the topics of the transactional workload.
pub(crate) fn check_transactional(
    world: &mut World<Message>,
    image: &Image,
    ledger: &Ledger,
) -> Result<(), Violation> {
    for name in [INPUT, OUTPUT] {
        let Some(topic) = image.topic_by_name(name) else { continue };
        for (index, partition) in topic.partitions.iter() {
            let end = ledger.end_offset((name, index.0));
            compare(world, &format!("{name}-{index}"), &partition.isr, end)?;
        }
    }
    Ok(())
}

fn compare(
    world: &mut World<Message>,
    partition: &str,
    isr: &[NodeId],
    high_watermark: i64,
) -> Result<(), Violation> {
    let mut previous: Option<(usize, Vec<Batch>)> = None;
    for node in isr.iter().map(|id| id.0 as usize - 1) {
        let log: Vec<Batch> = partition_files(world, node, partition, "log")
            .into_iter()
            .flat_map(|(_, bytes)| Batches::new(bytes).map_while(Result::ok))
            .take_while(|batch| batch.header().base_offset.0 < high_watermark)
            .collect();
        let end = log.last().map_or(0, |batch| batch.header().next_offset().0);
        ensure(end >= high_watermark, || {
            format!("replicas differ: {partition} ends at {end} of {high_watermark} on n{node}")
        })?;
        if let Some((other, expected)) = &previous
            && let Some((own, theirs)) =
                log.iter().zip(expected).find(|(own, theirs)| own.bytes() != theirs.bytes())
        {
            let (own, theirs) = (own.header(), theirs.header());
            return Err(Violation(format!(
                "replicas differ: below the high watermark {high_watermark} of {partition}, \
                 n{node} has {own:?} and n{other} has {theirs:?}"
            )));
        }
        previous = Some((node, log));
    }
    Ok(())
}
