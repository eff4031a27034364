//! The `.rsm-manifest` object. The plugin rejects unknown fields, so none may be added.

use std::ops::Range;

use base::{LeaderEpoch, NodeId, Offset};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use io_api::{RemoteIndex, RemoteSegment, SegmentDescription};
use serde_json::{Map, Value, json};

use crate::chunks::ChunkIndex;

const INDEX_NAMES: [(RemoteIndex, &str); 5] = [
    (RemoteIndex::Offset, "offset"),
    (RemoteIndex::Time, "timestamp"),
    (RemoteIndex::ProducerSnapshot, "producerSnapshot"),
    (RemoteIndex::LeaderEpoch, "leaderEpoch"),
    (RemoteIndex::Transaction, "transaction"),
];

/// How to read the other two objects of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The layout of `.log`.
    pub chunks: ChunkIndex,
    /// The layout of `.indexes`. Only the transaction index is optional.
    pub indexes: Vec<(RemoteIndex, Range<u64>)>,
    /// Set if both are encrypted.
    pub encryption: Option<Encryption>,
    /// None if it is absent or malformed: reads do not need it.
    pub description: Option<SegmentDescription>,
}

/// The key of an encrypted segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encryption {
    /// The RSA key pair that wrapped the data key.
    pub key_pair_id: String,
    /// The AES-256 key, encrypted with RSA-OAEP.
    pub wrapped_key: Vec<u8>,
    /// The associated data of every chunk.
    pub aad: Vec<u8>,
}

impl Manifest {
    /// Parses a manifest.
    ///
    /// # Errors
    /// The name of the part that is malformed or contradicts another.
    pub fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let root: Value = serde_json::from_slice(bytes).map_err(|_| "JSON")?;
        root.get("version").filter(|it| *it == "1").ok_or("version")?;
        let encryption = root.get("encryption").filter(|it| !it.is_null());
        let encryption =
            encryption.map(|it| parse_encryption(it).ok_or("encryption")).transpose()?;
        let chunks = root.get("chunkIndex").and_then(|it| parse_chunks(it, encryption.is_some()));
        let chunks = chunks.ok_or("chunkIndex")?;
        root.get("compression").filter(|it| **it == chunks.is_compressed()).ok_or("compression")?;
        let indexes = root.get("segmentIndexes").and_then(parse_indexes).ok_or("segmentIndexes")?;
        let description = root.get("remoteLogSegmentMetadata").and_then(parse_description);
        Ok(Self { chunks, indexes, encryption, description })
    }

    /// The manifest's JSON.
    pub fn encode(&self, segment: &RemoteSegment) -> Vec<u8> {
        let place = |it: Range<u64>| json!({"position": it.start, "size": it.end - it.start});
        let indexes =
            INDEX_NAMES.map(|(index, name)| (name.into(), self.index(index).map(place).into()));
        let mut root = Map::new();
        root.insert("version".into(), "1".into());
        root.insert("chunkIndex".into(), chunks_json(&self.chunks));
        root.insert("segmentIndexes".into(), Map::from_iter(indexes).into());
        root.insert("compression".into(), self.chunks.is_compressed().into());
        if let Some(Encryption { key_pair_id, wrapped_key, aad }) = &self.encryption {
            let key = format!("{key_pair_id}:{}", BASE64_STANDARD.encode(wrapped_key));
            let aad = BASE64_STANDARD.encode(aad);
            root.insert("encryption".into(), json!({"dataKey": key, "aad": aad}));
        }
        if let Some(description) = &self.description {
            let metadata = metadata_json(segment, description, self.has_transaction_index());
            root.insert("remoteLogSegmentMetadata".into(), metadata);
        }
        Value::from(root).to_string().into_bytes()
    }

    /// The place of an index in `.indexes`.
    pub fn index(&self, index: RemoteIndex) -> Option<Range<u64>> {
        self.indexes.iter().find(|(it, _)| *it == index).map(|(_, range)| range.clone())
    }

    /// Whether a transaction was aborted in the segment.
    pub fn has_transaction_index(&self) -> bool {
        self.index(RemoteIndex::Transaction).is_some_and(|range| !range.is_empty())
    }

    /// Whether `.log` equals the segment.
    pub fn is_plain(&self) -> bool {
        self.encryption.is_none() && !self.chunks.is_compressed()
    }
}

