//! Fixtures for the components' tests.

use std::sync::Arc;

use base::{Duration, Instant, Now, Random, ShardId, Token, Uuid};
use config::{BrokerConfig, Pairs};
use metadata::{Image, METADATA_VERSION, MetadataVersion, Record};
use network::{PeerError, PeerResponse, PeerVersions};
use protocol::api_versions_response::ApiVersion;
use protocol::{ApiKey, FeatureLevelRecord, Request, RequestFrame, encode_response};
use shard_messages::QuorumRequest;

use crate::QuorumParams;
use crate::format::{Controllers, FormatRequest};
use crate::request::{PendingRequest, Requester, ResponseFrame};

pub(crate) const CLUSTER: &str = "4L6g3nShT-eMCtK--X86sw";
pub(crate) const NOW: Now = Now { mono: Instant::ZERO, wall_ms: 0 };
pub(crate) const SHARD: Requester = Requester::Shard { shard: ShardId(0), id: Token::NONE };

pub(crate) fn at_ms(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

pub(crate) fn node_config(extra: &[(&str, &str)]) -> BrokerConfig {
    let settings = [
        ("process.roles", "broker,controller"),
        ("node.id", "1"),
        ("controller.listener.names", "CONTROLLER"),
        ("listeners", "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093"),
        ("log.dirs", "/data"),
    ];
    let all = settings.iter().chain(extra);
    let pairs: Pairs = all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    BrokerConfig::from_pairs(pairs).expect("the settings are valid")
}

pub(crate) fn dynamic_config() -> BrokerConfig {
    node_config(&[("controller.quorum.bootstrap.servers", "127.0.0.1:9093")])
}

pub(crate) fn format_request(config: &BrokerConfig, controllers: Controllers) -> FormatRequest<'_> {
    FormatRequest {
        config,
        cluster_id: CLUSTER,
        controllers,
        release_version: None,
        features: &[],
        credentials: &[],
        ignore_formatted: false,
        formatted: &[],
        now_ms: 1_796_082_968_000,
        date: "Mon Nov 30 23:56:08 UTC 2026",
    }
}

/// Node 1 as the only voter of a static quorum.
pub(crate) fn config() -> BrokerConfig {
    config_with(&[])
}

pub(crate) fn config_with(extra: &[(&str, &str)]) -> BrokerConfig {
    node_config(&[&[("controller.quorum.voters", "1@127.0.0.1:9093")], extra].concat())
}

pub(crate) fn params() -> QuorumParams {
    QuorumParams {
        connections_max: None,
        report_interval: None,
        recorder: Default::default(),
        tuning: io_api::Tuning::DEFAULT,
        sasl: Default::default(),
        listeners: Arc::new([]),
        cluster_id: CLUSTER.to_owned(),
        config: Arc::new(config()),
        directory: "/data".into(),
        directory_id: Uuid([7; 16]),
        log_directories: vec![("/data".into(), Uuid([7; 16]))],
        data_shards: 1,
        memory_bytes: 32 << 20,
        log_levels: Arc::default(),
        random: Random::new(1),
    }
}

/// An image at the latest metadata version.
pub(crate) fn image_of(records: impl IntoIterator<Item = Record>) -> Image {
    let version = FeatureLevelRecord {
        name: METADATA_VERSION.into(),
        feature_level: MetadataVersion::LATEST.level(),
        ..Default::default()
    };
    let mut image = Image::default();
    for record in [version.into()].into_iter().chain(records) {
        image.replay(&record).unwrap();
    }
    image
}

/// Encodes in the latest version, as the functions below do.
pub(crate) fn frame<R: Request>(request: &R) -> RequestFrame {
    RequestFrame::of(1, None, *R::VERSIONS.end(), request).unwrap()
}

pub(crate) fn api<R: Request>(request: &R) -> QuorumRequest {
    QuorumRequest::Api(frame(request), acl::Caller::default())
}

pub(crate) fn pending(body: QuorumRequest) -> PendingRequest {
    PendingRequest::internal(NOW.mono, SHARD, Box::new(body))
}

pub(crate) fn peer_response<R: Request>(body: &R::Response) -> Result<PeerResponse, PeerError> {
    let frame = encode_response::<R>(1, *R::VERSIONS.end(), body).unwrap().into_bytes();
    Ok(PeerResponse::of_frame(R::API_KEY, *R::VERSIONS.end(), &frame).unwrap())
}

pub(crate) fn response_body<R: Request>(frame: ResponseFrame) -> R::Response {
    let response = PeerResponse::of_frame(R::API_KEY, *R::VERSIONS.end(), &frame.unwrap());
    response.unwrap().decode::<R>().unwrap()
}

/// Some of the versions that a controller of Kafka 3.9 lists.
pub(crate) fn kafka_3_9_controller() -> PeerVersions {
    let latest = [
        (ApiKey::AddRaftVoter, 0),
        (ApiKey::AlterPartitionReassignments, 0),
        (ApiKey::BeginQuorumEpoch, 1),
        (ApiKey::CreateTopics, 7),
        (ApiKey::EndQuorumEpoch, 1),
        (ApiKey::Fetch, 17),
        (ApiKey::FetchSnapshot, 1),
        (ApiKey::RemoveRaftVoter, 0),
        (ApiKey::UpdateFeatures, 1),
        (ApiKey::UpdateRaftVoter, 0),
        (ApiKey::Vote, 1),
    ];
    PeerVersions::new(&latest.map(|(key, max_version)| ApiVersion {
        api_key: key.code(),
        max_version,
        ..Default::default()
    }))
}
