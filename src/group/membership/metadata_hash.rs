//! The hash of a group's subscribed topics (KIP-1101). A new hash starts a rebalance.
//!
//! The value is stored, so it equals Kafka's: XXH3 over little-endian numbers, with each string
//! as UTF-16 followed by its length.

use base::CompactSort;
use metadata::{Image, Topic};
use protocol::Str;
use twox_hash::XxHash3_64;

const FORMAT_VERSION: u8 = 0;

/// Hashes those of the sorted `names` that exist. Without any, the hash is zero.
pub(crate) fn metadata_hash<'a>(image: &Image, names: impl Iterator<Item = &'a Str>) -> i64 {
    let (mut hashes, mut buffer) = (Vec::new(), Vec::new());
    for topic in names.filter_map(|name| image.topic_by_name(name)) {
        buffer.clear();
        put_topic(&mut buffer, image, topic);
        hashes.extend(XxHash3_64::oneshot(&buffer).to_le_bytes());
    }
    if hashes.is_empty() { 0 } else { XxHash3_64::oneshot(&hashes).cast_signed() }
}

fn put_topic(buffer: &mut Vec<u8>, image: &Image, topic: &Topic) {
    buffer.push(FORMAT_VERSION);
    buffer.extend(topic.id.0.chunks(8).flat_map(|half| half.iter().rev()));
    put_string(buffer, &topic.name);
    put_number(buffer, topic.partitions.len());
    let mut racks: Vec<&str> = Vec::new();
    for (index, partition) in topic.partitions.values().enumerate() {
        put_number(buffer, index);
        racks.extend(partition.replicas.iter().filter_map(|it| image.broker(*it)?.rack.as_deref()));
        racks.compact_sort();
        for rack in racks.drain(..) {
            put_number(buffer, rack.encode_utf16().count());
            put_string(buffer, rack);
        }
    }
}

fn put_string(buffer: &mut Vec<u8>, text: &str) {
    let start = buffer.len();
    text.encode_utf16().for_each(|unit| buffer.extend(unit.to_le_bytes()));
    put_number(buffer, (buffer.len() - start) / 2);
}

fn put_number(buffer: &mut Vec<u8>, number: usize) {
    buffer.extend((number as u32).to_le_bytes());
}
