//! The encoding that blocks, pages and saved recordings share. `docs/contributing/data_format.md`
//! specifies it. The order of the fields in this file is that format.
#![deny(clippy::indexing_slicing)]

use std::sync::Arc;

use base::Map;
use base::varint::{read_varlong, write_varlong};

use crate::model::{
    BusyClient, Client, DiskOperation, Entry, Event, Load, Missing, Partition, Recording,
    Recordings, Request, Stages, StallKind,
};

/// An [`Event::TopicChange`] is stored as an ISR change of this broker. With a code of its own,
/// release 0.5.0 would reject the whole block, both as a reader and after a rollback.
const ALL_REPLICAS: i32 = -1;
const RECORDINGS_MAGIC: &[u8] = b"corelane recordings 1\n";

impl Recordings {
    /// The contents of a file.
    pub fn encode(&self) -> Vec<u8> {
        [RECORDINGS_MAGIC, &encode(self)].concat()
    }

    /// None unless it is a complete result of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes.strip_prefix(RECORDINGS_MAGIC)?)
    }
}

pub(crate) fn encode(value: &impl Field) -> Vec<u8> {
    let mut out = Encoder::default();
    value.write(&mut out);
    out.bytes
}

pub(crate) fn decode<T: Field>(bytes: &[u8]) -> Option<T> {
    let mut input = Decoder { bytes, texts: Vec::new(), start_ms: 0 };
    T::read(&mut input).filter(|_| input.bytes.is_empty())
}

#[derive(Default)]
pub(crate) struct Encoder {
    bytes: Vec<u8>,
    texts: Map<Arc<str>, usize>,
    /// Of the previous entry.
    start_ms: i64,
}

pub(crate) struct Decoder<'a> {
    bytes: &'a [u8],
    texts: Vec<Arc<str>>,
    start_ms: i64,
}

impl Encoder {
    fn slice(&mut self, bytes: &[u8]) {
        bytes.len().write(self);
        self.bytes.extend_from_slice(bytes);
    }
}

impl<'a> Decoder<'a> {
    fn slice(&mut self) -> Option<&'a [u8]> {
        let length = usize::read(self)?;
        self.bytes.split_off(..length)
    }
}

pub(crate) trait Field: Sized {
    fn write(&self, out: &mut Encoder);

    fn read(input: &mut Decoder<'_>) -> Option<Self>;
}

impl Field for i64 {
    fn write(&self, out: &mut Encoder) {
        write_varlong(*self, &mut out.bytes);
    }

    fn read(input: &mut Decoder<'_>) -> Option<Self> {
        let (value, length) = read_varlong(input.bytes).ok()?;
        input.bytes.split_off(..length).map(|_| value)
    }
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Field for $type {
            fn write(&self, out: &mut Encoder) {
                (*self as i64).write(out);
            }

            fn read(input: &mut Decoder<'_>) -> Option<Self> {
                i64::read(input)?.try_into().ok()
            }
        }
    )*};
}
integers!(u8, u16, u32, usize, i16, i32);

impl Field for bool {
    fn write(&self, out: &mut Encoder) {
        u8::from(*self).write(out);
    }

    fn read(input: &mut Decoder<'_>) -> Option<Self> {
        Some(u8::read(input)? != 0)
    }
}

impl Field for Arc<[u8]> {
    fn write(&self, out: &mut Encoder) {
        out.slice(self);
    }

    fn read(input: &mut Decoder<'_>) -> Option<Self> {
        input.slice().map(Arc::from)
    }
}

impl Field for String {
    fn write(&self, out: &mut Encoder) {
        out.slice(self.as_bytes());
    }

    fn read(input: &mut Decoder<'_>) -> Option<Self> {
        Some(str::from_utf8(input.slice()?).ok()?.to_owned())
    }
}

/// Texts are numbered, and each is spelled out only after the first use of its number.
impl Field for Arc<str> {
    fn write(&self, out: &mut Encoder) {
        let next = out.texts.len();
        let number = out.texts.get(self).copied().unwrap_or(next);
        number.write(out);
        if number == next {
            out.texts.insert(Arc::clone(self), next);
            out.slice(self.as_bytes());
        }
    }

    fn read(input: &mut Decoder<'_>) -> Option<Self> {
        let number = usize::read(input)?;
        if number == input.texts.len() {
            let text = str::from_utf8(input.slice()?).ok()?;
            input.texts.push(text.into());
        }
        input.texts.get(number).cloned()
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, out: &mut Encoder) {
        self.is_some().write(out);
        self.iter().for_each(|it| it.write(out));
    }

