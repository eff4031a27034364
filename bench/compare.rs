//! `bench compare`: runs each scenario on all servers in alternating rounds, so that changes in the
//! machine's speed affect them equally.

use std::path::PathBuf;
use std::thread;

use crate::cold_reader;
use crate::log_maintenance;
use crate::machine::{machine, pin_client};
use crate::measure::{self, Metrics, ProduceLoad};
use crate::plot;
use crate::quorum;
use crate::scenario::{Kind, SCENARIOS, Scenario, Size};
use crate::servers::{LaunchOptions, Server, Target};
use crate::table::{self, Rounds};
use crate::tools;

/// The options of a comparison.
#[derive(Clone, Debug)]
pub struct Options {
    /// Scenario names; empty for all.
    pub scenarios: Vec<String>,
    /// The servers that take part.
    pub targets: Vec<Target>,
    /// Rounds per server.
    pub rounds: usize,
    /// Short loads.
    pub quick: bool,
    /// The parent of the data directories.
    pub directory: PathBuf,
    /// The server on core 0, the client on core 1.
    pub pinned: bool,
    /// The command line, for the report.
    pub command: String,
}

/// The result of a comparison.
#[derive(Clone, Debug)]
pub struct Report {
    /// Markdown.
    pub text: String,
    /// File names and contents of the SVG charts.
    pub charts: Vec<(String, String)>,
}

struct Comparison<'a> {
    options: &'a Options,
    launch: LaunchOptions,
    size: Size,
    servers: Vec<Server>,
    /// Kafka's peak throughput in bytes per second, once measured.
    kafka_peak: Option<f64>,
    /// A counter for unique topic names.
    topics: usize,
    print: &'a mut (dyn FnMut(&str) + Send),
}

/// Runs the scenarios, and passes progress lines to `print`. Fails on an unknown scenario or a
/// server that does not start.
pub fn run(options: &Options, print: &mut (dyn FnMut(&str) + Send)) -> Result<Report, String> {
    let scenarios = chosen(&options.scenarios)?;
    if options.targets.contains(&Target::Corelane) {
        crate::servers::corelane_binary()?;
    }
    uring::raise_open_files_limit().map_err(|error| format!("raising a limit: {error}"))?;
    let launch =
        LaunchOptions { directory: options.directory.clone(), pinned: false, binary: None };
    let size = if options.quick { Size::QUICK } else { Size::FULL };
    let (servers, kafka_peak) = (Vec::new(), None);
    let mut comparison =
        Comparison { options, launch, size, servers, kafka_peak, topics: 0, print };
    let mut all = Vec::new();
    for scenario in scenarios {
        // A separate thread confines the CPU affinity to this scenario.
        let compared =
            thread::scope(|scope| scope.spawn(|| comparison.pin_and_compare(scenario)).join());
        all.push(compared.map_err(|_| format!("{} has failed", scenario.name))??);
    }
    drop(comparison);
    let charts = charts(&all)?;
    Ok(Report { text: report(options, &all, &charts), charts })
}

fn chosen(names: &[String]) -> Result<Vec<Scenario>, String> {
    let find = |name: &String| {
        let found = SCENARIOS.iter().find(|scenario| scenario.name == name);
        let known: Vec<&str> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
        let unknown = || format!("no scenario is named {name}; there are {}", known.join(", "));
        found.copied().ok_or_else(unknown)
    };
    match names.is_empty() {
        true => Ok(SCENARIOS.to_vec()),
        false => names.iter().map(find).collect(),
    }
}

