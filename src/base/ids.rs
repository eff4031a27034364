//! Newtypes for identifiers, offsets and epochs.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(formatter)
            }
        }
    };
}

number! {
    /// A record's offset in a partition. Negative values are sentinels, as in ListOffsets.
    Offset(i64)
}
number! {
    /// The leader epoch of a partition or the quorum, or −1 for none.
    LeaderEpoch(i32)
}
number! {
    /// The `node.id` of a broker or controller, or −1 for none.
    NodeId(i32)
}
number! {
    /// A partition's index in its topic.
    PartitionIndex(i32)
}
number! {
    /// The id of an idempotent or transactional producer, or −1 for none.
    ProducerId(i64)
}
number! {
    /// Fences earlier incarnations of a producer; −1 where there is none.
    ProducerEpoch(i16)
}
number! {
    /// The index of a data shard or the quorum shard within its node.
    ShardId(u16)
}

impl Offset {
    /// Adds a number of records.
    #[must_use]
    pub fn plus(self, records: i64) -> Offset {
        Offset(self.0 + records)
    }
}

impl LeaderEpoch {
    /// "No epoch", as the protocol writes it.
    pub const NONE: LeaderEpoch = LeaderEpoch(-1);
}

impl NodeId {
    /// "No node", as the protocol writes it.
    pub const NONE: NodeId = NodeId(-1);
}

impl ProducerId {
    /// "No producer id", as the protocol and the batch header write it.
    pub const NONE: ProducerId = ProducerId(-1);
}

impl ProducerEpoch {
    /// "No producer epoch", as the protocol and the batch header write it.
    pub const NONE: ProducerEpoch = ProducerEpoch(-1);
}

/// Kafka's `Uuid`: 128 bits, displayed as 22 characters of unpadded base64url.
#[derive(
    Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, derive_more::Debug, derive_more::Display,
)]
#[debug("{self}")]
#[display("{}", URL_SAFE_NO_PAD.encode(self.0))]
pub struct Uuid(pub [u8; 16]);

/// A derived implementation would hash a slice and its length.
impl std::hash::Hash for Uuid {
    #[inline]
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        state.write_u128(u128::from_le_bytes(self.0));
    }
}

/// Identifies a topic. Unlike a name, it is never reused.
pub type TopicId = Uuid;

impl Uuid {
    /// All zeros: "no id".
    pub const ZERO: Uuid = Uuid([0; 16]);
    /// The id of the topic `__cluster_metadata` (`Uuid.METADATA_TOPIC_ID`).
    pub const METADATA_TOPIC: Uuid = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

    /// A version 4 UUID. As in Kafka it never starts with a dash, which would look like an option.
    pub fn random(random: &mut crate::Random) -> Self {
        loop {
            let mut bytes = [0; 16];
            random.fill(&mut bytes);
            // The version bits rule out the reserved ids.
            let id = Self(uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes());
            if !id.to_string().starts_with('-') {
                return id;
            }
        }
    }

    /// Whether it is all zeros.
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }
}

/// A string that is not a valid [`Uuid`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not 16 bytes in unpadded base64url")]
pub struct NotAUuid(pub String);

impl FromStr for Uuid {
    type Err = NotAUuid;

    /// Reads base64url; padding is accepted as Java's decoder accepts it.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || NotAUuid(text.chars().take(64).collect());
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).map_err(|_| invalid())?;
        Ok(Self(bytes.try_into().map_err(|_| invalid())?))
    }
}

/// A partition by the name of its topic. Cheap to clone: the name is shared.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
// `topic-3`, which is also the name of the partition directory.
#[display("{topic}-{partition}")]
pub struct TopicPartition {
    /// The name of the topic.
    pub topic: Arc<str>,
    /// The partition index.
    pub partition: PartitionIndex,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuids_read_and_write_as_kafka_does() {
        assert_eq!(Uuid::METADATA_TOPIC.to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAQ".parse(), Ok(Uuid::METADATA_TOPIC));
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAQ==".parse(), Ok(Uuid::METADATA_TOPIC));
        assert!("AAAA".parse::<Uuid>().is_err());
        assert!("not base64 at all!!!!!".parse::<Uuid>().is_err());
        let mut random = crate::Random::new(3);
        for _ in 0..100 {
            let id = Uuid::random(&mut random);
            assert_eq!(id.to_string().parse(), Ok(id));
            assert!(!id.to_string().starts_with('-'));
        }
    }
}
