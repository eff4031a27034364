//! A Fetch request, as a broker receives it.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use base::{LeaderEpoch, Offset, Uuid};
use protocol::{DecodeError, FetchRequest, Reader, RequestFrame, STREAMING_TAG, Str};
use shard_messages::{FetchPartition, PartitionKey};

use crate::cursor::Cursor;
use crate::{FETCH_FLEXIBLE_VERSION, TOPIC_ID_FIRST_VERSION};

/// The first version with a rack. Clients of Kafka 2.3 and later use it or a newer one.
pub(crate) const DIRECT_FIRST_VERSION: i16 = 11;
/// The first version with `replica_state` (KIP-903), and that field's tag and size.
pub(crate) const REPLICA_STATE_VERSION: i16 = 15;
pub(crate) const REPLICA_STATE_TAG: [u8; 2] = [1, 13];
/// The first version with a partition's `high_watermark` (KIP-1166), and that field's tag and size.
pub(crate) const HIGH_WATERMARK_VERSION: i16 = 18;
pub(crate) const HIGH_WATERMARK_TAG: [u8; 2] = [1, 8];
/// The encoded tag and size of [`STREAMING_TAG`], which follows `replica_state`.
pub(crate) const RECEIVED_TAG: [u8; 3] =
    [STREAMING_TAG as u8 | 0x80, (STREAMING_TAG >> 7) as u8, 4];

/// The least size of a partition in the versions that are decoded directly.
const PARTITION_BYTES_MIN: usize = 28;

/// How a request names a topic: by id from version 13 on, by name before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicKey {
    /// By name.
    Name(Arc<str>),
    /// By id.
    Id(Uuid),
}

/// One partition as the request names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetchKey {
    /// The partition's index. It is compared first, which usually decides.
    pub partition: i32,
    /// Its topic.
    pub topic: TopicKey,
}

/// The request's fields for one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FetchPosition {
    /// The fetch offset.
    pub offset: i64,
    /// The partition's byte limit.
    pub max_bytes: i32,
    /// The client's current leader epoch, or −1.
    pub leader_epoch: i32,
    /// The epoch of the fetcher's last record, or −1.
    pub last_fetched_epoch: i32,
    /// The log start offset of a follower.
    pub log_start_offset: i64,
    /// The high watermark of a follower (KIP-1166); `i64::MAX` if the request has none.
    pub high_watermark: i64,
}

/// A decoded request, which holds no slice of its frame.
#[derive(Debug, Default, PartialEq)]
pub struct Fetch {
    /// The field of versions before 15; −1 from then on.
    pub replica_id: i32,
    /// The broker id and broker epoch of a follower from version 15 on; otherwise both are −1.
    pub replica_state: (i32, i64),
    /// How long it waits for `min_bytes`.
    pub max_wait_ms: i32,
    /// The bytes that it waits for.
    pub min_bytes: i32,
    /// The byte limit of the response.
    pub max_bytes: i32,
    /// 1 for `read_committed`.
    pub isolation_level: i8,
    /// The fetch session.
    pub session_id: i32,
    /// The request's number within the session.
    pub session_epoch: i32,
    /// The partitions in request order.
    pub partitions: Vec<(FetchKey, FetchPosition)>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<FetchKey>,
    /// The consumer's `client.rack`, unless it is empty.
    pub rack_id: Option<Str>,
    /// In a stream, the number of responses that the follower has received.
    pub received: Option<u32>,
}

/// The partition comes last, so that [`base::Hints`] spreads those of a topic evenly.
impl Hash for FetchKey {
    #[inline(always)]
    fn hash<H: Hasher>(&self, state: &mut H) {
        match &self.topic {
            TopicKey::Name(name) => state.write(name.as_bytes()),
            TopicKey::Id(id) => id.hash(state),
        }
        state.write_i32(self.partition);
    }
}

impl TopicKey {
    /// The name and the id, one of which is empty.
    #[inline]
    pub fn name_and_id(&self) -> (&str, Uuid) {
        match self {
            Self::Name(name) => (name, Uuid::ZERO),
            Self::Id(id) => ("", *id),
        }
    }
}

impl FetchPosition {
    /// What the owner of a partition is sent.
    #[inline]
    pub fn of(&self, key: PartitionKey) -> FetchPartition {
        FetchPartition {
            key,
            offset: Offset(self.offset),
            next_send_offset: Offset(self.offset),
            bytes_max: u32::try_from(self.max_bytes).unwrap_or(0),
            leader_epoch: LeaderEpoch(self.leader_epoch),
            last_epoch: LeaderEpoch(self.last_fetched_epoch),
            log_start: Offset(self.log_start_offset),
            high_watermark: Offset(self.high_watermark),
        }
    }
}

impl Fetch {
    /// Fills an empty value.
    ///
    /// # Errors
    /// As [`RequestFrame::body`].
    #[inline]
    pub fn decode(&mut self, frame: &RequestFrame) -> Result<(), DecodeError> {
        if frame.read_body(|body| self.read(body, frame.version)) {
            Ok(())
        } else {
            self.decode_generated(frame)
        }
    }