impl Comparison<'_> {
    fn pin_and_compare(&mut self, scenario: Scenario) -> Result<Rounds, String> {
        let can_pin = !scenario.kind.needs_all_cores();
        self.launch.pinned = self.options.pinned && can_pin && pin_client();
        self.compare(scenario)
    }

    fn compare(&mut self, scenario: Scenario) -> Result<Rounds, String> {
        let mut rounds = Rounds { scenario, measured: Vec::new(), failures: Vec::new() };
        if !scenario.kind.starts_own_servers() {
            self.start_servers()?;
        }
        let count = match scenario.kind {
            Kind::Start => self.size.starts,
            _ => self.options.rounds,
        };
        for round in 1..=count {
            for target in self.options.targets.clone() {
                if !scenario.applies_to(target) {
                    continue;
                }
                let name = target.name();
                (self.print)(&format!("{} {round}/{count} {name}", scenario.name));
                match self.measure(&scenario, target) {
                    Ok(measured) => {
                        (self.print)(&format!("    {}", summary(&scenario, &measured)));
                        rounds.measured.push((target, measured));
                    }
                    Err(error) => {
                        (self.print)(&format!("    failed: {error}"));
                        rounds.failures.push(format!("round {round} of {name}: {error}"));
                        self.replace_server(target)?;
                    }
                }
            }
        }
        Ok(rounds)
    }

    fn measure(&mut self, scenario: &Scenario, target: Target) -> Result<Metrics, String> {
        self.topics += 1;
        let topic = format!("{}-{}", scenario.name, self.topics);
        let times = self.size.times;
        match scenario.kind {
            Kind::Produce(spec) => measure::produce(self.server(target)?, &topic, &spec, times),
            Kind::ProduceAtHalfPeak(spec) => {
                let half = self.kafka_peak(&spec)? / 2.0;
                let spec = ProduceLoad { bytes_per_second: Some(half), ..spec };
                measure::produce(self.server(target)?, &topic, &spec, times)
            }
            Kind::Fetch(connections, bytes_max) => {
                measure::fetch(self.server(target)?, &topic, connections, bytes_max, times)
            }
            Kind::LongPoll(spec, bytes_max) => {
                measure::long_poll(self.server(target)?, &topic, &spec, bytes_max, times)
            }
            Kind::WithColdReader(spec) => {
                let cold_first = self.topics % 4 < 2;
                cold_reader::produce(self.server(target)?, &topic, &spec, cold_first, Size::PAIR)
            }
            Kind::DuringCleanup(spec, cleanup) => log_maintenance::produce_during_cleanup(
                target,
                &self.launch,
                cleanup,
                &spec,
                Size::PAIR,
            ),
            Kind::Idle => {
                let server = Server::start(target, &self.launch, &[])?;
                measure::idle(&server, self.size.idle_connections)
            }
            Kind::Start => start_times(target, &self.launch),
            Kind::Recovery => log_maintenance::recovery(target, &self.launch),
            Kind::Compaction => log_maintenance::compaction(target, &self.launch),
            Kind::Failover(load, settings) => {
                quorum::failover(target, &self.launch, settings, load.as_ref())
            }
            Kind::Creation => quorum::creation(target, &self.launch),
            Kind::ManyPartitions => quorum::many_partitions(target, &self.launch),
            Kind::Heartbeats(spec, settings) => {
                quorum::heartbeats(target, &self.launch, settings, &spec, times)
            }
            Kind::KafkaProducer => {
                tools::producer_perf(self.server(target)?, &topic, self.size.tool_records)
            }
            Kind::KafkaConsumer => {
                tools::consumer_perf(self.server(target)?, &topic, self.size.tool_records)
            }
        }
    }

    fn kafka_peak(&mut self, spec: &ProduceLoad) -> Result<f64, String> {
        if let Some(peak) = self.kafka_peak {
            return Ok(peak);
        }
        let spec = ProduceLoad { bytes_per_second: None, ..*spec };
        self.topics += 1;
        let topic = format!("peak-of-kafka-{}", self.topics);
        let server = self.server(Target::Kafka)?;
        let measured = measure::produce(server, &topic, &spec, self.size.times)?;
        let peak = measured.megabytes_per_second.expect("a load has a throughput") * 1e6;
        (self.print)(&format!("    Kafka's peak is {:.1} MB/s", peak / 1e6));
        self.kafka_peak = Some(peak);
        Ok(peak)
    }

    /// Starts all servers before the first load, so that they warm up equally.
    fn start_servers(&mut self) -> Result<(), String> {
        for target in self.options.targets.clone() {
            if self.server(target).is_err() {
                self.servers.push(Server::start(target, &self.launch, &[])?);
            }
        }
        Ok(())
    }

    /// Replaces a server, because its state is unknown after a failure.
    fn replace_server(&mut self, target: Target) -> Result<(), String> {
        let count = self.servers.len();
        self.servers.retain(|server| server.target != target);
        if self.servers.len() < count {
            self.servers.push(Server::start(target, &self.launch, &[])?);
        }
        Ok(())
    }

    fn server(&self, target: Target) -> Result<&Server, String> {
        let found = self.servers.iter().find(|server| server.target == target);
        found.ok_or_else(|| format!("{} is not in --targets", target.name()))
    }
}

