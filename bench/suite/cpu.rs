//! `bench cpu`: the CPU of one Corelane node as a share of one Kafka node's, on many kinds of work.

mod access;
mod acls;
mod clients;
mod groups;
mod loads;
mod reads;
mod report;
mod scrape;
mod share;
mod topics;
mod traffic;
mod trial;

use std::path::PathBuf;
use std::time::Duration;

use harness::{reserve_ports, workspace_root};

use self::loads::{Load, SETS, Set};
use self::report::Row;
use self::trial::{Subject, Trial};
use super::options::RunOptions;
use super::session::Session;
use super::store::{Measurement, Store};
use super::testbed::{Setup, Testbed};
use super::{origin, security};
use crate::machine::machine;
use crate::servers::{Target, corelane_binary};

const SMOKE_SCALE: f64 = 0.02;
/// A single node cannot replicate the internal topics, and a round is too short for these delays.
const SETTINGS: &[(&str, &str)] = &[
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("log.cleaner.backoff.ms", "500"),
];

/// Options of `bench cpu`.
#[derive(Debug, clap::Parser)]
pub struct Options {
    /// Run only these loads or sets of loads.
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    only: Vec<String>,
    /// Servers to measure. In the set `clients`, kcat takes Kafka's place.
    #[arg(long, value_delimiter = ',', default_value = "corelane,kafka")]
    #[arg(value_parser = ["corelane", "kafka"])]
    targets: Vec<String>,
    /// Encrypt the clients' connections. Only the sets `traffic` and `requests` support this.
    #[arg(long)]
    tls: bool,
    /// Corelane's shards [default: as the node chooses].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    shards: Option<u16>,
    /// Multiply rates and sizes by this [default: 1, or 0.02 with --smoke].
    #[arg(long, value_name = "FACTOR", value_parser = factor)]
    scale: Option<f64>,
    /// The length of a round of the loads that have a rate.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    seconds: u16,
    /// End Kafka's warm-up for a load after this time.
    #[arg(long, default_value_t = 120, value_name = "SECONDS")]
    warmup_max: u64,
    /// Where the results go, as one JSON file for each load and server [default: target/bench-cpu].
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    run: RunOptions,
}

impl Options {
    fn scale(&self) -> f64 {
        self.scale.unwrap_or(if self.run.smoke { SMOKE_SCALE } else { 1.0 })
    }

    /// The name under which a target's results are stored, with the options that change the work.
    fn result_name(&self, set: &Set, target: Target) -> String {
        let shards = self.shards.filter(|_| target == Target::Corelane);
        let parts = [
            Some(set.subject.name(target).to_lowercase()),
            self.tls.then(|| "tls".to_owned()),
            shards.map(|count| format!("shards{count}")),
            self.scale.map(|factor| format!("scale{factor}")),
            self.run.smoke.then(|| "smoke".to_owned()),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join("-")
    }
}

/// Prints a row for each load in each pass, then the medians and their geometric mean.
///
/// # Errors
/// An unknown load, unwritable output, or, at the end, the loads that failed or missed their limit.
pub fn run(options: &Options, print: &(dyn Fn(&str) + Sync)) -> Result<(), String> {
    if options.run.list {
        for set in SETS {
            let names = Vec::from_iter(set.loads.iter().map(|load| load.name));
            print(&format!("{:10} {}", set.name, names.join(" ")));
        }
        return Ok(());
    }
    let mut plan = plan(options)?;
    let default = workspace_root().join("target/bench-cpu");
    let store = Store::open(options.output.clone().unwrap_or(default))?;
    let is_own = options.targets.iter().any(|name| name == "corelane");
    let binary = is_own.then(corelane_binary).transpose()?;
    let origin = origin::of_run(machine(), binary, options.run.build.as_deref());
    uring::raise_open_files_limit().map_err(|error| format!("raising a limit: {error}"))?;
    let runner = Runner { options, store, origin, print };
    for pass in 1..=options.run.passes {
        print(&report::header(&format!("pass {pass}")));
        plan.iter_mut().try_for_each(|(set, rows)| runner.run_set(set, rows))?;
    }
    let rows = Vec::from_iter(plan.into_iter().flat_map(|(_, rows)| rows));
    if options.run.passes > 1 {
        print(&report::header("median"));
        rows.iter().for_each(|row| print(&row.line(!options.run.smoke)));
    }
    print(&report::mean_line(&rows));
    let bad =
        rows.iter().filter(|it| it.failure().is_some() || (!options.run.smoke && it.is_over()));
    match &Vec::from_iter(bad.map(|row| row.load.name))[..] {
        [] => Ok(()),
        names => Err(format!("failed or over the limit: {}", names.join(", "))),
    }
}

/// The chosen loads by set, without results.
fn plan(options: &Options) -> Result<Vec<(&'static Set, Vec<Row>)>, String> {
    let sets = || SETS.iter().filter(|set| set.supports_tls || !options.tls);
    let selects = |name: &String, set: &Set, load: &Load| name == set.name || name == load.name;
    for name in &options.only {
        if !sets().any(|set| set.loads.iter().any(|load| selects(name, set, load))) {
            let with = if options.tls { " that supports --tls" } else { "" };
            return Err(format!("no load or set{with} is named {name:?}; see --list"));
        }
    }
    let rows = |set: &'static Set| {
        let is_chosen = |load: &&Load| {
            options.only.is_empty() || options.only.iter().any(|name| selects(name, set, load))
        };
        (set, Vec::from_iter(set.loads.iter().filter(is_chosen).map(Row::new)))
    };
    Ok(sets().map(rows).filter(|(_, rows)| !rows.is_empty()).collect())
}

