//! A minimal server: the lower bound on a broker's cost for the same requests and connections.
//!
//! One thread serves all producers (`produce`), and appends to one file per partition (`logs`). A
//! connection that fetches moves to its own thread and gets `sendfile` of a prepared file. There
//! are no offsets, indexes, producer states, rolls or syncs. In a cluster, each node leads an equal
//! share of the partitions and follows the rest.

mod cursor;
mod followers;
mod logs;
mod produce;

use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::Uuid;
use bytes::Bytes;
use protocol::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, ErrorCode, FetchRequest, FetchResponse,
    InitProducerIdRequest, InitProducerIdResponse, ListOffsetsRequest, ListOffsetsResponse,
    MetadataRequest, MetadataResponse, Part, Records, Request, RequestFrame, Str, encode_response,
    static_str,
};
use protocol::{
    api_versions_response, create_topics_response, delete_topics_response, fetch_response,
    list_offsets_response, metadata_response,
};
use uring::{OpenCount, OpenFile, Socket};

const REQUEST_BYTES_MAX: usize = 16 << 20;
/// Like a broker, the server limits each `sendfile` for fairness between connections.
const SEND_FILE_BYTES: usize = 256 << 10;
/// The only supported Produce version, which Kafka's Java client sends.
const PRODUCE_VERSION: i16 = 13;
/// The id of every topic.
const TOPIC_ID: Uuid = Uuid([7; 16]);
/// The file that serves fetches. It is created on first use.
const FETCHED_FILE: &str = "fetch.log";
const FETCHED_BYTES: u64 = 256 << 20;
const CONTROLLER_ID: i32 = 1;

#[derive(Debug)]
struct Shared {
    directory: PathBuf,
    /// The ports of all nodes, whose ids count from 1.
    ports: Vec<u16>,
    /// The partition count of the last topic created.
    partitions: AtomicU64,
}

/// Listens on 127.0.0.1 until the process ends. `peers` are the ports of the other nodes.
pub fn serve(directory: &Path, port: u16, peers: &[u16]) -> Result<(), String> {
    fs::create_dir_all(directory)
        .map_err(|error| format!("making {}: {error}", directory.display()))?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let listener = TcpListener::bind(address).map_err(|error| format!("{address}: {error}"))?;
    serve_on(&listener, directory, peers)
}

/// Like [`serve`], on a bound listener.
pub fn serve_on(listener: &TcpListener, directory: &Path, peers: &[u16]) -> Result<(), String> {
    let address = listener.local_addr().map_err(|error| format!("the listener: {error}"))?;
    let mut ports = [peers, &[address.port()]].concat();
    ports.sort_unstable();
    let shared = Arc::new(Shared {
        directory: directory.to_path_buf(),
        ports,
        partitions: AtomicU64::new(1),
    });
    produce::serve(listener, &shared, peers).map_err(|error| format!("serving: {error}"))
}

/// One connection.
#[derive(Debug)]
struct Session {
    stream: TcpStream,
    /// The connection of `stream`, for `sendfile`.
    socket: Socket,
    shared: Arc<Shared>,
    fetched: Option<OpenFile>,
    output: Vec<u8>,
    /// The other end is a node that replicates to this one.
    is_from_leader: bool,
}

impl Session {
    fn new(stream: TcpStream, shared: Arc<Shared>) -> io::Result<Self> {
        let socket = Socket::accepted(OwnedFd::from(stream.try_clone()?))?;
        Ok(Self {
            stream,
            socket,
            shared,
            fetched: None,
            output: Vec::new(),
            is_from_leader: false,
        })
    }