fn start_times(target: Target, launch: &LaunchOptions) -> Result<Metrics, String> {
    let milliseconds = |server: &Server| Some(server.start_time.as_secs_f64() * 1e3);
    let mut server = Server::start(target, launch, &[])?;
    let first_start_ms = milliseconds(&server);
    server.stop();
    server.launch()?;
    let later_start_ms = milliseconds(&server);
    Ok(Metrics { first_start_ms, later_start_ms, ..Metrics::default() })
}

/// The progress line of a round.
fn summary(scenario: &Scenario, measured: &Metrics) -> String {
    let figure = |figure: &crate::scenario::Metric| {
        figure.of(measured).map(|value| format!("{} {value:.3}", figure.name()))
    };
    scenario.figures.iter().filter_map(figure).collect::<Vec<_>>().join("; ")
}

fn charts(all: &[Rounds]) -> Result<Vec<(String, String)>, String> {
    let mut charts = Vec::new();
    for rounds in all {
        if !matches!(rounds.scenario.kind, Kind::Produce(_) | Kind::ProduceAtHalfPeak(_)) {
            continue;
        }
        let mut lines = Vec::new();
        for target in Target::ALL {
            lines.extend(rounds.latencies(target).map(|merged| (target, merged)));
        }
        let name = rounds.scenario.name;
        charts.push((format!("{name}.svg"), plot::percentiles(name, &lines)?));
    }
    Ok(charts)
}

fn report(options: &Options, all: &[Rounds], charts: &[(String, String)]) -> String {
    let pinned = match options.pinned {
        true => "The server has core 0 and the client core 1, unless servers need all cores.",
        false => "Server and client share all cores.",
    };
    let charts: String = charts.iter().map(|(file, _)| format!("![{file}]({file})\n\n")).collect();
    let Options { command, rounds, .. } = options;
    format!(
        "# Further scenarios\n\n\
         Made by `{command}`: medians of {rounds} rounds in which the servers take turns, on one \
         disk, with one client. {pinned} Latencies count from the time at which a request was \
         meant to be sent. GB and MB are 10⁹ and 10⁶ bytes of record batches; CPU is user and \
         system time of the server's process. *bare* is a minimal server: one thread \
         that receives, checks the CRC, appends to one file per partition and responds. It writes \
         the files back like Corelane, and serves fetches from a prepared file. \
         A load ends after 2 GB, before the disk throttles writes. Servers \
         run with their defaults, `acks=1`, without compression; all run side by side and are idle \
         while another has its turn.\n\n\
         Machine: {}.\n\n{}{charts}",
        machine(),
        table::markdown(all),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenarios_are_chosen_by_name() {
        assert_eq!(chosen(&[]).expect("all").len(), SCENARIOS.len());
        let some = chosen(&["start".to_owned()]).unwrap();
        assert_eq!(some[0].name, "start");
        let error = chosen(&["starts".to_owned()]).unwrap_err();
        assert!(error.contains("no scenario is named starts; there are produce-16k-1"));
    }

    #[test]
    fn names_are_unique() {
        let mut names: Vec<&str> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), SCENARIOS.len());
    }
}
