//! Groups without their type, for the operations that treat all types alike.

use std::ops::Bound;

use base::{Instant, Now, SortedMap, SortedSet};
use coordinator::{KeyValue, Position};
use metadata::{Image, Topic};
use protocol::{ErrorCode, GroupRecord, Str};

use super::group::{Group, GroupType};
use super::groups::{Context, Groups, Log, Managed};

/// Groups with their ids, in order.
pub(crate) type Listing<'a> = Box<dyn Iterator<Item = (&'a Str, &'a dyn AnyGroup)> + 'a>;

/// What fences a member's offset requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberEpoch {
    pub(crate) epoch: i32,
    pub(crate) is_classic: bool,
}

/// A [`Group`] of any type.
pub(crate) trait AnyGroup {
    fn kind(&self) -> &'static str;
    fn has_offsets(&self) -> bool;
    fn state(&self) -> &'static str;
    fn size(&self) -> usize;
    fn elements(&self) -> usize;
    fn consumes(&self, topic: &str) -> bool;
    fn topics_version(&self) -> u64;
    fn member_epoch(&self, member: &str) -> Result<MemberEpoch, ErrorCode>;
    fn owned_since(&self, member: &str, topic: &Topic, index: i32) -> Option<i32>;
}

/// [`Groups`] of any type.
pub(crate) trait AnyGroups {
    fn get(&self, id: &str) -> Option<&dyn AnyGroup>;
    fn get_committed(&self, id: &str) -> Option<&dyn AnyGroup>;
    fn list(&self, after: Option<&Str>) -> Listing<'_>;
    fn list_committed(&self, after: Option<&Str>) -> Listing<'_>;
    fn empty_since_ms(&self, id: &str) -> Option<i64>;
    fn replay(&mut self, record: &GroupRecord, timestamp_ms: i64) -> Option<Str>;
    fn on_loaded(&mut self, now: Now, image: &Image);
    fn on_commit(&mut self, position: Position);
    fn rollback(&mut self, now: Now, image: &Image, position: Position);
    fn on_metadata_update(&mut self, now: Instant, image: &Image, previous: &Image);
    fn next_timer(&self) -> Option<Instant>;
    fn begin_slice(&mut self, now: Instant) -> bool;
    fn pop_expired(&mut self, now: Instant) -> Option<((Str, Str), &'static str)>;
    fn run_background(&mut self, log: &mut dyn Log, now: Now, image: &Image) -> bool;
    fn write(
        &mut self,
        log: &mut dyn Log,
        cx: Context<'_>,
        classic_records: [Option<KeyValue>; 2],
    ) -> Result<(), ErrorCode>;
    fn remove_members(
        &mut self,
        log: &mut dyn Log,
        cx: Context<'_>,
        members: &SortedSet<Str>,
    ) -> Result<(), ErrorCode>;
    fn delete(
        &mut self,
        log: &mut dyn Log,
        cx: Context<'_>,
        successor: Option<KeyValue>,
    ) -> Result<(), ErrorCode>;
}

impl<K: GroupType> AnyGroup for Group<K> {
    fn kind(&self) -> &'static str {
        K::NAME
    }

    fn has_offsets(&self) -> bool {
        K::HAS_OFFSETS
    }

    fn state(&self) -> &'static str {
        K::state(self)
    }

    fn size(&self) -> usize {
        self.members().len()
    }

    fn elements(&self) -> usize {
        Self::elements(self)
    }

    fn consumes(&self, topic: &str) -> bool {
        self.own().consumes(topic)
    }

    fn topics_version(&self) -> u64 {
        self.own().topics().version()
    }

    fn member_epoch(&self, member: &str) -> Result<MemberEpoch, ErrorCode> {
        let member = self.roster().identify(member, None)?;
        let is_classic = K::classic_session_timeout_ms(&member.details).is_some();
        Ok(MemberEpoch { epoch: member.assignment.epoch, is_classic })
    }

    fn owned_since(&self, member: &str, topic: &Topic, index: i32) -> Option<i32> {
        self.own().owned_since(&self.members().get(member)?.assignment, topic, index)
    }
}

impl<K: Managed> AnyGroups for Groups<K> {
    fn get(&self, id: &str) -> Option<&dyn AnyGroup> {
        Some(self.latest().get(id)?)
    }

    fn get_committed(&self, id: &str) -> Option<&dyn AnyGroup> {
        Some(self.committed().get(id)?)
    }

    fn list(&self, after: Option<&Str>) -> Listing<'_> {
        listing(self.latest(), after)
    }

    fn list_committed(&self, after: Option<&Str>) -> Listing<'_> {
        listing(self.committed(), after)
    }

    fn empty_since_ms(&self, id: &str) -> Option<i64> {
        Self::empty_since_ms(self, id)
    }

    fn replay(&mut self, record: &GroupRecord, timestamp_ms: i64) -> Option<Str> {
        Self::replay(self, record, timestamp_ms)
    }

    fn on_loaded(&mut self, now: Now, image: &Image) {
        Self::on_loaded(self, now, image);
    }

    fn on_commit(&mut self, position: Position) {
        Self::on_commit(self, position);
    }

    fn rollback(&mut self, now: Now, image: &Image, position: Position) {
        Self::rollback(self, now, image, position);
    }

    fn on_metadata_update(&mut self, now: Instant, image: &Image, previous: &Image) {
        Self::on_metadata_update(self, now, image, previous);
    }

    fn next_timer(&self) -> Option<Instant> {
        Self::next_timer(self)
    }

    fn begin_slice(&mut self, now: Instant) -> bool {
        Self::begin_slice(self, now)
    }

    fn pop_expired(&mut self, now: Instant) -> Option<((Str, Str), &'static str)> {
        Self::pop_expired(self, now)
    }

    fn run_background(&mut self, log: &mut dyn Log, now: Now, image: &Image) -> bool {
        Self::run_background(self, log, now, image)
    }

    fn write(
        &mut self,
        log: &mut dyn Log,
        cx: Context<'_>,
        classic_records: [Option<KeyValue>; 2],
    ) -> Result<(), ErrorCode> {
        Self::write(self, log, cx, classic_records)
    }

    fn remove_members(
        &mut self,
        log: &mut dyn Log,
        cx: Context<'_>,
        members: &SortedSet<Str>,
    ) -> Result<(), ErrorCode> {
        Self::remove_members(self, log, cx, members)
    }

    fn delete(
        &mut self,
        log: &mut dyn Log,
        cx: Context<'_>,
        successor: Option<KeyValue>,
    ) -> Result<(), ErrorCode> {
        Self::delete(self, log, cx, successor)
    }
}

fn listing<'a, K: GroupType>(
    groups: &'a SortedMap<Str, Group<K>>,
    after: Option<&Str>,
) -> Listing<'a> {
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    let groups = groups.range::<Str, _>((from, Bound::Unbounded));
    Box::new(groups.map(|(id, group)| (id, group as &dyn AnyGroup)))
}
