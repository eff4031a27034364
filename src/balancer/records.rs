//! What the commands store in the cluster: the progress of a plan, and the brokers in maintenance.
//!
//! A record is the `metrics` list of a client metrics subscription that matches no client. Kafka
//! stores that list unchanged and shows it to clients, and no broker acts on it (decision 0070).

use std::fmt::Write;

use base::NodeId;
use strum::VariantArray;

/// The subscription that holds a [`PlanStatus`].
pub const PLAN_RESOURCE: &str = "__corelane_plan";
/// The config that holds a record.
pub const VALUE_KEY: &str = "metrics";
/// A config that keeps the subscription from applying, because every client's id is a UUID.
pub const NO_CLIENT: (&str, &str) = ("match", "client_instance_id=none");
/// A command updates its status at this interval.
pub const UPDATE_INTERVAL_MS: u64 = 5_000;
/// A plan whose status is older than this has lost its command.
pub const ABANDONED_AFTER_MS: u64 = 60_000;
const TEXT_CHARACTERS_MAX: usize = 500;

/// The subscription that holds one page of the replica orders to restore after a broker's
/// maintenance. The broker is in maintenance while page 0 exists.
pub fn maintenance_resource(broker: NodeId, page: usize) -> String {
    format!("__corelane_maintenance_{broker}_{page}")
}

/// The stage of a command's plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum PlanState {
    /// Moves advance.
    #[default]
    Running,
    /// The command runs, but no move advances.
    Stalled,
    /// The command has vanished. Running moves complete, and the others do not begin.
    Abandoned,
    /// The command has succeeded.
    Completed,
    /// The running moves were reverted.
    Cancelled,
    /// The command has failed.
    Failed,
}

impl PlanState {
    const ALL: [Self; 6] = *Self::VARIANTS.as_array().expect("it has every variant");

    /// Its name in records and JSON.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether a command is working on the plan.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Stalled)
    }
}

/// The progress of the latest command that moves replicas. Its texts are user input.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanStatus {
    /// The command, with the arguments that determine its plan.
    pub command: String,
    /// The host that runs it.
    pub host: String,
    /// Its process id.
    pub pid: u32,
    /// When it began, in milliseconds since 1970. A successor's time is later, whatever its clock.
    pub started_ms: u64,
    /// When it wrote this status.
    pub updated_ms: u64,
    /// The state at that time. See [`Self::state_at`].
    pub state: PlanState,
    /// Why a move is stalled, or why the plan was cancelled or has failed.
    pub reason: Option<String>,
    /// All moves of the plan.
    pub moves: u64,
    /// Those that have completed.
    pub completed: u64,
    /// Those that were reverted or rejected, or whose partition someone else changed.
    pub skipped: u64,
    /// Those in progress.
    pub running: u64,
    /// The bytes copied so far.
    pub copied_bytes: u64,
    /// The bytes that running and queued moves have yet to copy.
    pub remaining_bytes: u64,
    /// The remaining time at the recent rate.
    pub estimate_ms: Option<u64>,
    /// The throttle of each broker.
    pub bytes_per_second: u64,
}

impl PlanStatus {
    /// Reads a record. Ignores unknown fields, which a later release may add.
    pub fn parse(record: &str) -> Option<Self> {
        let field = |name: &str| {
            record.split(',').find_map(|it| it.trim().strip_prefix(name)?.strip_prefix('='))
        };
        let text = |name| field(name).map(|it| it.replace("%2C", ",").replace("%25", "%"));
        let number = |name| field(name).and_then(|it| it.parse::<u64>().ok());
        let count = |name| number(name).unwrap_or(0);
        Some(Self {
            command: text("command")?,
            host: text("host").unwrap_or_default(),
            pid: count("pid").try_into().ok()?,
            started_ms: number("started_ms")?,
            updated_ms: number("updated_ms")?,
            state: PlanState::ALL.into_iter().find(|it| Some(it.name()) == field("state"))?,
            reason: text("reason"),
            moves: count("moves"),
            completed: count("completed"),
            skipped: count("skipped"),
            running: count("running"),
            copied_bytes: count("copied_bytes"),
            remaining_bytes: count("remaining_bytes"),
            estimate_ms: number("estimate_ms"),
            bytes_per_second: count("bytes_per_second"),
        })
    }