struct Runner<'a> {
    options: &'a Options,
    store: Store,
    origin: Measurement,
    print: &'a (dyn Fn(&str) + Sync),
}

/// The node on which one target's loads of a set run.
struct Server {
    testbed: Testbed,
    admin_port: u16,
}

impl Runner<'_> {
    /// Runs each load on one server and then on the other, which idles meanwhile.
    fn run_set(&self, set: &Set, rows: &mut [Row]) -> Result<(), String> {
        let is_chosen = |it: &&Target| self.options.targets.contains(&it.name().to_lowercase());
        let targets = set.subject.targets().iter().filter(is_chosen);
        let mut servers = Vec::from_iter(targets.map(|target| (*target, None)));
        for row in rows {
            let name = row.load.name;
            for (target, server) in &mut servers {
                let result = self.measure(set, row.load, *target, server);
                let result = result.unwrap_or_else(|note| {
                    // The load may have left the node in any state.
                    *server = None;
                    Measurement { note, ..Measurement::default() }
                });
                let Measurement { machine, commit, run, .. } = self.origin.clone();
                let median = row.add(*target, Measurement { machine, commit, run, ..result });
                self.store.put(name, &self.options.result_name(set, *target), &median)?;
            }
            (self.print)(&row.last_pass().line(!self.options.run.smoke));
        }
        Ok(())
    }

    fn measure(
        &self,
        set: &Set,
        load: &'static Load,
        target: Target,
        server: &mut Option<Server>,
    ) -> Result<Measurement, String> {
        let running = server.take().map_or_else(|| self.start(set, target), Ok)?;
        let Server { testbed, admin_port } = server.insert(running);
        let session = Session {
            testbed,
            store: &self.store,
            java: &mut None,
            java_log: &self.options.run.directory.join("client.log"),
            smoke: self.options.run.smoke,
            warmup_max: Duration::from_secs(self.options.warmup_max),
            soak_minutes: 0,
            memory_bytes: 0,
            print: &|_| (),
        };
        let result = (load.run)(&mut Trial {
            name: load.name,
            target,
            subject: set.subject,
            scale: self.options.scale(),
            seconds: session.seconds(self.options.seconds.into()),
            admin_port: *admin_port,
            session,
        });
        let cleaned = testbed.delete_loaded_topic();
        testbed.check_alive().and(result).and_then(|result| cleaned.map(|()| result))
    }

    fn start(&self, set: &Set, target: Target) -> Result<Server, String> {
        let target = if set.subject == Subject::Client { Target::Corelane } else { target };
        let secure = if self.options.tls { Some(security::tls as _) } else { set.setup.secure };
        let (admin_port, shards) =
            (reserve_ports(1)?, self.options.shards.map(|it| it.to_string()));
        let (listener, mut settings) = (format!("127.0.0.1:{admin_port}"), SETTINGS.to_vec());
        settings.extend(shards.as_deref().map(|count| ("corelane.shards", count)));
        if set.subject == Subject::AdminListener {
            settings.push(("corelane.admin.listener", &listener));
        }
        let setup = Setup { target, secure, ..set.setup };
        let mut testbed =
            Testbed::start_with(setup, &self.options.run.directory, None, &settings, &[])?;
        testbed.await_brokers()?;
        Ok(Server { testbed, admin_port })
    }
}

fn factor(text: &str) -> Result<f64, &'static str> {
    let factor = text.parse().ok().filter(|it| (0.001..=100.0).contains(it));
    factor.ok_or("expected a number from 0.001 to 100")
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn planned(line: &str) -> Result<Vec<&'static str>, String> {
        let plan = plan(&Options::parse_from(line.split(' ')))?;
        Ok(plan.iter().flat_map(|(_, rows)| rows).map(|row| row.load.name).collect())
    }

    #[test]
    fn loads_are_chosen_by_their_name_or_that_of_their_set() {
        assert_eq!(planned("cpu --only acls,idle").unwrap(), ["idle", "acls-small", "acls-large"]);
        assert_eq!(planned("cpu --tls"), planned("cpu --only traffic,requests"));
        assert!(planned("cpu --tls --only acls").unwrap_err().contains("supports --tls"));
        assert!(planned("cpu --only none").is_err());
    }

    #[test]
    fn names_are_unique() {
        let mut names = planned("cpu").unwrap();
        names.extend(SETS.iter().map(|set| set.name));
        assert_eq!(std::collections::BTreeSet::from_iter(&names).len(), names.len());
    }
}
