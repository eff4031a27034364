//! The replica manager's port for transaction verification (KIP-890).

use base::{ProducerEpoch, ProducerId, Token};
use protocol::ErrorCode;
use shard_messages::PartitionKey;

use super::ReplicaManager;
use crate::context::Context;
use crate::replicas::guards::{VerificationGuard, Writer};
use crate::replicas::verifier::Verification;

impl ReplicaManager {
    pub fn set_verification_enabled(&mut self, is_enabled: bool) {
        self.partitions.guards_mut().set_enabled(is_enabled);
    }

    /// The requests for transaction coordinators that produced batches wait for.
    pub fn take_verifications(&mut self) -> Vec<Verification> {
        self.verifier.take_requests(self.storage.logs())
    }

    /// Takes the error code of AddPartitionsToTxn. A late result is ignored.
    pub fn verification_completed(&mut self, cx: &mut Context<'_>, id: Token, error: ErrorCode) {
        let (logs, guards) = (self.storage.logs(), self.partitions.guards_mut());
        let verified = self.verifier.complete(cx, logs, guards, &mut self.produces, (id, error));
        if let Some((token, batches)) = verified {
            batches.into_iter().for_each(|batch| self.append_batch(cx, token, batch));
        }
    }

    /// For a coordinator's transactional write: returns a guard if it needs verification.
    pub fn begin_verification(
        &mut self,
        cx: &Context<'_>,
        key: PartitionKey,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
        is_v2: bool,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        let logs = self.storage.logs();
        let writer = Writer { log: self.partitions.leader(logs, key)?, producer_id, epoch };
        self.partitions.guards_mut().begin(cx.now.mono, &logs[writer.log], writer, 0, is_v2)
    }

    /// Drops the guard of a producer that the transaction coordinator has rejected.
    pub fn cancel_verification(
        &mut self,
        key: PartitionKey,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
    ) {
        if let Ok(log) = self.partitions.leader(self.logs(), key) {
            self.partitions.guards_mut().release(Writer { log, producer_id, epoch });
        }
    }

    /// Checks that the transaction has not ended since [`Self::begin_verification`].
    pub fn check_verification(
        &self,
        key: PartitionKey,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
        guard: Option<VerificationGuard>,
    ) -> Result<(), ErrorCode> {
        let writer = Writer { log: self.partitions.leader(self.logs(), key)?, producer_id, epoch };
        self.partitions.guards().check(&self.logs()[writer.log], writer, 0, guard)
    }
}
