//! A classic group and its members (Kafka's `ClassicGroup`).

use base::{SortedMap, SortedSet, TimerId, Token};
use bytes::Bytes;
use coordinator::Position;
use protocol::join_group_response::JoinGroupResponseMember;
use protocol::{ConsumerProtocolSubscription, ErrorCode, Message, Reader, Str};

use crate::counts::Counts;
use crate::partitions::sorted_names;

/// The protocol type of consumers, whose subscriptions the coordinator can parse.
pub(crate) const CONSUMER_PROTOCOL: &str = "consumer";

/// The state of a group. There is no Dead state, because a deleted group is removed.
///
/// | from | when | to |
/// |---|---|---|
/// | Empty | the first member joins | PreparingRebalance |
/// | PreparingRebalance | all joined, or the time is up | CompletingRebalance, or Empty |
/// | CompletingRebalance | the leader gave the assignment | Stable |
/// | CompletingRebalance, Stable | a member came, went or changed | PreparingRebalance |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupState {
    /// Without members; there may be offsets.
    Empty,
    /// Members have to join (again).
    PreparingRebalance,
    /// Waiting for the leader's assignment.
    CompletingRebalance,
    /// Members have their assignment.
    Stable,
}

impl GroupState {
    pub(crate) const ALL: [Self; 4] =
        [Self::Empty, Self::PreparingRebalance, Self::CompletingRebalance, Self::Stable];

    pub(crate) fn name(self) -> &'static str {
        match self {
            GroupState::Empty => "Empty",
            GroupState::PreparingRebalance => "PreparingRebalance",
            GroupState::CompletingRebalance => "CompletingRebalance",
            GroupState::Stable => "Stable",
        }
    }
}

/// A member.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) instance_id: Option<Str>,
    pub(crate) client_id: Str,
    pub(crate) client_host: Str,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    /// Protocol names with their metadata, in order of preference. Of equal names the first counts.
    pub(crate) protocols: Vec<(Str, Bytes)>,
    pub(crate) assignment: Bytes,
    /// Whether it awaits its first generation. A new member can time out during its JoinGroup.
    pub(crate) is_new: bool,
    pub(crate) awaiting_join: Option<(Token, i16)>,
    pub(crate) awaiting_sync: Option<Token>,
    pub(crate) session_timer: Option<TimerId>,
}

impl Member {
    /// Its metadata for `protocol`.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        let own = self.protocols.iter().find(|(name, _)| name == protocol);
        own.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    pub(crate) fn elements(&self) -> usize {
        self.protocols.iter().map(|(_, metadata)| protocol_elements(metadata)).sum()
    }

    fn protocol_names(&self) -> impl Iterator<Item = &Str> {
        self.protocols.iter().map(|(name, _)| name)
    }

    /// Whether a pending JoinGroup or SyncGroup keeps its session alive.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }
}

/// A group.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) state: GroupState,
    /// The time of the last state change. Old records lack it.
    pub(crate) state_since_ms: Option<i64>,
    pub(crate) generation: i32,
    pub(crate) protocol_type: Option<Str>,
    pub(crate) protocol_name: Option<Str>,
    pub(crate) leader: Option<Str>,
    /// Where the latest assignment was written.
    pub(crate) assigned_at: Position,
    members: SortedMap<Str, Member>,
    static_members: SortedMap<Str, Str>,
    /// Member ids that were issued but have not joined yet.
    pub(crate) pending: SortedMap<Str, TimerId>,
    /// Members that have not sent SyncGroup in this generation.
    pub(crate) pending_sync: SortedSet<Str>,
    /// Whether the rebalance in preparation is the first since the group was empty.
    pub(crate) is_initial: bool,
    /// Whether a member joined during the current initial delay.
    pub(crate) new_member_added: bool,
    pub(crate) join_timer: Option<TimerId>,
    pub(crate) sync_timer: Option<TimerId>,
    /// The subscribed topics, if the subscriptions can be parsed. They are slices of the members'
    /// metadata at the start of the generation.
    pub(crate) subscribed: Option<Counts<Str>>,
    /// How many members support each protocol.
    support: Counts<Str>,
    joined: usize,
    /// The sum of [`Member::elements`].
    elements: usize,
}

/// A protocol, and the topics that its metadata can name if their names are short.
pub(crate) fn protocol_elements(metadata: &[u8]) -> usize {
    1 + metadata.len() / 8
}

