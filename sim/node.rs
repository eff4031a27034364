//! The node as it ships: the machines that the server starts, made by the same builder.

use std::path::Path;
use std::sync::Arc;

use base::Random;
use commitlog::MetaProperties;
use config::{BrokerConfig, Pairs};
use fakeworld::{Disk, Seat, World};
use node::format::{Controllers, FormatRequest};
use node::{ListenerSetup, LogDirectorySetup, Message, NodePlan, SecurityProtocol};
use telemetry::REPORT_INTERVAL;

use crate::scenario::Scenario;
use crate::simulation::{CONTROLLER_PORT, Node, PORT};
use crate::terms::{FIRST_DIRECTORY, SECOND_DIRECTORY};

const LOG_DIRECTORIES: [&str; 2] = [FIRST_DIRECTORY, SECOND_DIRECTORY];
const CLUSTER_ID: &str = "c2ltdWxhdGVkLWNsdXN0ZQ";
/// The date of formatting, in milliseconds since 1970, and as `meta.properties` has it.
const FORMATTED_AT_MS: i64 = 1_767_225_600_000;
const FORMATTED_AT: &str = "Thu Jan 01 00:00:00 UTC 2026";

/// A node.
#[derive(Debug)]
pub struct RealNode {
    /// Its place in the world.
    index: usize,
    config: Arc<BrokerConfig>,
    directories: &'static [&'static str],
    data_shards: u16,
    cores: usize,
    limits: NodeLimits,
    /// `--feature` of the format command.
    features: Vec<(String, i16)>,
}

/// The limits that the server derives from its machine rather than from settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeLimits {
    pub(crate) lane_slots: usize,
    pub(crate) memory_bytes: usize,
    pub(crate) dirty_bytes_max: u64,
}

impl Default for NodeLimits {
    fn default() -> Self {
        Self {
            lane_slots: RealNode::LANE_SLOTS,
            memory_bytes: 256 << 20,
            dirty_bytes_max: 256 << 20,
        }
    }
}

impl RealNode {
    /// The combined node of a scenario, which is alone in its world.
    pub fn new(scenario: &Scenario) -> Self {
        let directories = match scenario.has_second_directory {
            true => &LOG_DIRECTORIES[..],
            false => &LOG_DIRECTORIES[..1],
        };
        let ip = World::<Message>::address(0, PORT).ip();
        let settings = [
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", "1".to_owned()),
            ("controller.quorum.voters", format!("1@{ip}:{CONTROLLER_PORT}")),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("listeners", format!("PLAINTEXT://{ip}:{PORT},CONTROLLER://{ip}:{CONTROLLER_PORT}")),
        ];
        let settings = settings.into_iter().chain(scenario.settings.iter().cloned());
        Self::with(0, settings, directories, (scenario.data_shards, scenario.cores))
    }

    /// The node with the number `index` of the world, with so many data shards on so many cores.
    ///
    /// # Panics
    /// If its settings are refused.
    pub fn with(
        index: usize,
        settings: impl Iterator<Item = (&'static str, String)>,
        directories: &'static [&'static str],
        (data_shards, cores): (u16, usize),
    ) -> Self {
        let always = [
            ("log.dirs", directories.join(",")),
            ("auto.create.topics.enable", "false".to_owned()),
        ];
        let settings = always.into_iter().chain(settings);
        let pairs: Pairs = settings.map(|(key, value)| (key.to_owned(), value)).collect();
        let config = BrokerConfig::from_pairs(pairs).expect("these settings are valid");
        let limits = NodeLimits::default();
        Self {
            index,
            config: Arc::new(config),
            directories,
            data_shards,
            cores,
            limits,
            features: Vec::new(),
        }
    }

    pub(crate) fn with_features(self, features: Vec<(String, i16)>) -> Self {
        Self { features, ..self }
    }

    pub(crate) fn with_limits(self, limits: NodeLimits) -> Self {
        Self { limits, ..self }
    }
}

impl Node for RealNode {
    type Message = Message;
    const LANE_SLOTS: usize = 1_024;

    fn format(&mut self, disk: &mut Disk, random: &mut Random) {
        let request = FormatRequest {
            config: &self.config,
            cluster_id: CLUSTER_ID,
            controllers: Controllers::Configured,
            release_version: None,
            features: &self.features,
            credentials: &[],
            ignore_formatted: false,
            formatted: &[],
            now_ms: FORMATTED_AT_MS,
            date: FORMATTED_AT,
        };
        let plan = node::format::plan(&request, random).expect("a new disk can be formatted");
        for file in plan.files {
            disk.install(&file.path, &file.contents);
        }
    }

    fn seats(
        &mut self,
        disk: &mut Disk,
        random: &mut Random,
    ) -> Result<Vec<Seat<Message>>, String> {
        let directories = self.directories.iter().map(|path| log_directory(disk, path));
        let log_directories = directories.collect::<Result<Arc<[LogDirectorySetup]>, String>>()?;
        let setup = |port| {
            let address = World::<Message>::address(self.index, port);
            let listeners = self.config.listeners.iter().filter(move |it| it.port == port);
            let listeners = listeners.map(move |listener| ListenerSetup {
                name: listener.name.as_str().into(),
                address,
                advertised_host: address.ip().to_string().into(),
                advertised_port: None,
                security_protocol: SecurityProtocol::PLAINTEXT,
            });
            listeners.collect::<Arc<[ListenerSetup]>>()
        };
        let plan = NodePlan {
            // An admin listener makes the shards send further messages.
            report_interval: (self.index % 2 == 1).then_some(REPORT_INTERVAL),
            sasl: Default::default(),
            config: Arc::clone(&self.config),
            cluster_id: CLUSTER_ID.into(),
            dirty_bytes_max: self.limits.dirty_bytes_max,
            metadata_directory: log_directories[0].path.clone(),
            metadata_directory_id: log_directories[0].id,
            log_directories,
            listeners: setup(PORT),
            controller_listeners: setup(CONTROLLER_PORT),
            data_shards: self.data_shards,
            memory_bytes: self.limits.memory_bytes,
            log_levels: Arc::default(),
            seed: random.next_u64(),
        };
        let machines = node::machines(&plan)?;
        let seat = |(index, machine): (usize, node::NodeMachine)| Seat {
            core: index % self.cores,
            machine: (machine.build)(),
        };
        Ok(machines.into_iter().enumerate().map(seat).collect())
    }
}

fn log_directory(disk: &Disk, path: &str) -> Result<LogDirectorySetup, String> {
    let path = Path::new(path);
    let text = disk.peek(&path.join("meta.properties")).ok_or("meta.properties is gone")?;
    let properties = MetaProperties::parse(&String::from_utf8_lossy(text))
        .map_err(|error| format!("meta.properties: {error}"))?;
    let id = properties.directory_id.ok_or("meta.properties has no directory id")?;
    Ok(LogDirectorySetup { path: path.to_owned(), id, offline: None })
}
