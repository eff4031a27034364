//! One load on one target: its scale, and the rounds whose CPU is measured.

use std::collections::BTreeMap;

use client::{Client, ClientSettings, succeeded};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use protocol::{ErrorCode, Request};

use crate::frames::request_frame;
use crate::servers::Target;
use crate::statistics::median;
use crate::suite::session::{MEASURED_ROUNDS, Round, Session};
use crate::suite::store::Measurement;
use crate::suite::testbed::Testbed;
use crate::warmup::CpuUsage;

/// The columns of a result, whose value is the CPU seconds of a round.
pub(super) const SWITCHES: &str = "switches";
pub(super) const WORK: &str = "work";

pub(super) struct Trial<'a> {
    pub(super) session: Session<'a>,
    /// The name of the load.
    pub(super) name: &'static str,
    pub(super) target: Target,
    pub(super) subject: Subject,
    pub(super) scale: f64,
    /// The length of a round that has a rate.
    pub(super) seconds: f64,
    pub(super) admin_port: u16,
}

/// Whose CPU is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Server,
    /// Corelane with its admin listener. Kafka needs a third-party exporter, so it does not run.
    AdminListener,
    /// Corelane's commands or kcat, each with a Corelane node.
    Client,
}

impl Subject {
    pub(super) fn targets(self) -> &'static [Target] {
        match self {
            Self::AdminListener => &[Target::Corelane],
            Self::Server | Self::Client => &[Target::Corelane, Target::Kafka],
        }
    }

    /// The program that is measured for a target.
    pub(super) fn name(self, target: Target) -> &'static str {
        if (self, target) == (Self::Client, Target::Kafka) { "kcat" } else { target.name() }
    }
}

/// Measures one part of a round.
pub(super) struct Meter(Subject);

/// The cost of a round.
pub(super) struct Sample {
    seconds: f64,
    switches: f64,
    /// The records, partitions or members in the responses. Both targets must reach the same.
    work: u64,
    /// Why the round is not comparable. Only the warm-up may have such rounds.
    pub(super) flaw: Option<String>,
}

impl Trial<'_> {
    /// `full` at this run's scale, and at least 1.
    pub(super) fn scaled(&self, full: u64) -> u64 {
        ((full as f64 * self.scale).round() as u64).max(1)
    }

    /// The node's address, and the settings of its clients.
    pub(super) fn endpoint(&self) -> (String, ClientSettings) {
        let testbed = &self.session.testbed;
        (testbed.nodes[0].address.to_string(), testbed.cluster.settings().clone())
    }

    pub(super) fn connect(&self) -> Result<Client, String> {
        let (address, settings) = self.endpoint();
        Ok(Client::open(&address, &settings)?)
    }

    /// Repeats a round until the server is warm, and returns the medians of the last ones.
    pub(super) fn rounds(
        &mut self,
        mut round: impl FnMut(&mut Testbed, &Meter) -> Result<Sample, String>,
    ) -> Result<Measurement, String> {
        let (meter, mut samples) = (Meter(self.subject), Vec::new());
        let result = self.session.rounds(|session| {
            let value = samples.push_mut(round(session.testbed, &meter)?).seconds;
            Ok(Round { value, cost: value, note: String::new() })
        })?;
        let measured = || samples.iter().rev().take(MEASURED_ROUNDS);
        if let Some(flaw) =
            measured().find_map(|it| it.flaw.clone()).filter(|_| !self.session.smoke)
        {
            return Err(flaw);
        }
        let column = |name: &str, figure: fn(&Sample) -> f64| {
            (name.to_owned(), median(measured().map(figure).collect()).unwrap_or_default())
        };
        let columns = [column(SWITCHES, |it| it.switches), column(WORK, |it| it.work as f64)];
        Ok(Measurement { table: vec![BTreeMap::from(columns)], ..result })
    }

    /// Rounds that call `step` a scaled number of times. It returns its work.
    pub(super) fn repeat(
        &mut self,
        count: u64,
        mut step: impl FnMut() -> Result<u64, String>,
    ) -> Result<Measurement, String> {
        let count = self.scaled(count);
        self.rounds(|testbed, meter| meter.measure(testbed, |_| (0..count).map(|_| step()).sum()))
    }

    /// Measures the repetition of one request. `check` returns the work in a response.
    pub(super) fn repeat_request<R: Request>(
        &mut self,
        count: u64,
        version: i16,
        request: &R,
        check: impl Fn(&R::Response) -> Result<u64, String>,
    ) -> Result<Measurement, String> {
        let (mut client, frame) = (self.connect()?, request_frame(0, version, request)?);
        self.repeat(count, || {
            client.send_bytes(&frame)?;
            check(&client::frame::read_response::<R>(client.read_frame()?, version)?.1)
        })
    }
}

impl Meter {
    /// The cost of `part`, which returns its work.
    pub(super) fn measure(
        &self,
        testbed: &mut Testbed,
        part: impl FnOnce(&mut Testbed) -> Result<u64, String>,
    ) -> Result<Sample, String> {
        let (before, work) = (self.read(testbed)?, part(testbed)?);
        let after = self.read(testbed)?;
        let [seconds, switches] = [0, 1].map(|it| (after[it] - before[it]).max(0.0));
        Ok(Sample { seconds, switches, work, flaw: None })
    }

    /// CPU seconds without the JIT compilers, and voluntary context switches.
    fn read(&self, testbed: &Testbed) -> Result<[f64; 2], String> {
        if self.0 == Subject::Client {
            // This covers only the children that have exited, so no node.
            let usage = getrusage(UsageWho::RUSAGE_CHILDREN);
            let usage = usage.map_err(|error| format!("getrusage: {error}"))?;
            let micros = (usage.user_time() + usage.system_time()).num_microseconds();
            return Ok([micros as f64 / 1e6, usage.voluntary_context_switches() as f64]);
        }
        let CpuUsage { total, compiler } = CpuUsage::of(&testbed.nodes)?;
        let processes = testbed.nodes.iter().flat_map(|node| &node.process);
        Ok([total - compiler, processes.map(harness::Process::wakeups).sum::<u64>() as f64])
    }
}

/// Counts the entries of a response. Fails if one has an error, or if there is none.
pub(super) fn successes(codes: impl IntoIterator<Item = ErrorCode>) -> Result<u64, String> {
    let mut counted = codes.into_iter().map(|code| succeeded("an entry", code).map(|()| 1));
    match counted.try_fold(0, |sum, one| one.map(|one| sum + one))? {
        0 => Err("a response is empty".to_owned()),
        count => Ok(count),
    }
}
