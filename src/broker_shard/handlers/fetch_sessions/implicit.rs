//! Sessions that the broker keeps for consumers that list their partitions in every request
//! (decision 0069). Their ids are negative, and no client learns or can use one.

use base::{Loan, Map, RecentMap, SharedMemory};
use broker_codecs::{FetchKey, FetchPosition, ListedState};
use io_api::SocketId;

use super::session::Session;

#[derive(Debug)]
pub(crate) struct ImplicitSessions {
    /// The node's budget, in partitions.
    budget: SharedMemory,
    ids: Map<SocketId, i32>,
    sessions: RecentMap<i32, Implicit>,
    last_id: i32,
}

#[derive(Debug)]
struct Implicit {
    session: Session,
    partitions: Loan,
    /// Whether the connection's latest Fetch has had a response for which a session pays off.
    is_ready: bool,
}

impl ImplicitSessions {
    pub(super) fn new(budget: SharedMemory) -> Self {
        Self { budget, ids: Map::default(), sessions: RecentMap::default(), last_id: 0 }
    }

    pub(crate) fn count(&self) -> usize {
        self.ids.len()
    }

    /// Lets the connection's next Fetch use a session, if the budget has room for its partitions.
    pub(crate) fn expect_repetition(&mut self, connection: SocketId, partitions: usize) {
        if let Some(known) = self.ids.get(&connection).and_then(|id| self.sessions.get_mut(id)) {
            known.is_ready = true;
        } else if let Some(partitions) = self.budget.try_borrow(partitions) {
            let id = self.unused_id();
            self.ids.insert(connection, id);
            self.sessions
                .insert(id, Implicit { session: Session::default(), partitions, is_ready: true });
        }
    }

    /// Applies a request as in [`Session::list`], and returns the session's id. `Err` is a session
    /// that has ended, because it has outgrown the budget or the request repeats a partition.
    pub(super) fn open(
        &mut self,
        connection: SocketId,
        partitions: &[(FetchKey, FetchPosition)],
        states: &mut Vec<ListedState>,
    ) -> Option<Result<i32, (i32, Session)>> {
        let id = *self.ids.get(&connection)?;
        let it = self.sessions.get_mut(&id).filter(|it| it.is_ready)?;
        it.is_ready = false;
        let is_listed = it.session.list(partitions, states);
        let (weight, borrowed) = (it.session.weight(), it.partitions.amount());
        if weight < borrowed {
            it.partitions.resize(weight);
        }
        if is_listed && (weight <= borrowed || it.partitions.try_grow(weight - borrowed)) {
            return Some(Ok(id));
        }
        self.remove(connection).map(Err)
    }

    pub(super) fn get(&mut self, id: i32) -> Option<&mut Session> {
        self.sessions.get_mut(&id).map(|it| &mut it.session)
    }

    pub(super) fn remove(&mut self, connection: SocketId) -> Option<(i32, Session)> {
        let id = self.ids.remove(&connection)?;
        Some((id, self.sessions.remove(&id)?.session))
    }

    pub(super) fn expire_routes(&mut self) {
        self.sessions.values_mut().for_each(|it| it.session.expire_routes());
    }

    fn unused_id(&mut self) -> i32 {
        loop {
            self.last_id = self.last_id.checked_sub(1).unwrap_or(-1);
            if !self.sessions.contains_key(&self.last_id) {
                return self.last_id;
            }
        }
    }
}
