//! When the controller only reports a finding, and what keeps a verdict in force.

use metadata::{Cause, Demotion};

use super::finding::{Doubt, Finding};

/// A reason to name an unhealthy broker without demoting it. None of them hides a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restraint {
    ReportMode,
    Lifted,
    SilenceAllowed,
    NoHarm,
    Outage,
    Load,
    ProbesBlocked,
    ManyLate,
    Limit,
}

/// What the controller knows besides one finding. The default allows a demotion.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Circumstances {
    /// `corelane.demotion.mode` is `report`.
    pub(super) only_reports: bool,
    /// An operator has lifted a demotion of this broker for a cause that is at least as severe.
    pub(super) is_lifted: bool,
    /// The operator's session timeout covers the broker's silence.
    pub(super) is_silence_allowed: bool,
    /// Probes have recently failed for more brokers than may be demoted.
    pub(super) are_probes_blocked: bool,
    /// More brokers are late than may be demoted.
    pub(super) are_many_late: bool,
    /// As many other brokers as may be demoted are demoted, stopping or down.
    pub(super) is_at_limit: bool,
}

impl Circumstances {
    /// The first rule that forbids acting on the finding.
    pub(super) fn restraint(self, finding: &Finding) -> Option<Restraint> {
        let Finding { cause, doubt, .. } = *finding;
        let rules = [
            (Restraint::ReportMode, self.only_reports),
            (Restraint::Lifted, self.is_lifted),
            (Restraint::SilenceAllowed, self.is_silence_allowed),
            (Restraint::NoHarm, doubt == Some(Doubt::NoHarm)),
            (Restraint::Outage, doubt == Some(Doubt::Outage)),
            (Restraint::Load, doubt == Some(Doubt::Load)),
            (Restraint::ProbesBlocked, cause == Cause::Listener && self.are_probes_blocked),
            (Restraint::ManyLate, cause == Cause::Slow && self.are_many_late),
            (Restraint::Limit, self.is_at_limit),
        ];
        rules.into_iter().find_map(|(restraint, applies)| applies.then_some(restraint))
    }
}

impl Restraint {
    /// A clause for the log.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::ReportMode => "corelane.demotion.mode is report",
            Self::Lifted => "an operator has lifted its demotion",
            Self::SilenceAllowed => "broker.session.timeout.ms allows its silence",
            Self::NoHarm => "nothing shows that writes or clients are affected",
            Self::Outage => "many brokers or the controller were affected at the same time",
            Self::Load => "its load can explain the delays",
            Self::ProbesBlocked => "the listeners of many brokers are unreachable",
            Self::ManyLate => "many brokers are slow",
            Self::Limit => "too many brokers are demoted, stopping or down",
        }
    }
}

/// Whether a sign of trouble restarts the healthy period of a verdict. A sign that concerns
/// something else must not, or the demotion would outlast its cause. If that trouble is proven, it
/// gets a verdict of its own when this one ends.
pub(super) fn prolongs(sign: &Finding, verdict: &Demotion) -> bool {
    let is_related = match (sign.cause, verdict.cause) {
        (Cause::Slow, cause) => cause == Cause::Slow || verdict.was_slow(),
        (Cause::Listener, cause) => cause == Cause::Listener,
        // A broker that is silent or stuck cannot show that it has recovered from anything.
        _ => sign.doubt != Some(Doubt::NoHarm) || !verdict.is_enforced(),
    };
    let covers_verdict = sign.directories.is_empty()
        || sign.directories.iter().any(|it| verdict.directories.contains(it));
    is_related && covers_verdict
}

#[cfg(test)]
mod tests {
    use base::{Duration, NodeId, Uuid};
    use metadata::Cause::{Disk, Followers, Listener, Shard, Silent, Slow};

    use super::*;

    fn finding(cause: Cause, doubt: Option<Doubt>) -> Finding {
        Finding { doubt, ..Finding::new(cause, String::new()) }
    }

    #[test]
    fn each_restraint_applies_only_to_its_findings() {
        use Restraint::*;
        let calm = Circumstances::default();
        let probes_blocked = Circumstances { are_probes_blocked: true, ..calm };
        let many_late = Circumstances { are_many_late: true, ..calm };
        let cases = [
            (calm, Disk, None, None),
            (Circumstances { only_reports: true, ..calm }, Disk, None, Some(ReportMode)),
            (Circumstances { is_lifted: true, ..calm }, Disk, None, Some(Lifted)),
            (
                Circumstances { is_silence_allowed: true, ..calm },
                Silent,
                None,
                Some(SilenceAllowed),
            ),
            (calm, Disk, Some(Doubt::NoHarm), Some(NoHarm)),
            (calm, Disk, Some(Doubt::Outage), Some(Outage)),
            (calm, Slow, Some(Doubt::Load), Some(Load)),
            (probes_blocked, Listener, None, Some(ProbesBlocked)),
            (probes_blocked, Silent, None, None),
            (many_late, Slow, None, Some(ManyLate)),
            (many_late, Disk, None, None),
            (Circumstances { is_at_limit: true, ..calm }, Silent, None, Some(Limit)),
        ];
        for (circumstances, cause, doubt, expected) in cases {
            let found = circumstances.restraint(&finding(cause, doubt));
            assert_eq!(found, expected, "{circumstances:?} {cause:?} {doubt:?}");
        }
    }

    #[test]
    fn only_a_related_sign_prolongs_a_demotion() {
        let (whole, first, second): (&[u8], &[u8], &[u8]) = (&[], &[1], &[2]);
        let no_harm = Some(Doubt::NoHarm);
        let cases = [
            ("it keeps pausing", (Silent, whole), (Shard, whole, None), true),
            ("it is late after a pause", (Silent, whole), (Slow, whole, None), false),
            ("its probes are blocked too", (Silent, whole), (Listener, whole, None), false),
            ("only its reads wait", (Silent, whole), (Disk, whole, no_harm), false),
            ("it is still late", (Slow, whole), (Slow, whole, None), true),
            ("it cannot be timed", (Slow, whole), (Silent, whole, None), true),
            ("one directory remains", (Slow, whole), (Slow, first, None), false),
            ("its directory still hangs", (Disk, first), (Disk, first, None), true),
            ("another directory hangs", (Disk, first), (Disk, second, None), false),
            ("its port is still closed", (Listener, whole), (Listener, whole, None), true),
            ("its client port is closed", (Followers, whole), (Listener, whole, None), false),
        ];
        let ids = |numbers: &[u8]| numbers.iter().map(|it| Uuid([*it; 16])).collect();
        for (case, (cause, directories), (sign, affected, doubt), expected) in cases {
            let verdict = Demotion {
                broker: NodeId(1),
                epoch: 0,
                remedy: cause.remedy(),
                cause,
                directories: ids(directories),
                healthy_period: Duration::ZERO,
                evidence: String::new(),
                retest: None,
            };
            let sign = Finding { directories: ids(affected), ..finding(sign, doubt) };
            assert_eq!(prolongs(&sign, &verdict), expected, "{case}");
        }
    }
}