impl Group {
    pub(crate) fn new(state_since_ms: Option<i64>) -> Self {
        Self {
            state: GroupState::Empty,
            state_since_ms,
            generation: 0,
            protocol_type: None,
            protocol_name: None,
            leader: None,
            assigned_at: Position::default(),
            members: SortedMap::new(),
            static_members: SortedMap::new(),
            pending: SortedMap::new(),
            pending_sync: SortedSet::new(),
            is_initial: false,
            new_member_added: false,
            join_timer: None,
            sync_timer: None,
            subscribed: None,
            support: Counts::default(),
            joined: 0,
            elements: 0,
        }
    }

    pub(crate) fn members(&self) -> &SortedMap<Str, Member> {
        &self.members
    }

    pub(crate) fn member(&self, id: &str) -> Option<&Member> {
        self.members.get(id)
    }

    /// Use [`Self::update`] to change `awaiting_join` or `protocols`, which are counted.
    pub(crate) fn member_mut(&mut self, id: &str) -> Option<&mut Member> {
        self.members.get_mut(id)
    }

    pub(crate) fn static_member(&self, instance_id: &str) -> Option<&Str> {
        self.static_members.get(instance_id)
    }

    pub(crate) fn is_leader(&self, id: &str) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader == id)
    }

    /// How many members wait for the end of the join phase.
    pub(crate) fn joined(&self) -> usize {
        self.joined
    }

    /// The protocols and topics that the start of a generation visits.
    pub(crate) fn elements(&self) -> usize {
        self.elements
    }

    pub(crate) fn has_all_joined(&self) -> bool {
        self.joined == self.members.len() && self.pending.is_empty()
    }

    pub(crate) fn transition(&mut self, to: GroupState, now_ms: i64) {
        self.state = to;
        self.state_since_ms = Some(now_ms);
    }

    pub(crate) fn add(&mut self, id: Str, protocol_type: &Str, member: Member) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.clone());
        }
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), id.clone());
        }
        self.leader.get_or_insert_with(|| id.clone());
        self.count(&member, true);
        let former = self.members.insert(id, member);
        assert!(former.is_none(), "a member is added once");
    }

    /// Removes a member and every reference to it.
    pub(crate) fn remove(&mut self, id: &str) -> Option<Member> {
        self.pending_sync.remove(id);
        let member = self.members.remove(id)?;
        self.count(&member, false);
        if let Some(instance_id) = &member.instance_id {
            self.static_members.remove(instance_id);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Gives a static member a new id. It keeps its assignment and leadership.
    pub(crate) fn replace_static(&mut self, instance_id: &Str, old: &str, new: &Str) {
        let mut member = self.members.remove(old).expect("a static member is a member");
        self.joined -= usize::from(member.awaiting_join.is_some());
        (member.awaiting_join, member.awaiting_sync, member.is_new) = (None, None, false);
        if self.pending_sync.remove(old) {
            self.pending_sync.insert(new.clone());
        }
        if self.is_leader(old) {
            self.leader = Some(new.clone());
        }
        self.static_members.insert(instance_id.clone(), new.clone());
        self.members.insert(new.clone(), member);
    }

    /// Takes over what a member's new JoinGroup request sets.
    pub(crate) fn update(&mut self, id: &str, new: Member) {
        let Some(member) = self.members.get_mut(id) else { return };
        self.joined += usize::from(new.awaiting_join.is_some());
        self.joined -= usize::from(member.awaiting_join.is_some());
        if member.protocol_names().ne(new.protocol_names()) {
            self.support.update_all(&sorted_names(member.protocol_names()), false);
            self.support.update_all(&sorted_names(new.protocol_names()), true);
        }
        self.elements = self.elements + new.elements() - member.elements();
        member.protocols = new.protocols;
        member.rebalance_timeout_ms = new.rebalance_timeout_ms;
        member.session_timeout_ms = new.session_timeout_ms;
        member.awaiting_join = new.awaiting_join;
    }

    /// Takes the ticket and version of a member's pending JoinGroup.
    pub(crate) fn take_join(&mut self, id: &str) -> Option<(Token, i16)> {
        let waiting = self.members.get_mut(id)?.awaiting_join.take()?;
        self.joined -= 1;
        Some(waiting)
    }

    fn count(&mut self, member: &Member, enters: bool) {
        if member.awaiting_join.is_some() {
            self.joined = if enters { self.joined + 1 } else { self.joined - 1 };
        }
        self.support.update_all(&sorted_names(member.protocol_names()), enters);
        let own = member.elements();
        self.elements = if enters { self.elements + own } else { self.elements - own };
    }

    /// Whether a member with these protocols may join.
    pub(crate) fn supports(&self, protocol_type: &str, protocols: &[(Str, Bytes)]) -> bool {
        if self.state == GroupState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let everyone = self.members.len();
        let known_to_all = |name: &Str| self.support.of(name) == everyone;
        self.protocol_type.as_ref().is_some_and(|own| own == protocol_type)
            && protocols.iter().any(|(name, _)| known_to_all(name))
    }

    /// The protocol with the most votes among those that all members support.
    pub(crate) fn select_protocol(&self) -> Option<Str> {
        let everyone = self.members.len();
        let mut votes: SortedMap<&Str, usize> = SortedMap::new();
        for member in self.members.values() {
            let mut names = member.protocol_names();
            if let Some(name) = names.find(|name| self.support.of(*name) == everyone) {
                *votes.entry(name).or_default() += 1;
            }
        }
        let most = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| name.clone())
    }

    /// Ensures that the leader has rejoined. Returns false if no member has.
    pub(crate) fn elect_joined_leader(&mut self) -> bool {
        let Some(leader) = &self.leader else { return false };
        let has_joined = |member: &Member| member.awaiting_join.is_some();
        if self.members.get(leader).is_some_and(has_joined) {
            return true;
        }
        let joined = self.members.iter().find(|(_, member)| has_joined(member));
        let Some((id, _)) = joined else { return false };
        self.leader = Some(id.clone());
        true
    }

    pub(crate) fn next_generation(&mut self, now_ms: i64) {
        debug_assert_eq!(
            self.state,
            GroupState::PreparingRebalance,
            "a generation follows a join phase"
        );
        debug_assert_eq!(
            self.joined,
            self.members.values().filter(|it| it.awaiting_join.is_some()).count(),
            "the members that count as joined have a pending JoinGroup"
        );
        debug_assert!(
            self.members.is_empty()
                || self
                    .members
                    .iter()
                    .any(|(id, it)| self.is_leader(id) && it.awaiting_join.is_some()),
            "the leader of a generation has joined it"
        );
        self.generation = self.generation.wrapping_add(1).max(0);
        self.protocol_name = self.select_protocol();
        self.subscribed = self.read_subscriptions();
        let is_empty = self.members.is_empty();
        let next = if is_empty { GroupState::Empty } else { GroupState::CompletingRebalance };
        self.transition(next, now_ms);
        self.pending_sync.clear();
    }

    pub(crate) fn rebalance_timeout_ms(&self) -> i32 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0)
    }

    /// The member list for the leader's JoinGroup response.
    pub(crate) fn join_members(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol_name.as_deref().unwrap_or_default();
        let member = |(id, member): (&Str, &Member)| JoinGroupResponseMember {
            member_id: id.clone(),
            group_instance_id: member.instance_id.clone(),
            metadata: member.metadata(protocol),
            ..Default::default()
        };
        self.members.iter().map(member).collect()
    }

    /// Validates a member id and instance id.
    pub(crate) fn check_member(
        &self,
        id: &str,
        instance_id: Option<&Str>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.static_member(instance_id) {
                None => return Err(ErrorCode::UNKNOWN_MEMBER_ID),
                Some(current) if current != id => return Err(ErrorCode::FENCED_INSTANCE_ID),
                Some(_) => {}
            }
        }
        if self.members.contains_key(id) { Ok(()) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) }
    }

    pub(crate) fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_ref().is_some_and(|own| own == CONSUMER_PROTOCOL)
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed {
            Some(topics) => topics.of(topic) > 0,
            None => self.uses_consumer_protocol(),
        }
    }

    /// The topics in the members' subscriptions, which every version writes first.
    pub(crate) fn read_subscriptions(&self) -> Option<Counts<Str>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        if self.members.is_empty() {
            return Some(Counts::default());
        }
        let protocol = self.protocol_name.as_ref()?;
        let (mut topics, mut previous) = (Counts::default(), Vec::new());
        for member in self.members.values() {
            let mut reader = Reader::new(member.metadata(protocol));
            reader.i16().ok()?;
            let subscription = ConsumerProtocolSubscription::decode(&mut reader, 0).ok()?;
            // Members usually have the same topics.
            if subscription.topics != previous {
                topics.update_all(&sorted_names(subscription.topics.iter()), true);
                previous = subscription.topics;
            }
        }
        Some(topics)
    }
}
