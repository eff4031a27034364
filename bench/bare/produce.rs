//! The minimal produce path. A turn receives from every ready connection into one buffer, checks
//! the CRCs, decompresses what is compressed, writes each partition's batches with one call, and
//! then responds. With followers, a response also waits until each has checked the CRCs and written
//! the batches.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice, Read};
use std::net::TcpListener;
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use protocol::ApiKey;
use records::{BatchError, IdleCodecs, ProduceRules, TimestampType, offsets};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::retry_on_intr;

use super::cursor::{self, Cursor, ProduceView};
use super::followers::{Follower, LEADER_API_KEY};
use super::logs::{Append, Logs};
use super::{REQUEST_BYTES_MAX, Session, Shared, invalid, request_length};

/// The most that one receive takes. A turn writes early at this size, while it is still cached.
const RECEIVE_BYTES: usize = 256 << 10;
const EVENTS_MAX: usize = 512;
/// Sends block, so a client that does not read is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
const LISTENER: u64 = 0;
/// The bits of the codec in the second byte of a batch's attributes.
const CODEC_BITS: u8 = 0x07;
const ANY_RECORDS: ProduceRules = ProduceRules {
    batch_bytes_max: REQUEST_BYTES_MAX,
    decompressed_record_bytes_max: REQUEST_BYTES_MAX,
    key_required: false,
    timestamp_type: TimestampType::CreateTime,
    timestamp_before_max_ms: i64::MAX,
    timestamp_after_max_ms: i64::MAX,
    now_ms: 0,
};

/// A session and the start of its next frame.
type Connections = BTreeMap<u64, (Session, Vec<u8>)>;

pub(super) fn serve(listener: &TcpListener, shared: &Arc<Shared>, peers: &[u16]) -> io::Result<()> {
    let poller = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    epoll::add(&poller, listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
    rustix::net::listen(listener, 4_096)?;
    let followers = (1..).zip(peers).map(|(id, port)| Follower::connect(*port, poller.as_fd(), id));
    let mut node = Node {
        turn: Turn::new(Logs::new(shared.directory.clone())?),
        followers: followers.collect::<io::Result<_>>()?,
        connections: Connections::new(),
        led: Vec::new(),
        led_frames: 0,
        leaders: Vec::new(),
        waiting: VecDeque::new(),
    };
    let (mut events, mut last_id) = (Vec::with_capacity(EVENTS_MAX), peers.len() as u64);
    loop {
        retry_on_intr(|| epoll::wait(&poller, spare_capacity(&mut events), None))?;
        for id in events.drain(..).map(|event| event.data.u64()) {
            if id == LISTENER {
                let (stream, _) = listener.accept()?;
                last_id += 1;
                stream.set_write_timeout(Some(SEND_TIMEOUT))?;
                epoll::add(&poller, &stream, EventData::new_u64(last_id), EventFlags::IN)?;
                let session = Session::new(stream, Arc::clone(shared));
                node.connections.extend(session.map(|session| (last_id, (session, Vec::new()))));
            } else if let Some(follower) = node.followers.get_mut(id as usize - 1) {
                follower.on_ready()?;
            } else if let Some((consumer, rest)) = node.receive(id) {
                epoll::delete(&poller, &consumer.stream)?;
                thread::Builder::new().spawn(move || consumer.serve_fetches(&rest))?;
            }
            if node.turn.buffered >= RECEIVE_BYTES {
                node.commit()?;
            }
        }
        node.commit()?;
    }
}

struct Node<'a> {
    turn: Turn,
    /// Their poller ids count from 1. Those of the connections follow.
    followers: Vec<Follower<'a>>,
    connections: Connections,
    /// The parts of the turn's buffer that came from clients.
    led: Vec<Range<usize>>,
    /// All frames from clients so far.
    led_frames: u64,
    /// Connections of leaders whose frames are in the turn's buffer.
    leaders: Vec<u64>,
    waiting: VecDeque<Responses>,
}

/// The next part of a connection's output.
struct Responses {
    connection: u64,
    bytes: usize,
    /// How many frames every follower must have acknowledged first.
    after_frames: u64,
}

impl Node<'_> {
    /// Removes and returns the connection if it sends a Fetch.
    fn receive(&mut self, id: u64) -> Option<(Session, Vec<u8>)> {
        let (session, rest) = self.connections.get_mut(&id)?;
        let (buffered, prepared) = (self.turn.buffered, session.output.len());
        match self.turn.receive(session, rest) {
            Ok(Role::Producer { frames: 0 }) => {}
            Ok(Role::Producer { frames }) if session.is_from_leader => {
                session.output.truncate(prepared);
                session.output.resize(prepared + frames, 0);
                self.leaders.push(id);
            }
            Ok(Role::Producer { frames }) => {
                self.led.push(buffered..self.turn.buffered);
                self.led_frames += frames as u64;
                let (bytes, after_frames) = (session.output.len() - prepared, self.led_frames);
                self.waiting.push_back(Responses { connection: id, bytes, after_frames });
            }
            Ok(Role::Consumer) => return self.connections.remove(&id),
            Err(_) => drop(self.connections.remove(&id)),
        }
        None
    }

    fn commit(&mut self) -> io::Result<()> {
        let led = Vec::from_iter(self.led.drain(..).map(|it| IoSlice::new(&self.turn.buffer[it])));
        self.followers.iter_mut().try_for_each(|follower| follower.push(&led))?;
        self.turn.write()?;
        while let Some(id) = self.leaders.pop() {
            self.send(id, Session::flush);
        }
        let frames = self.followers.iter().map(|it| it.acknowledged).min().unwrap_or(u64::MAX);
        let is_due = |it: &Responses| it.after_frames <= frames;
        while let Some(first) = self.waiting.pop_front_if(|it| is_due(it)) {
            let (id, mut bytes) = (first.connection, first.bytes);
            while let Some(next) = self.waiting.pop_front_if(|it| is_due(it) && it.connection == id)
            {
                bytes += next.bytes;
            }
            self.send(id, |session| session.send_first(bytes));
        }
        Ok(())
    }

    fn send(&mut self, id: u64, send: impl FnOnce(&mut Session) -> io::Result<()>) {
        if self.connections.get_mut(&id).is_some_and(|(session, _)| send(session).is_err()) {
            self.connections.remove(&id);
        }
    }
}

