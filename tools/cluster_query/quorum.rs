//! The metadata quorum, as its leader describes it.

use std::thread;
use std::time::{Duration, Instant};

use base::{CompactSort, SortedMap};
use client::error::{check, single, unavailable};
use client::session::Route;
use client::{Result, Session, requests};
use cluster_state::VOTER_LAG_MS_MAX;
use protocol::DescribeQuorumResponse;
use protocol::clocks::ClockSkew;
use protocol::describe_quorum_response::{Node, PartitionData, ReplicaState};
use protocol::health::UnhealthyBrokers;

/// How long a voter may take to catch up. An idle one fetches twice a second.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A quorum that has a leader.
#[derive(Clone, Debug)]
pub struct Quorum {
    /// Voters and observers are sorted by id.
    pub state: PartitionData,
    /// The listeners of the voters.
    pub nodes: Vec<Node>,
    /// The voters that are down or behind.
    pub lagging: Vec<i32>,
    /// As in [`cluster_state::Nodes::clock_skews`].
    pub clock_skews: SortedMap<i32, i64>,
    /// As in [`cluster_state::Nodes::unhealthy`]. `None` if the controller cannot demote brokers.
    pub unhealthy: Option<Vec<String>>,
}

impl Quorum {
    /// A voter is lagging if it has not caught up within the last seconds.
    pub fn describe(session: &mut Session) -> Result<Self> {
        let mut request = requests::describe_quorum();
        UnhealthyBrokers::default().write(&mut request.unknown_tags);
        session.query(Route::Any, &request, &Self::of_response)
    }

    /// Like [`Self::describe`], from the leader's response.
    pub fn of_response(response: DescribeQuorumResponse) -> Result<Self> {
        check(response.error_code, &response.error_message)?;
        let mut state = single(single(response.topics)?.partitions)?;
        check(state.error_code, &state.error_message)?;
        for replicas in [&mut state.current_voters, &mut state.observers] {
            replicas.compact_sort_by_key(|it| it.replica_id);
        }
        let skews = ClockSkew::read_all(&response.unknown_tags);
        let clock_skews = skews.iter().map(|it| (it.node, it.ahead_ms)).collect();
        let unhealthy = UnhealthyBrokers::read(&response.unknown_tags).map(|it| it.0);
        let mut quorum =
            Self { state, nodes: response.nodes, lagging: Vec::new(), clock_skews, unhealthy };
        quorum.lagging = quorum.followers_where(|caught_up_ms| {
            quorum.age_ms(caught_up_ms).is_none_or(|age| age > VOTER_LAG_MS_MAX)
        });
        Ok(quorum)
    }

    /// A voter is lagging unless it catches up again now, because one that has just crashed looks
    /// caught up. This takes up to a few seconds.
    pub fn confirm(session: &mut Session) -> Result<Self> {
        Self::confirm_with(&mut || Self::describe(session))
    }

    /// Like [`Self::confirm`], for a caller with its own connection.
    pub fn confirm_with(describe: &mut dyn FnMut() -> Result<Self>) -> Result<Self> {
        let deadline = Instant::now() + CATCH_UP_TIME_MAX;
        let first = describe()?.state;
        // The leader reports its own clock as its caught-up time.
        let leader = first.current_voters.iter().find(|it| it.replica_id == first.leader_id);
        let since_ms = leader.map_or(i64::MAX, |it| it.last_caught_up_timestamp);
        loop {
            let mut quorum = describe()?;
            if quorum.state.leader_epoch != first.leader_epoch {
                return Err(unavailable("the leader changed during the check"));
            }
            quorum.lagging = quorum.followers_where(|caught_up_ms| caught_up_ms <= since_ms);
            if quorum.lagging.is_empty() || Instant::now() >= deadline {
                return Ok(quorum);
            }
            thread::sleep(CATCH_UP_POLL_INTERVAL);
        }
    }

    /// The age of a replica's timestamp by the leader's clock, or `None` if it has none.
    pub fn age_ms(&self, timestamp: i64) -> Option<i64> {
        let now = self.replicas().map(|it| it.last_fetch_timestamp).max()?;
        (timestamp >= 0).then(|| (now - timestamp).max(0))
    }

    /// The voters, and then the observers.
    pub fn replicas(&self) -> impl Iterator<Item = &ReplicaState> {
        self.state.current_voters.iter().chain(&self.state.observers)
    }

    /// Selects the other voters by the time at which they were last caught up.
    fn followers_where(&self, condition: impl Fn(i64) -> bool) -> Vec<i32> {
        let voters = self.state.current_voters.iter();
        let followers = voters.filter(|it| it.replica_id != self.state.leader_id);
        followers
            .filter(|it| condition(it.last_caught_up_timestamp))
            .map(|it| it.replica_id)
            .collect()
    }
}
