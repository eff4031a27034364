//! Identifies the component of a data shard that receives a reply.

use base::Token;

/// The ids of request handlers are slab tokens, whose indexes stay below this one.
const FIRST_INDEX: usize = 1 << 31;

/// A receiver of replies other than the handler of a client's request. It is encoded in the
/// request's id, so it adds nothing to a message. Each accepts only its own type of reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum ReplyReceiver {
    /// The previous owner of a partition, which has forwarded an append or an operation.
    Forwarded,
    /// The truncations that wait for a checkpoint.
    TruncationCheckpoint,
    /// The deletions of logs that wait for a checkpoint.
    DeletionCheckpoint,
    /// The writer of transaction markers.
    Markers,
    /// The verification of partitions with their transaction coordinators.
    Verification,
    /// The persister of share state.
    ShareState,
    /// The dead-letter writer's reads of original records.
    DeadLetterRead,
    /// Its appends to dead-letter topics.
    DeadLetterWrite,
    /// Offset lookups in `__remote_log_metadata`.
    RemoteMetadataLookup,
    /// Fetches from that topic.
    RemoteMetadataFetch,
    /// Appends to that topic.
    RemoteMetadataWrite,
    /// The barrier with which tiered storage waits for current cluster metadata.
    ImageBarrier,
}

impl ReplyReceiver {
    /// Every receiver, in the order of the discriminants.
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// The id of a request whose reply goes to this receiver, which chooses `sequence`.
    pub fn id(self, sequence: u32) -> Token {
        Token::from_bits(((FIRST_INDEX as u64 + self as u64) << 32) | u64::from(sequence))
    }

    /// The receiver in an id. There is none in a handler's id or in [`Token::NONE`].
    #[inline(always)]
    pub fn of(id: Token) -> Option<Self> {
        Self::ALL.get(id.index().wrapping_sub(FIRST_INDEX)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_its_receiver() {
        for &receiver in ReplyReceiver::ALL {
            for sequence in [0, u32::MAX] {
                assert_eq!(ReplyReceiver::of(receiver.id(sequence)), Some(receiver));
            }
        }
        for id in [Token::NONE, Token::from_bits(0), Token::from_bits(u64::MAX >> 1)] {
            assert_eq!(ReplyReceiver::of(id), None);
        }
    }
}