enum Role {
    Producer { frames: usize },
    Consumer,
}

/// The frames that all connections have sent since the last write.
struct Turn {
    buffer: Vec<u8>,
    buffered: usize,
    logs: Logs,
    decoders: IdleCodecs,
}

impl Turn {
    fn new(logs: Logs) -> Self {
        let buffer = vec![0; 4 + REQUEST_BYTES_MAX + 2 * RECEIVE_BYTES];
        Self { buffer, buffered: 0, logs, decoders: IdleCodecs::default() }
    }

    /// Receives once, buffers the complete frames and prepares their responses.
    fn receive(&mut self, session: &mut Session, rest: &mut Vec<u8>) -> io::Result<Role> {
        let buffer_address = self.buffer.as_ptr().addr();
        let room = &mut self.buffer[self.buffered..];
        room[..rest.len()].copy_from_slice(rest);
        let mut input = match session.stream.read(&mut room[rest.len()..][..RECEIVE_BYTES])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            received => &room[..rest.len() + received],
        };
        let mut frames = 0;
        while let Some((prefix, tail)) = input.split_first_chunk()
            && let Some((frame, tail)) = tail.split_at_checked(request_length(*prefix)?)
        {
            let mut cursor = Cursor::new(frame);
            let api = cursor.i16()?;
            if api == ApiKey::Produce.code() {
                let (request, is_follower) =
                    (cursor::read_produce(cursor)?, session.is_from_leader);
                for (partition, batch) in &request.batches {
                    check_crc(batch)?;
                    if !is_follower && batch[offsets::ATTRIBUTES + 1] & CODEC_BITS != 0 {
                        decompress(batch, &mut self.decoders).map_err(invalid)?;
                    }
                    let start = batch.as_ptr().addr() - buffer_address;
                    let (partition, bytes) = (*partition as usize, start..start + batch.len());
                    self.logs.append(Append { partition, bytes, is_follower })?;
                }
                if !is_follower && request.acks != 0 {
                    respond(&request, &mut session.output);
                }
            } else if api == ApiKey::Fetch.code() {
                input.clone_into(rest);
                return Ok(Role::Consumer);
            } else if api == LEADER_API_KEY {
                session.is_from_leader = true;
            } else {
                if api == ApiKey::DeleteTopics.code() {
                    self.logs.clear()?;
                }
                session.handle_non_produce(frame)?;
                self.logs.create(session.shared.partitions.load(Ordering::Relaxed))?;
            }
            self.buffered += 4 + frame.len();
            frames += usize::from(api != LEADER_API_KEY);
            input = tail;
        }
        input.clone_into(rest);
        Ok(Role::Producer { frames })
    }

    fn write(&mut self) -> io::Result<()> {
        self.buffered = 0;
        self.logs.write(&self.buffer)
    }
}

fn check_crc(batch: &[u8]) -> io::Result<()> {
    let (header, checked) = batch.split_at(offsets::ATTRIBUTES);
    match header.ends_with(&records::crc_of(checked).to_be_bytes()) {
        true => Ok(()),
        false => Err(invalid("CRC mismatch")),
    }
}

/// Reads the records with a broker's decoders, which need their own copy of the compressed bytes.
fn decompress(batch: &[u8], decoders: &mut IdleCodecs) -> Result<(), BatchError> {
    let batch = records::single_batch(&Bytes::copy_from_slice(batch))?;
    let mut check = batch.check_compressed(&ANY_RECORDS, decoders)?;
    while check.advance(usize::MAX)?.is_none() {}
    check.recycle(decoders);
    Ok(())
}

/// Appends a version 13 response.
fn respond(request: &ProduceView<'_>, output: &mut Vec<u8>) {
    let start = output.len();
    output.extend([0; 4]);
    output.extend(request.correlation_id.to_be_bytes());
    output.extend([0, 2]); // no tags, one topic
    output.extend(request.topic_id);
    let mut count = request.batches.len() + 1;
    while count >= 0x80 {
        output.push(count as u8 | 0x80);
        count >>= 7;
    }
    output.push(count as u8);
    for (partition, _) in &request.batches {
        output.extend(partition.to_be_bytes());
        output.extend([0; 10]); // error code, base offset
        output.extend([0xff; 8]); // no append time
        output.extend([0; 8]); // log start offset
        output.extend([1, 0, 0]); // no record errors, message or tags
    }
    output.extend([0; 6]); // the topic's tags, throttle time, tags
    let length = (output.len() - start - 4) as u32;
    output[start..start + 4].copy_from_slice(&length.to_be_bytes());
}