fn chunks_json(chunks: &ChunkIndex) -> Value {
    match chunks.fixed_sizes() {
        Some((full, last)) => json!({
            "type": "fixed",
            "originalChunkSize": chunks.chunk_size(),
            "originalFileSize": chunks.size(),
            "transformedChunkSize": full,
            "finalTransformedChunkSize": last,
        }),
        None => json!({
            "type": "variable",
            "originalChunkSize": chunks.chunk_size(),
            "originalFileSize": chunks.size(),
            "transformedChunks": BASE64_STANDARD.encode(chunks.encode_sizes()),
        }),
    }
}

fn metadata_json(segment: &RemoteSegment, it: &SegmentDescription, has_aborts: bool) -> Value {
    let epochs = it.leader_epochs.iter().map(|(epoch, start)| (epoch.to_string(), start.0.into()));
    json!({
        "remoteLogSegmentId": {
            "topicIdPartition": {
                "topicId": segment.topic_id.to_string(),
                "topicPartition": {"topic": &*segment.topic, "partition": segment.partition.0},
            },
            "id": segment.id.to_string(),
        },
        "startOffset": segment.start_offset.0,
        "endOffset": it.end_offset.0,
        "maxTimestampMs": it.max_timestamp_ms,
        "brokerId": it.broker_id.0,
        "eventTimestampMs": it.event_timestamp_ms,
        "segmentLeaderEpochs": Map::from_iter(epochs),
        "txnIdxEmpty": !has_aborts,
    })
}

fn parse_chunks(json: &Value, is_encrypted: bool) -> Option<ChunkIndex> {
    let field = |name| size(json, name);
    let index =
        ChunkIndex::fixed(field("originalFileSize")?, field("originalChunkSize")?, is_encrypted)?;
    match json.get("type")?.as_str()? {
        "fixed" => {
            let stated = (field("transformedChunkSize")?, field("finalTransformedChunkSize")?);
            (index.fixed_sizes()? == stated).then_some(index)
        }
        "variable" => index.with_encoded_sizes(&binary(json, "transformedChunks")?),
        _ => None,
    }
}

fn parse_indexes(json: &Value) -> Option<Vec<(RemoteIndex, Range<u64>)>> {
    let mut indexes = Vec::new();
    for (index, name) in INDEX_NAMES {
        let place = json.get(name)?;
        if index != RemoteIndex::Transaction || !place.is_null() {
            let position = u64::from(size(place, "position")?);
            indexes.push((index, position..position + u64::from(size(place, "size")?)));
        }
    }
    Some(indexes)
}

fn parse_encryption(json: &Value) -> Option<Encryption> {
    let (id, key) = json.get("dataKey")?.as_str()?.split_once(':')?;
    let wrapped_key = BASE64_STANDARD.decode(key).ok()?;
    Some(Encryption { key_pair_id: id.to_owned(), wrapped_key, aad: binary(json, "aad")? })
}

fn parse_description(json: &Value) -> Option<SegmentDescription> {
    let number = |name: &str| json.get(name)?.as_i64();
    let mut leader_epochs = Vec::new();
    for (epoch, start) in json.get("segmentLeaderEpochs")?.as_object()? {
        leader_epochs.push((LeaderEpoch(epoch.parse().ok()?), Offset(start.as_i64()?)));
    }
    leader_epochs.sort_unstable();
    leader_epochs.is_sorted_by(|a, b| a.0 < b.0).then_some(SegmentDescription {
        end_offset: Offset(number("endOffset")?),
        max_timestamp_ms: number("maxTimestampMs")?,
        broker_id: NodeId(number("brokerId")?.try_into().ok()?),
        event_timestamp_ms: number("eventTimestampMs")?,
        leader_epochs,
    })
}

/// A Java `int` that is not negative.
fn size(json: &Value, name: &str) -> Option<u32> {
    i32::try_from(json.get(name)?.as_i64()?).ok()?.try_into().ok()
}

fn binary(json: &Value, name: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(json.get(name)?.as_str()?).ok()
}
