//! Who writes to the partitions.

use commitlog::ProducerState;
use intercom::{ActiveProducer, FoundProducers, ProducersPartition, Reply};
use protocol::ErrorCode;

use super::{Context, Owner, Requester};

impl Owner {
    pub(super) fn producers(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        list: &[ProducersPartition],
    ) {
        let found = |part: &ProducersPartition| -> Result<FoundProducers, ErrorCode> {
            let token = self.find_replica(part.key)?;
            let partition = self.partitions.get(token).expect("it was found a line ago");
            let producers = partition.log.producers().map(active).collect();
            Ok(FoundProducers { error: ErrorCode::NONE, producers })
        };
        let found = list.iter().map(|part| found(part).unwrap_or_else(FoundProducers::refused));
        let found = found.collect();
        cx.reply(requester, Reply::Producers(found));
    }
}

fn active(state: ProducerState) -> ActiveProducer {
    ActiveProducer {
        producer_id: state.producer_id,
        producer_epoch: state.producer_epoch,
        last_sequence: state.last_sequence,
        last_timestamp: state.last_timestamp,
        coordinator_epoch: state.coordinator_epoch,
        transaction_start: state.transaction_start,
    }
}