    /// The record. Long texts are truncated.
    pub fn encode(&self) -> String {
        let mut record = format!("state={}", self.state.name());
        let texts = [Some(&self.command), Some(&self.host), self.reason.as_ref()];
        for (name, text) in ["command", "host", "reason"].into_iter().zip(texts) {
            let Some(text) = text else { continue };
            let text = String::from_iter(text.chars().take(TEXT_CHARACTERS_MAX));
            let _ = write!(record, ",{name}={}", text.replace('%', "%25").replace(',', "%2C"));
        }
        let numbers = [
            ("pid", self.pid.into()),
            ("started_ms", self.started_ms),
            ("updated_ms", self.updated_ms),
            ("moves", self.moves),
            ("completed", self.completed),
            ("skipped", self.skipped),
            ("running", self.running),
            ("copied_bytes", self.copied_bytes),
            ("remaining_bytes", self.remaining_bytes),
            ("bytes_per_second", self.bytes_per_second),
        ];
        let estimate = self.estimate_ms.map(|it| ("estimate_ms", it));
        for (name, number) in numbers.into_iter().chain(estimate) {
            let _ = write!(record, ",{name}={number}");
        }
        record
    }

    /// The state, considering that the command may have vanished.
    pub fn state_at(&self, now_ms: u64) -> PlanState {
        let is_outdated = now_ms.abs_diff(self.updated_ms) > ABANDONED_AFTER_MS;
        if self.state.is_active() && is_outdated { PlanState::Abandoned } else { self.state }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_survives_its_record_and_is_abandoned_without_updates() {
        let status = PlanStatus {
            command: "cluster reassign start --replicas 1,2 %2C,state=failed".into(),
            reason: Some("a=b".into()),
            state: PlanState::Stalled,
            updated_ms: 100_000,
            moves: u64::MAX,
            estimate_ms: Some(7),
            ..PlanStatus::default()
        };
        let record = status.encode();
        assert_eq!(PlanStatus::parse(&format!("later=1, {record}")), Some(status.clone()));
        for invalid in ["", "org.apache.kafka", &record.replace("stalled", "other")] {
            assert_eq!(PlanStatus::parse(invalid), None, "{invalid}");
        }
        let states = [39_999, 160_000, 160_001].map(|now| status.state_at(now).name());
        assert_eq!(states, ["abandoned", "stalled", "abandoned"]);
        let ended = PlanStatus { state: PlanState::Failed, ..status };
        assert_eq!(ended.state_at(0), PlanState::Failed);
    }

    #[test]
    fn a_plan_matches_its_stored_bytes() {
        let stored = "state=stalled,command=a 1%2C2,host=h,reason=90%25 full,pid=1,started_ms=2,\
                      updated_ms=3,moves=4,completed=5,skipped=6,running=7,copied_bytes=8,\
                      remaining_bytes=9,bytes_per_second=10,estimate_ms=11";
        let status = PlanStatus {
            state: PlanState::Stalled,
            command: "a 1,2".into(),
            host: "h".into(),
            reason: Some("90% full".into()),
            pid: 1,
            started_ms: 2,
            updated_ms: 3,
            moves: 4,
            completed: 5,
            skipped: 6,
            running: 7,
            copied_bytes: 8,
            remaining_bytes: 9,
            bytes_per_second: 10,
            estimate_ms: Some(11),
        };
        assert_eq!(status.encode(), stored);
        assert_eq!(PlanStatus::parse(stored), Some(status));
    }

    #[test]
    fn records_keep_their_stored_names() {
        assert_eq!(PLAN_RESOURCE, "__corelane_plan");
        assert_eq!(maintenance_resource(NodeId(3), 1), "__corelane_maintenance_3_1");
        assert_eq!((VALUE_KEY, NO_CLIENT), ("metrics", ("match", "client_instance_id=none")));
        let states = ["running", "stalled", "abandoned", "completed", "cancelled", "failed"];
        assert_eq!(PlanState::ALL.map(PlanState::name), states);
    }
}
