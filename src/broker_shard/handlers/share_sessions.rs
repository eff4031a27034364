//! The share sessions of this shard's connections (KIP-932).
//!
//! A session ends with the connection that opened it, and a connection that fetches stays on its
//! shard. Each session is announced to every data shard, which releases its locks at its end.

use base::{Loan, Map, ShardId, SortedMap, SortedSet, Token};
use broker_replicas::context::Context;
use io_api::SocketId;
use protocol::ErrorCode;
use shard_messages::{PartitionKey, Request, ShareAction, ShareMember};

/// The epoch of the request that opens a session.
pub const INITIAL_EPOCH: i32 = 0;
/// The epoch of the request that closes it.
pub const FINAL_EPOCH: i32 = -1;

#[derive(Debug, Default)]
pub struct ShareSessions {
    sessions: SortedMap<ShareMember, Session>,
    by_connection: Map<SocketId, SortedSet<ShareMember>>,
    partition_count: usize,
}

#[derive(Debug)]
struct Session {
    connection: SocketId,
    next_epoch: i32,
    partitions: SortedSet<PartitionKey>,
    fetches: usize,
    /// Its parts of the node's limits on sessions and on their partitions.
    slot: Loan,
    weight: Loan,
}

impl ShareSessions {
    /// The sessions of this shard, and their partitions.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.sessions.len() as u64, self.partition_count as u64)
    }

    /// The number of partitions in the member's session.
    pub fn partitions_of(&self, member: &ShareMember) -> usize {
        self.sessions.get(member).map_or(0, |it| it.partitions.len())
    }

    /// Opens an empty session. A member whose session is replaced keeps its locks.
    pub fn open(
        &mut self,
        cx: &mut Context<'_>,
        member: &ShareMember,
        connection: SocketId,
    ) -> Result<(), ErrorCode> {
        let shared = &cx.setup.shared;
        let replaced = self.sessions.get_mut(member).map(|session| session.slot.split(1));
        let slot = replaced.or_else(|| shared.share_sessions.try_borrow(1));
        let slot = slot.ok_or(ErrorCode::SHARE_SESSION_LIMIT_REACHED)?;
        let weight = shared.share_session_partitions.charge(0);
        announce(cx, member, || ShareAction::OpenSession);
        self.close(cx, member);
        let session = Session {
            connection,
            next_epoch: 1,
            partitions: SortedSet::new(),
            fetches: 0,
            slot,
            weight,
        };
        self.sessions.insert(member.clone(), session);
        self.by_connection.entry(connection).or_default().insert(member.clone());
        Ok(())
    }

    /// Checks and counts the epoch of a request within a session.
    pub fn resume(&mut self, member: &ShareMember, epoch: i32) -> Result<(), ErrorCode> {
        if epoch == INITIAL_EPOCH {
            return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
        }
        let session = self.sessions.get_mut(member).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        if epoch != session.next_epoch && epoch != FINAL_EPOCH {
            return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
        }
        session.next_epoch = session.next_epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }

    /// Changes the partitions of a session and returns them, each fetch starting with another.
    /// A session that exceeds the limit is closed.
    pub fn update(
        &mut self,
        cx: &mut Context<'_>,
        member: &ShareMember,
        added: impl Iterator<Item = PartitionKey>,
        forgotten: impl Iterator<Item = PartitionKey>,
    ) -> Result<Vec<PartitionKey>, ErrorCode> {
        let session = self.sessions.get_mut(member).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        self.partition_count -= session.partitions.len();
        session.partitions.extend(added);
        for key in forgotten {
            session.partitions.remove(&key);
        }
        self.partition_count += session.partitions.len();
        let added = session.partitions.len().saturating_sub(session.weight.amount());
        if added > 0 && !session.weight.try_grow(added) {
            self.close(cx, member);
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        session.weight.resize(session.partitions.len());
        let mut partitions = Vec::from_iter(session.partitions.iter().copied());
        partitions.rotate_left(session.fetches % session.partitions.len().max(1));
        session.fetches += 1;
        Ok(partitions)
    }

    pub fn close(&mut self, cx: &mut Context<'_>, member: &ShareMember) {
        let Some(session) = self.sessions.remove(member) else { return };
        self.partition_count -= session.partitions.len();
        if let Some(members) = self.by_connection.get_mut(&session.connection) {
            members.remove(member);
        }
        announce(cx, member, || ShareAction::CloseSession);
    }

    pub(super) fn disconnected(&mut self, cx: &mut Context<'_>, connection: SocketId) {
        for member in self.by_connection.remove(&connection).unwrap_or_default() {
            self.close(cx, &member);
        }
    }
}

fn announce(cx: &mut Context<'_>, member: &ShareMember, action: impl Fn() -> ShareAction) {
    for to in (0..cx.setup.data_shards).map(ShardId) {
        cx.request(to, Token::NONE, Request::SharePartitions(Box::new((member.clone(), action()))));
    }
}
