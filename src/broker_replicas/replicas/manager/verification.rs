//! The replica manager's port for transaction verification (KIP-890).

use base::{ProducerEpoch, ProducerId, Token};
use protocol::ErrorCode;
use shard_messages::PartitionKey;

use super::ReplicaManager;
use crate::context::Context;
use crate::replicas::guards::{VerificationGuard, Writer};
use crate::replicas::verifier::Verification;

/// The transactional writes that wait for their transaction coordinators, and their guards.
pub struct Verifications<'a>(&'a mut ReplicaManager);

impl ReplicaManager {
    #[inline]
    pub fn verifications(&mut self) -> Verifications<'_> {
        Verifications(self)
    }
}

impl Verifications<'_> {
    /// Applies `transaction.partition.verification.enable`.
    pub fn set_enabled(&mut self, is_enabled: bool) {
        self.0.partitions.guards_mut().set_enabled(is_enabled);
    }

    /// The requests for transaction coordinators that produced batches wait for.
    pub fn take_requests(&mut self) -> Vec<Verification> {
        self.0.waiting.verifier.take_requests(self.0.storage.logs())
    }

    /// Takes the error code of AddPartitionsToTxn. A late result is ignored.
    pub fn complete(&mut self, cx: &mut Context<'_>, id: Token, error: ErrorCode) {
        let (logs, guards) = (self.0.storage.logs(), self.0.partitions.guards_mut());
        let verified =
            self.0.waiting.verifier.complete(cx, logs, guards, &mut self.0.produces, (id, error));
        if let Some((token, batches)) = verified {
            batches.into_iter().for_each(|batch| self.0.append_batch(cx, token, batch));
        }
    }

    /// For a coordinator's transactional write: returns a guard if it needs verification.
    pub fn begin(
        &mut self,
        cx: &Context<'_>,
        key: PartitionKey,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
        is_v2: bool,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        let logs = self.0.storage.logs();
        let writer = Writer { log: self.0.partitions.leader(logs, key)?, producer_id, epoch };
        self.0.partitions.guards_mut().begin(cx.now.mono, &logs[writer.log], writer, 0, is_v2)
    }

    /// Drops the guard of a producer that the transaction coordinator has rejected.
    pub fn cancel(&mut self, key: PartitionKey, producer_id: ProducerId, epoch: ProducerEpoch) {
        if let Ok(log) = self.0.partitions.leader(self.0.logs(), key) {
            self.0.partitions.guards_mut().release(Writer { log, producer_id, epoch });
        }
    }

    /// Checks that the transaction has not ended since [`Self::begin`].
    pub fn check(
        &self,
        key: PartitionKey,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
        guard: Option<VerificationGuard>,
    ) -> Result<(), ErrorCode> {
        let writer =
            Writer { log: self.0.partitions.leader(self.0.logs(), key)?, producer_id, epoch };
        self.0.partitions.guards().check(&self.0.logs()[writer.log], writer, 0, guard)
    }
}