    /// Serves a consumer until it disconnects, starting with the bytes already `received`.
    fn serve_fetches(mut self, received: &[u8]) -> io::Result<()> {
        let mut input = io::BufReader::new(received.chain(self.stream.try_clone()?));
        loop {
            let mut prefix = [0; 4];
            input.read_exact(&mut prefix)?;
            let mut frame = vec![0; request_length(prefix)?];
            input.read_exact(&mut frame)?;
            self.handle_non_produce(&frame)?;
            self.flush()?;
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.send_first(self.output.len())
    }

    fn send_first(&mut self, bytes: usize) -> io::Result<()> {
        self.stream.write_all(&self.output[..bytes])?;
        self.output.drain(..bytes);
        Ok(())
    }

    fn handle_non_produce(&mut self, frame: &[u8]) -> io::Result<()> {
        let frame = RequestFrame::decode(Bytes::copy_from_slice(frame)).map_err(invalid)?;
        let shared = &self.shared;
        match frame.api_key {
            Some(ApiKey::ApiVersions) => {
                self.respond::<ApiVersionsRequest>(&frame, &api_versions(), |_| Ok(()))
            }
            Some(ApiKey::InitProducerId) => {
                let response = InitProducerIdResponse { producer_id: 1, ..Default::default() };
                self.respond::<InitProducerIdRequest>(&frame, &response, |_| Ok(()))
            }
            Some(ApiKey::Metadata) => {
                let response = metadata(shared, &frame.body().map_err(invalid)?);
                self.respond::<MetadataRequest>(&frame, &response, |_| Ok(()))
            }
            Some(ApiKey::CreateTopics) => {
                let response = create_topics(shared, &frame.body().map_err(invalid)?);
                self.respond::<CreateTopicsRequest>(&frame, &response, |_| Ok(()))
            }
            Some(ApiKey::DeleteTopics) => {
                let response = delete_topics(&frame.body().map_err(invalid)?);
                self.respond::<DeleteTopicsRequest>(&frame, &response, |_| Ok(()))
            }
            Some(ApiKey::ListOffsets) => {
                let response = list_offsets(&frame.body().map_err(invalid)?);
                self.respond::<ListOffsetsRequest>(&frame, &response, |_| Ok(()))
            }
            Some(ApiKey::Fetch) => {
                let request = frame.body().map_err(invalid)?;
                let (position, length, response) = fetch(&request);
                if self.fetched.is_none() {
                    self.fetched = Some(open_fetched_file(&self.shared.directory)?);
                }
                self.respond::<FetchRequest>(&frame, &response, |session| {
                    session.send_file(position, length)
                })
            }
            _ => Err(invalid("unsupported API")),
        }
    }

    fn respond<R: Request>(
        &mut self,
        frame: &RequestFrame,
        response: &R::Response,
        send_gap: impl Fn(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        let encoded = encode_response::<R>(frame.correlation_id, frame.version, response);
        for part in encoded.map_err(invalid)?.parts {
            match part {
                Part::Bytes(bytes) => self.output.extend_from_slice(&bytes),
                Part::Gap { .. } => {
                    self.flush()?;
                    send_gap(self)?;
                }
            }
        }
        Ok(())
    }

    fn send_file(&mut self, position: u64, length: usize) -> io::Result<()> {
        let file = self.fetched.as_ref().expect("the Fetch handler opened the file");
        let mut sent = 0;
        while sent < length {
            let turn = SEND_FILE_BYTES.min(length - sent);
            match self.socket.send_file(file, position + sent as u64, turn)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                some => sent += some,
            }
        }
        Ok(())
    }
}

fn request_length(prefix: [u8; 4]) -> io::Result<usize> {
    let length = Some(u32::from_be_bytes(prefix) as usize);
    length.filter(|length| *length <= REQUEST_BYTES_MAX).ok_or_else(|| invalid("request too large"))
}

fn api_versions() -> ApiVersionsResponse {
    let api = |api: ApiKey, min_version, max_version| api_versions_response::ApiVersion {
        api_key: api.code(),
        min_version,
        max_version,
        ..Default::default()
    };
    let api_keys = vec![
        api(ApiKey::Produce, PRODUCE_VERSION, PRODUCE_VERSION),
        api(ApiKey::Fetch, 13, 17),
        api(ApiKey::ListOffsets, 1, 9),
        api(ApiKey::Metadata, 12, 12),
        api(ApiKey::ApiVersions, 0, 4),
        api(ApiKey::InitProducerId, 0, 5),
        api(ApiKey::CreateTopics, 5, 7),
        api(ApiKey::DeleteTopics, 5, 5),
    ];
    ApiVersionsResponse { api_keys, ..Default::default() }
}

fn metadata(shared: &Shared, request: &MetadataRequest) -> MetadataResponse {
    let nodes = Vec::from_iter(1..=shared.ports.len() as i32);
    let partition = |partition_index| metadata_response::MetadataResponsePartition {
        partition_index,
        leader_id: nodes[partition_index as usize % nodes.len()],
        leader_epoch: 0,
        replica_nodes: nodes.clone(),
        isr_nodes: nodes.clone(),
        ..Default::default()
    };
    let partitions = 0..shared.partitions.load(Ordering::Relaxed) as i32;
    let topic = |name: Option<Str>| metadata_response::MetadataResponseTopic {
        topic_id: TOPIC_ID,
        name,
        partitions: partitions.clone().map(partition).collect(),
        ..Default::default()
    };
    let broker = |(node_id, port): (i32, &u16)| metadata_response::MetadataResponseBroker {
        node_id,
        host: static_str("127.0.0.1"),
        port: i32::from(*port),
        ..Default::default()
    };
    let topics = request.topics.iter().flatten().map(|requested| topic(requested.name.clone()));
    MetadataResponse {
        brokers: (1..).zip(&shared.ports).map(broker).collect(),
        controller_id: CONTROLLER_ID,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn create_topics(shared: &Shared, request: &CreateTopicsRequest) -> CreateTopicsResponse {
    let create = |topic: &protocol::create_topics_request::CreatableTopic| {
        let partitions = u64::try_from(topic.num_partitions).unwrap_or(1);
        shared.partitions.store(partitions, Ordering::Relaxed);
        create_topics_response::CreatableTopicResult {
            name: topic.name.clone(),
            topic_id: TOPIC_ID,
            ..Default::default()
        }
    };
    let topics = request.topics.iter().map(create).collect();
    CreateTopicsResponse { topics, ..Default::default() }
}

fn delete_topics(request: &DeleteTopicsRequest) -> DeleteTopicsResponse {
    let delete = |name: &Str| delete_topics_response::DeletableTopicResult {
        name: Some(name.clone()),
        error_code: ErrorCode::NONE,
        ..Default::default()
    };
    let responses = request.topic_names.iter().map(delete).collect();
    DeleteTopicsResponse { responses, ..Default::default() }
}

fn list_offsets(request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let topic = |requested: &protocol::list_offsets_request::ListOffsetsTopic| {
        let offset = FETCHED_BYTES as i64;
        let partition = |requested: &protocol::list_offsets_request::ListOffsetsPartition| {
            list_offsets_response::ListOffsetsPartitionResponse {
                partition_index: requested.partition_index,
                offset,
                ..Default::default()
            }
        };
        list_offsets_response::ListOffsetsTopicResponse {
            name: requested.name.clone(),
            partitions: requested.partitions.iter().map(partition).collect(),
            ..Default::default()
        }
    };
    let topics = request.topics.iter().map(topic).collect();
    ListOffsetsResponse { topics, ..Default::default() }
}

/// The file position and length of the records, and the response that encloses them.
fn fetch(request: &FetchRequest) -> (u64, usize, FetchResponse) {
    let requested = request.topics.first().and_then(|topic| topic.partitions.first());
    let (index, offset, bytes_max) = requested.map_or((0, 0, 0), |partition| {
        (partition.partition, partition.fetch_offset, partition.partition_max_bytes)
    });
    let position = u64::try_from(offset).unwrap_or(0).min(FETCHED_BYTES);
    let bytes_max = u64::try_from(bytes_max.min(request.max_bytes)).unwrap_or(0);
    let length = bytes_max.min(FETCHED_BYTES - position) as u32;
    let partition = fetch_response::PartitionData {
        partition_index: index,
        high_watermark: FETCHED_BYTES as i64,
        last_stable_offset: FETCHED_BYTES as i64,
        log_start_offset: 0,
        records: Some(Records::External { length, slot: 0 }),
        ..Default::default()
    };
    let topic = fetch_response::FetchableTopicResponse {
        topic_id: TOPIC_ID,
        partitions: vec![partition],
        ..Default::default()
    };
    let response = FetchResponse { responses: vec![topic], ..Default::default() };
    (position, length as usize, response)
}

/// Opens the file, written once so that the page cache has it.
fn open_fetched_file(directory: &Path) -> io::Result<OpenFile> {
    let path = directory.join(FETCHED_FILE);
    fs::create_dir_all(directory)?;
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path)?;
    // The first connection to get the lock writes the file.
    file.lock()?;
    let piece = vec![1; 1 << 20];
    let mut position = file.metadata()?.len();
    while position < FETCHED_BYTES {
        file.write_all_at(&piece, position)?;
        position += piece.len() as u64;
    }
    OpenFile::open(&path, false, &OpenCount::default())
}

fn invalid(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}