    /// Flattens a request of this version.
    pub fn of(request: &FetchRequest, version: i16) -> Self {
        let key = |name: &str, id| match version {
            TOPIC_ID_FIRST_VERSION.. => TopicKey::Id(id),
            _ => TopicKey::Name(name.into()),
        };
        let (mut partitions, mut forgotten) = (Vec::new(), Vec::new());
        for it in &request.topics {
            let topic = key(&it.topic, it.topic_id);
            partitions.extend(it.partitions.iter().map(|part| {
                let position = FetchPosition {
                    offset: part.fetch_offset,
                    max_bytes: part.partition_max_bytes,
                    leader_epoch: part.current_leader_epoch,
                    last_fetched_epoch: part.last_fetched_epoch,
                    log_start_offset: part.log_start_offset,
                    high_watermark: part.high_watermark,
                };
                (FetchKey { topic: topic.clone(), partition: part.partition }, position)
            }));
        }
        for it in &request.forgotten_topics_data {
            let (topic, indexes) = (key(&it.topic, it.topic_id), it.partitions.iter());
            forgotten
                .extend(indexes.map(|&partition| FetchKey { topic: topic.clone(), partition }));
        }
        let received = request.unknown_tags.get(STREAMING_TAG);
        Self {
            replica_id: request.replica_id,
            replica_state: (request.replica_state.replica_id, request.replica_state.replica_epoch),
            max_wait_ms: request.max_wait_ms,
            min_bytes: request.min_bytes,
            max_bytes: request.max_bytes,
            isolation_level: request.isolation_level,
            session_id: request.session_id,
            session_epoch: request.session_epoch,
            partitions,
            forgotten,
            rack_id: rack(&request.rack_id),
            received: received
                .and_then(|it| Some(u32::from_be_bytes(it.as_ref().try_into().ok()?))),
        }
    }

    #[cold]
    fn decode_generated(&mut self, frame: &RequestFrame) -> Result<(), DecodeError> {
        self.partitions = Vec::new();
        *self = Self::of(&frame.body()?, frame.version);
        Ok(())
    }

    pub(crate) fn read(&mut self, body: &Reader, version: i16) -> Option<usize> {
        match version {
            ..DIRECT_FIRST_VERSION => None,
            // The followers' version is compiled without the checks of the version.
            HIGH_WATERMARK_VERSION => self.read_fields(body, HIGH_WATERMARK_VERSION),
            _ => self.read_fields(body, version),
        }
    }

    #[inline(always)]
    fn read_fields(&mut self, body: &Reader, version: i16) -> Option<usize> {
        let fields = &mut Cursor::new(body, version >= FETCH_FLEXIBLE_VERSION)?;
        self.replica_id = if version < REPLICA_STATE_VERSION { fields.i32()? } else { -1 };
        (self.max_wait_ms, self.min_bytes) = (fields.i32()?, fields.i32()?);
        (self.max_bytes, self.isolation_level) = (fields.i32()?, fields.i8()?);
        (self.session_id, self.session_epoch) = (fields.i32()?, fields.i32()?);
        for _ in 0..fields.array()? {
            let topic = read_topic(fields, version)?;
            let count = fields.array()?;
            let start = self.partitions.len();
            fields.has(count * PARTITION_BYTES_MIN)?;
            self.partitions.resize(
                start + count,
                (FetchKey { topic, partition: 0 }, FetchPosition::default()),
            );
            for (key, position) in self.partitions.get_mut(start..)? {
                // At least five more bytes follow any partition.
                fields.has(PARTITION_BYTES_MIN + 5)?;
                (key.partition, *position) = (fields.i32()?, read_position(fields, version)?);
            }
            fields.no_tags()?;
        }
        for _ in 0..fields.array()? {
            let topic = read_topic(fields, version)?;
            for _ in 0..fields.array()? {
                self.forgotten.push(FetchKey { topic: topic.clone(), partition: fields.i32()? });
            }
            fields.no_tags()?;
        }
        self.rack_id = rack(fields.nullable_string()??);
        self.replica_state = (-1, -1);
        let tags = if version < REPLICA_STATE_VERSION {
            fields.no_tags().map(|()| 0)
        } else {
            fields.i8()
        };
        if let tags @ (1 | 2) = tags.filter(|count| (0..=2).contains(count))? {
            fields.tag(REPLICA_STATE_TAG)?;
            self.replica_state = (fields.i32()?, fields.i64()?);
            fields.no_tags()?;
            if tags == 2 {
                fields.tag(RECEIVED_TAG)?;
                self.received = Some(fields.i32()?.cast_unsigned());
            }
        }
        fields.elements()
    }
}

#[inline]
fn rack(id: &str) -> Option<Str> {
    (!id.is_empty()).then(|| id.into())
}

#[inline(always)]
fn read_topic(fields: &mut Cursor<'_>, version: i16) -> Option<TopicKey> {
    Some(match version {
        TOPIC_ID_FIRST_VERSION.. => TopicKey::Id(fields.uuid()?),
        _ => TopicKey::Name(fields.nullable_string()??.into()),
    })
}

#[inline(always)]
fn read_position(fields: &mut Cursor<'_>, version: i16) -> Option<FetchPosition> {
    Some(FetchPosition {
        leader_epoch: fields.i32()?,
        offset: fields.i64()?,
        last_fetched_epoch: if version >= 12 { fields.i32()? } else { -1 },
        log_start_offset: fields.i64()?,
        max_bytes: fields.i32()?,
        high_watermark: match fields.only_tag(HIGH_WATERMARK_TAG)? {
            true => fields.i64().filter(|_| version >= HIGH_WATERMARK_VERSION)?,
            false => i64::MAX,
        },
    })
}
