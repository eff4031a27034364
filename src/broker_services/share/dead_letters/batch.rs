//! Turns the queued ranges of one share partition into a batch of dead letters.

use std::collections::VecDeque;

use base::{Offset, Token};
use broker_replicas::context::Context;
use bytes::Bytes;
use records::{BatchBuilder, Compression, HEADER_BYTES, NewRecord, RecordHeader};
use share_state::ShareKey;

use super::DeadLetterCause;
use super::originals::{Originals, Seek};
use super::target::Target;

/// A batch takes no further letter beyond this size, whatever the topic allows.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// The offsets of a submission that are in no batch yet.
#[derive(Debug)]
pub(super) struct Range {
    pub(super) tag: u64,
    pub(super) next: Offset,
    pub(super) last: Offset,
    pub(super) delivery_count: i16,
    pub(super) cause: DeadLetterCause,
}

/// How far [`Draft::build`] got.
#[derive(Debug)]
pub(super) enum Progress {
    Built(Bytes),
    /// The turn's budget is spent.
    Paused,
    /// It waits for its [`Originals`].
    Reading,
}

/// A batch from its first letter until it is produced.
#[derive(Debug)]
pub(super) struct Draft {
    builder: BatchBuilder,
    originals: Originals,
    built: Option<Bytes>,
    record_count: u64,
    /// The ranges whose last letter is in the batch.
    finished_tags: Vec<u64>,
}

impl Draft {
    pub(super) fn new() -> Self {
        let (originals, built, record_count, finished_tags) = Default::default();
        Self { builder: empty_batch(), originals, built, record_count, finished_tags }
    }

    pub(super) fn originals(&mut self) -> &mut Originals {
        &mut self.originals
    }

    pub(super) fn is_built(&self) -> bool {
        self.built.is_some()
    }

    pub(super) fn record_count(&self) -> u64 {
        self.record_count
    }

    pub(super) fn into_finished_tags(self) -> Vec<u64> {
        self.finished_tags
    }

    /// Takes letters from `queue` until it is empty or the batch is full. A finished batch is
    /// returned again, unchanged.
    pub(super) fn build(
        &mut self,
        cx: &mut Context<'_>,
        task: Token,
        (key, target): (&ShareKey, &Target),
        queue: &mut VecDeque<Range>,
        budget: &mut usize,
    ) -> Progress {
        if let Some(batch) = &self.built {
            return Progress::Built(batch.clone());
        }
        let topic = cx.topic_name(key.topic).map_or_else(|| key.topic.to_string(), str::to_owned);
        while let Some(range) = queue.front_mut() {
            let seek = match *budget {
                0 => Seek::Paused,
                _ if target.copies_records => {
                    self.originals.seek(cx, (task, key), range.next, target.batch_bytes_max, budget)
                }
                _ => Seek::Done,
            };
            match seek {
                Seek::Paused => return Progress::Paused,
                Seek::Reading => return Progress::Reading,
                Seek::Done => {}
            }
            let Some(bytes) = self.append(cx.now.wall_ms, (&topic, key), target, range) else {
                break;
            };
            *budget = budget.saturating_sub(bytes);
            if range.next < range.last {
                range.next = range.next.plus(1);
            } else {
                self.finished_tags.push(range.tag);
                queue.pop_front();
            }
        }
        self.originals = Originals::default();
        let batch = std::mem::replace(&mut self.builder, empty_batch()).build();
        Progress::Built(self.built.insert(batch.bytes().clone()).clone())
    }

    /// Appends the letter for `range.next` and returns its size, unless the batch is full.
    fn append(
        &mut self,
        timestamp: i64,
        (topic, key): (&str, &ShareKey),
        target: &Target,
        range: &Range,
    ) -> Option<usize> {
        let (partition, offset) = (key.partition.to_string(), range.next.to_string());
        let delivery_count = range.delivery_count.to_string();
        let message = match range.cause {
            DeadLetterCause::Rejected => "a consumer rejected the record",
            DeadLetterCause::DeliveryLimit => "the record reached the delivery count limit",
        };
        let headers = [
            ("__dlq.errors.topic", topic),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", &key.group),
            ("__dlq.errors.delivery.count", &delivery_count),
            ("__dlq.errors.message", message),
        ];
        let headers = headers.map(|(name, value)| RecordHeader {
            key: name.as_bytes(),
            value: Some(value.as_bytes()),
        });
        let bare = NewRecord { timestamp, key: None, value: None, headers: &headers };
        let original = self.originals.current().filter(|_| target.copies_records);
        let copy = original
            .map(|it| NewRecord { key: it.key.as_deref(), value: it.value.as_deref(), ..bare })
            .filter(|it| HEADER_BYTES + self.builder.record_bytes(it) <= target.batch_bytes_max);
        let record = copy.unwrap_or(bare);
        let bytes = self.builder.record_bytes(&record);
        let limit = target.batch_bytes_max.min(BATCH_BYTES_MAX);
        if self.record_count > 0 && self.builder.plain_bytes() + bytes > limit {
            return None;
        }
        self.builder.append(&record);
        self.record_count += 1;
        Some(bytes)
    }
}

fn empty_batch() -> BatchBuilder {
    BatchBuilder::new(Offset(0), Compression::None)
}