    fn read(input: &mut Decoder<'_>) -> Option<Self> {
        if bool::read(input)? { T::read(input).map(Some) } else { Some(None) }
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, out: &mut Encoder) {
        self.len().write(out);
        self.iter().for_each(|it| it.write(out));
    }

    /// The claimed length reserves no memory.
    fn read(input: &mut Decoder<'_>) -> Option<Self> {
        (0..usize::read(input)?).map(|_| T::read(input)).collect()
    }
}

impl<T: Field> Field for Box<T> {
    fn write(&self, out: &mut Encoder) {
        T::write(self, out);
    }

    fn read(input: &mut Decoder<'_>) -> Option<Self> {
        T::read(input).map(Box::new)
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn write(&self, out: &mut Encoder) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(input: &mut Decoder<'_>) -> Option<Self> {
        Some((A::read(input)?, B::read(input)?))
    }
}

impl Field for Entry {
    fn write(&self, out: &mut Encoder) {
        self.start_ms.wrapping_sub(std::mem::replace(&mut out.start_ms, self.start_ms)).write(out);
        (self.duration_ms, self.count).write(out);
        self.event.write(out);
    }

    fn read(input: &mut Decoder<'_>) -> Option<Self> {
        input.start_ms = i64::read(input)?.wrapping_add(input.start_ms);
        let (duration_ms, count) = Field::read(input)?;
        let event = match Field::read(input)? {
            Event::IsrChange { partition, broker: ALL_REPLICAS, has_joined } => {
                Event::TopicChange { partition, is_created: has_joined }
            }
            event => event,
        };
        Some(Self { start_ms: input.start_ms, duration_ms, count, event })
    }
}

macro_rules! fields {
    ($type:ty: $($field:ident),*) => {
        impl $crate::codec::Field for $type {
            fn write(&self, out: &mut $crate::codec::Encoder) {
                $($crate::codec::Field::write(&self.$field, out);)*
            }

            fn read(input: &mut $crate::codec::Decoder<'_>) -> Option<Self> {
                Some(Self { $($field: $crate::codec::Field::read(input)?),* })
            }
        }
    };
}
pub(crate) use fields;

fields!(Client: id, principal, host);
fields!(Partition: topic, index);
fields!(Stages: queue, cross_shard, append, sync, replication, process, send);
fields!(Request: api, client, is_from_node, shard, stages, error, partition, owner_shard, follower);
fields!(BusyClient: client, api, requests_per_second);
fields!(Load: shard, busy_percent, others_busy_percent, hottest, requests_per_second,
    connections_per_second, clients);
fields!(Recording: node, data_shards, clock_ahead_ms, complete_since_ms, read_ms, entries);
fields!(Recordings: nodes, missing);

macro_rules! variants {
    ($type:ty: $($code:literal $name:ident $(($inner:ident))? $({$($field:ident),*})?),*
     $(; $alias:pat => $stored:expr)?) => {
        impl Field for $type {
            fn write(&self, out: &mut Encoder) {
                match self {$(
                    Self::$name $(($inner))? $({$($field),*})? => {
                        u8::write(&$code, out);
                        $($inner.write(out);)?
                        $($($field.write(out);)*)?
                    }
                )* $($alias => $stored.write(out),)?}
            }

            fn read(input: &mut Decoder<'_>) -> Option<Self> {
                match u8::read(input)? {
                    $($code => {
                        $(let $inner = Field::read(input)?;)?
                        Some(Self::$name $(($inner))? $({$($field: Field::read(input)?),*})?)
                    })*
                    _ => None,
                }
            }
        }
    };
}

variants!(StallKind: 0 Paused, 1 Blocked, 2 Busy);
variants!(DiskOperation: 0 Sync, 1 Write, 2 Read, 3 Other);
variants!(Missing: 0 Unsupported, 1 Denied, 2 Unreachable(error));
variants!(Event:
    0 Request(request),
    1 Stall { shard, kind },
    2 DiskWait { directory, operation },
    3 Throttle { client, quota },
    4 Load(load),
    5 LeaderChange { partition, from, to },
    6 IsrChange { partition, broker, has_joined },
    7 ControllerChange { leader },
    8 Fencing { broker, is_fenced },
    9 Demotion { broker, reason },
    10 ShardMove { partition, from, to },
    11 Started,
    12 Stopping;
    Self::TopicChange { partition, is_created } => Self::IsrChange {
        partition: partition.clone(),
        broker: ALL_REPLICAS,
        has_joined: *is_created,
    }
);
