//! The ceiling's produce path. A turn receives from every ready connection into one buffer, checks
//! the CRCs, writes the buffer with one call into preallocated space, and then responds.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::net::TcpListener;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use protocol::ApiKey;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::retry_on_intr;

use super::cursor::{self, Cursor, Produced};
use super::{REQUEST_BYTES_MAX, Session, Shared, invalid, request_length};

/// The most that one receive takes. A turn writes early at this size, while it is still cached.
const RECEIVE_BYTES: usize = 256 << 10;
const ALLOCATION_BYTES: u64 = 64 << 20;
const EVENTS_MAX: usize = 512;
/// Sends block, so a client that does not read is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
const LISTENER: u64 = 0;

/// A session and the start of its next frame.
type Connections = BTreeMap<u64, (Session, Vec<u8>)>;

pub(super) fn serve(listener: &TcpListener, shared: &Arc<Shared>) -> io::Result<()> {
    let poller = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    epoll::add(&poller, listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
    rustix::net::listen(listener, 4_096)?;
    let mut log = Log::new(shared.folder.join("produced.log"))?;
    let (mut connections, mut last_id) = (Connections::new(), LISTENER);
    let (mut events, mut waiting) = (Vec::with_capacity(EVENTS_MAX), Vec::new());
    loop {
        retry_on_intr(|| epoll::wait(&poller, spare_capacity(&mut events), None))?;
        for id in events.drain(..).map(|event| event.data.u64()) {
            if id == LISTENER {
                let (stream, _) = listener.accept()?;
                last_id += 1;
                stream.set_write_timeout(Some(SEND_TIMEOUT))?;
                epoll::add(&poller, &stream, EventData::new_u64(last_id), EventFlags::IN)?;
                let session = Session::new(stream, Arc::clone(shared));
                connections.extend(session.map(|session| (last_id, (session, Vec::new()))));
            }
            let Some((session, rest)) = connections.get_mut(&id) else { continue };
            match log.receive(session, rest) {
                Ok(Role::Producer) => waiting.push(id),
                Ok(Role::Consumer) => {
                    let (session, rest) = connections.remove(&id).expect("it was found");
                    epoll::delete(&poller, &session.stream)?;
                    thread::Builder::new().spawn(move || session.serve_fetches(&rest))?;
                }
                Err(_) => drop(connections.remove(&id)),
            }
            if log.buffered >= RECEIVE_BYTES {
                commit(&mut log, &mut waiting, &mut connections)?;
            }
        }
        commit(&mut log, &mut waiting, &mut connections)?;
    }
}

fn commit(log: &mut Log, waiting: &mut Vec<u64>, connections: &mut Connections) -> io::Result<()> {
    log.write()?;
    for id in waiting.drain(..) {
        if connections.get_mut(&id).is_some_and(|(session, _)| session.flush().is_err()) {
            connections.remove(&id);
        }
    }
    Ok(())
}

enum Role {
    Producer,
    Consumer,
}

/// One file for the requests of all connections. Deleting any topic empties it.
struct Log {
    path: PathBuf,
    file: File,
    length: u64,
    allocated: u64,
    buffer: Vec<u8>,
    buffered: usize,
}

impl Log {
    fn new(path: PathBuf) -> io::Result<Self> {
        let buffer = vec![0; 4 + REQUEST_BYTES_MAX + 2 * RECEIVE_BYTES];
        Ok(Self { file: File::create(&path)?, path, length: 0, allocated: 0, buffer, buffered: 0 })
    }

    /// Receives once, buffers the complete frames and prepares their responses.
    fn receive(&mut self, session: &mut Session, rest: &mut Vec<u8>) -> io::Result<Role> {
        let room = &mut self.buffer[self.buffered..];
        room[..rest.len()].copy_from_slice(rest);
        let mut input = match session.stream.read(&mut room[rest.len()..][..RECEIVE_BYTES])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            received => &room[..rest.len() + received],
        };
        let mut role = Role::Producer;
        while let Some((prefix, behind)) = input.split_first_chunk()
            && let Some((frame, behind)) = behind.split_at_checked(request_length(*prefix)?)
        {
            let mut cursor = Cursor::new(frame);
            let api = cursor.i16()?;
            if api == ApiKey::Produce.code() {
                respond(&cursor::read_produce(cursor)?, &mut session.output)?;
            } else if api == ApiKey::Fetch.code() {
                role = Role::Consumer;
                break;
            } else {
                if api == ApiKey::DeleteTopics.code() {
                    fs::remove_file(&self.path)?;
                    (self.file, self.length, self.allocated) = (File::create(&self.path)?, 0, 0);
                }
                session.handle_rare(frame)?;
            }
            self.buffered += 4 + frame.len();
            input = behind;
        }
        input.clone_into(rest);
        Ok(role)
    }

    fn write(&mut self) -> io::Result<()> {
        let end = self.length + self.buffered as u64;
        if end > self.allocated {
            // Growing the file here spares each write an update of its size.
            fallocate(&self.file, FallocateFlags::empty(), self.allocated, ALLOCATION_BYTES)?;
            self.allocated += ALLOCATION_BYTES;
        }
        self.file.write_all_at(&self.buffer[..self.buffered], self.length)?;
        (self.length, self.buffered) = (end, 0);
        Ok(())
    }
}

/// Checks the CRCs and appends a version 13 response.
fn respond(request: &Produced<'_>, output: &mut Vec<u8>) -> io::Result<()> {
    for (_, batch) in &request.batches {
        let (header, checked) = batch.split_at(records::offsets::ATTRIBUTES);
        if !header.ends_with(&records::crc_of(checked).to_be_bytes()) {
            return Err(invalid("CRC mismatch"));
        }
    }
    if request.acks == 0 {
        return Ok(());
    }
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
    Ok(())
}
