//! The brokers' latest reports of log sizes and disk space.

use base::{
    Duration, Instant, NodeId, Offset, PartitionIndex, SortedMap, SortedSet, TopicId,
    TopicPartition, Uuid,
};
use metadata::{Broker, Image};
use protocol::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::messages::{DirectoryUsage, Instructions, LOGS_PER_PAGE, LogUsage, Page};

/// A broker that has not reported within this time is named as the obstacle.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// The logs of one report.
const LOGS_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Report {
    round: u64,
    pub(super) directories: Vec<DirectoryUsage>,
    logs: Vec<LogUsage>,
    pub(super) futures: Vec<LogUsage>,
}

impl Report {
    pub(super) fn log(&self, topic: TopicId, partition: PartitionIndex) -> Option<&LogUsage> {
        find(&self.logs, topic, partition)
    }

    pub(super) fn future(&self, topic: TopicId, partition: PartitionIndex) -> Option<&LogUsage> {
        find(&self.futures, topic, partition)
    }

    fn len(&self) -> usize {
        self.logs.len() + self.futures.len()
    }
}

fn find(logs: &[LogUsage], topic: TopicId, partition: PartitionIndex) -> Option<&LogUsage> {
    logs.get(logs.binary_search_by_key(&(topic, partition), |it| (it.topic, it.partition)).ok()?)
}

/// The exchange with one process of a broker.
#[derive(Debug, Default)]
struct Exchange {
    epoch: i64,
    requested_round: u64,
    partial: Option<Report>,
    complete: Option<Report>,
    moves: SortedMap<(TopicId, PartitionIndex), Uuid>,
}

impl Exchange {
    fn on_page(&mut self, page: Page) {
        let Some(report) = &mut self.partial else { return };
        if page.round != report.round || page.start as usize != report.len() {
            return;
        }
        if report.len() + page.logs.len() > LOGS_MAX {
            self.partial = None;
            return;
        }
        for log in page.logs {
            if log.is_future { report.futures.push(log) } else { report.logs.push(log) }
        }
        if page.is_last {
            report.directories = page.directories;
            self.complete = self.partial.take();
        }
    }
}

#[derive(Debug)]
pub(super) struct Usage {
    round: u64,
    round_began: Instant,
    brokers: SortedMap<NodeId, Exchange>,
}

impl Usage {
    /// The rounds of two controllers differ, so that no broker answers with an old measurement.
    pub(super) fn new(activation: Offset) -> Self {
        let round = (activation.0.cast_unsigned() << 24) + 1;
        Self { round, round_began: Instant::ZERO, brokers: SortedMap::new() }
    }

    /// Begins a round unless the last is younger than `age_max`. Returns the current round.
    pub(super) fn refresh(&mut self, now: Instant, age_max: Duration) -> u64 {
        if now.since(self.round_began) >= age_max {
            (self.round, self.round_began) = (self.round + 1, now);
        }
        self.round
    }

    pub(super) fn on_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        response: &mut BrokerHeartbeatResponse,
    ) {
        let exchange = self.brokers.entry(NodeId(request.broker_id)).or_default();
        if exchange.epoch != request.broker_epoch {
            *exchange = Exchange { epoch: request.broker_epoch, ..Exchange::default() };
        }
        match Page::read(&request.unknown_tags) {
            Some(Ok(page)) => exchange.on_page(page),
            Some(Err(_)) => exchange.partial = None,
            None => {}
        }
        if exchange.partial.is_none() && exchange.requested_round != self.round {
            exchange.requested_round = self.round;
            exchange.partial = Some(Report { round: self.round, ..Report::default() });
        }
        let moves = std::mem::take(&mut exchange.moves).into_iter();
        let instructions = Instructions {
            wanted: exchange.partial.as_ref().map(|it| (it.round, it.len() as u32)),
            moves: moves.map(|((topic, partition), to)| (topic, partition, to)).collect(),
        };
        if instructions != Instructions::default() {
            instructions.write(&mut response.unknown_tags);
        }
    }

    /// Goes out with the next heartbeat response. If it is lost, the execution repeats it.
    pub(super) fn request_move(
        &mut self,
        image: &Image,
        name: &TopicPartition,
        broker: NodeId,
        directory: &str,
    ) {
        if let Some(exchange) = self.brokers.get_mut(&broker)
            && let (Some(topic), Ok(directory)) = (image.topic_id(&name.topic), directory.parse())
            && exchange.moves.len() < LOGS_PER_PAGE
        {
            exchange.moves.insert((topic, name.partition), directory);
        }
    }

    pub(super) fn of(&self, broker: NodeId) -> Option<&Report> {
        self.brokers.get(&broker)?.complete.as_ref()
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        self.brokers.iter().filter_map(|(id, it)| Some((*id, it.complete.as_ref()?)))
    }

    /// An unfenced broker without a report of `round` or a later one.
    pub(super) fn missing(&self, image: &Image, round: u64) -> Option<NodeId> {
        let mut brokers = image.alive_brokers().map(|it| it.id);
        brokers.find(|id| self.of(*id).is_none_or(|it| it.round < round))
    }

    /// The directories that are fuller than `percent`.
    pub(super) fn above(&self, percent: u8) -> SortedSet<(NodeId, Uuid)> {
        let of_brokers = self.reports().flat_map(|(broker, report)| {
            let full =
                report.directories.iter().filter(|it| it.usable_bytes < free_at(it, percent));
            full.map(move |it| (broker, it.id))
        });
        of_brokers.collect()
    }

    pub(super) fn retain_active(&mut self, image: &Image) {
        self.brokers.retain(|id, exchange| {
            image.broker(*id).is_some_and(|it| !it.fenced && it.epoch == exchange.epoch)
        });
    }

    pub(super) fn clear(&mut self) {
        self.brokers.clear();
    }
}

/// The free space of a directory that is `percent` full, rounded up.
fn free_at(directory: &DirectoryUsage, percent: u8) -> u64 {
    directory.total_bytes - directory.total_bytes / 100 * u64::from(percent)
}

pub(super) fn is_cordoned(broker: &Broker, directory: Uuid) -> bool {
    broker.cordoned_directories.as_ref().is_some_and(|it| it.contains(&directory))
}
