//! One shard's part of the node's memory budget, and the queues of those who wait for it.
//!
//! | part | share | used for |
//! |---|---|---|
//! | read-ahead | 1/8 | bytes received before their request is admitted |
//! | shared | 5/8 | admitted requests and their responses, of any client class |
//! | reserves | 1/4 | the same, split evenly over the client accounts |
//!
//! Cluster traffic is counted apart and never competes with clients.

use std::collections::BTreeMap;

use base::Token;

use crate::class::Class;

const ACCOUNTS: usize = 2 * Class::ALL.len();
const CLIENT_ACCOUNTS: usize = ACCOUNTS - 2;
/// The limit of a cluster account, at least. Nodes keep a few requests in flight each and stay far
/// below it; it bounds a client that poses as a node.
const CLUSTER_BYTES_MIN: usize = 32 << 20;
/// An empty account admits one request of this size whatever the others hold.
pub(crate) const ORDINARY_REQUEST_BYTES_MAX: usize = 2 << 20;
/// Work that a client account may start in one turn, in bytes decoded or encoded: a few
/// milliseconds. The rest waits for the next turn, behind other classes.
const WORK_PER_TURN_MAX: usize = 512 << 10;

/// Where memory is charged. Each class has one account for bulk requests (large or pipelined) and
/// one for the rest, so that a light client never queues behind heavy ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) class: Class,
    pub(crate) is_bulk: bool,
}

impl Account {
    fn index(self) -> usize {
        2 * self.class as usize + usize::from(self.is_bulk)
    }

    fn all() -> impl Iterator<Item = Account> {
        Class::ALL
            .into_iter()
            .flat_map(|class| [false, true].map(|is_bulk| Self { class, is_bulk }))
    }
}

/// What a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// Memory for its next request.
    Memory(usize),
    /// Permission to start a request that it has received into reserved memory.
    Start,
}

/// A place in an account's queue. Received requests go first: they already hold memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket {
    needs_memory: bool,
    sequence: u64,
}

#[derive(Debug, Default)]
struct Ledger {
    used: usize,
    /// The part of `used` that is reserved for requests that have not started.
    reserved: usize,
    work: usize,
    queue: BTreeMap<Ticket, (Token, Need)>,
}

/// The memory of one server.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    ledgers: [Ledger; ACCOUNTS],
    client_bytes: usize,
    read_ahead_bytes: usize,
    waiters: usize,
    next_sequence: u64,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Self {
        let ledgers = Default::default();
        Self { limit, ledgers, client_bytes: 0, read_ahead_bytes: 0, waiters: 0, next_sequence: 0 }
    }

    /// Bytes of client requests and responses.
    pub(crate) fn client_bytes(&self) -> usize {
        self.client_bytes
    }

    pub(crate) fn read_ahead_bytes(&self) -> usize {
        self.read_ahead_bytes
    }

    pub(crate) fn waiters(&self) -> usize {
        self.waiters
    }

    /// How much more may be received before admission.
    pub(crate) fn read_ahead_room(&self) -> usize {
        (self.limit / 8).saturating_sub(self.read_ahead_bytes)
    }

    /// A connection's read-ahead has changed.
    pub(crate) fn recount_read_ahead(&mut self, before: usize, now: usize) {
        self.read_ahead_bytes = self.read_ahead_bytes + now - before;
    }

    /// Grants the need at once, or queues the connection for [`Budget::next_grant`].
    pub(crate) fn request(
        &mut self,
        account: Account,
        need: Need,
        connection: Token,
    ) -> Result<(), Ticket> {
        let is_first = need == Need::Start || self.ledgers[account.index()].queue.is_empty();
        if is_first && self.can_grant(account, need) {
            self.grant(account, need);
            return Ok(());
        }
        let ticket = Ticket { needs_memory: need != Need::Start, sequence: self.next_sequence };
        self.next_sequence += 1;
        self.ledgers[account.index()].queue.insert(ticket, (connection, need));
        self.waiters += 1;
        Err(ticket)
    }

    /// Takes a connection out of its queue.
    pub(crate) fn withdraw(&mut self, account: Account, ticket: Ticket) {
        self.ledgers[account.index()].queue.remove(&ticket).expect("it was queued");
        self.waiters -= 1;
    }

    /// Grants the need of one queued connection, if there is room now.
    pub(crate) fn next_grant(&mut self) -> Option<Token> {
        let account = self.grantable()?;
        let (_, (connection, need)) = self.ledgers[account.index()].queue.pop_first()?;
        self.waiters -= 1;
        self.grant(account, need);
        Some(connection)
    }

    /// An account whose first waiter can proceed.
    pub(crate) fn grantable(&self) -> Option<Account> {
        if self.waiters == 0 {
            return None;
        }
        Account::all().find(|it| self.first_need(*it).is_some_and(|need| self.can_grant(*it, need)))
    }

    /// Whether a connection waits for this account's memory.
    pub(crate) fn is_exhausted(&self, account: Account) -> bool {
        self.first_need(account).is_some_and(|need| !self.fits(account, need))
    }

    /// Whether any connection waits for memory.
    pub(crate) fn is_any_exhausted(&self) -> bool {
        Account::all().any(|account| self.is_exhausted(account))
    }

    /// Turns a reservation into an ordinary charge.
    pub(crate) fn commit(&mut self, account: Account, bytes: usize) {
        self.ledgers[account.index()].reserved -= bytes;
    }

    /// Charges memory that is already allocated. An overdrawn account admits nothing more.
    pub(crate) fn charge(&mut self, account: Account, bytes: usize) {
        self.ledgers[account.index()].used += bytes;
        if account.class != Class::Cluster {
            self.client_bytes += bytes;
        }
    }

    pub(crate) fn release(&mut self, account: Account, bytes: usize) {
        self.ledgers[account.index()].used -= bytes;
        if account.class != Class::Cluster {
            self.client_bytes -= bytes;
        }
    }

    pub(crate) fn add_work(&mut self, account: Account, bytes: usize) {
        self.ledgers[account.index()].work += bytes;
    }

    pub(crate) fn end_of_turn(&mut self) {
        self.ledgers.iter_mut().for_each(|ledger| ledger.work = 0);
    }

    fn first_need(&self, account: Account) -> Option<Need> {
        self.ledgers[account.index()].queue.first_key_value().map(|(_, (_, need))| *need)
    }

    fn grant(&mut self, account: Account, need: Need) {
        if let Need::Memory(bytes) = need {
            self.charge(account, bytes);
            self.ledgers[account.index()].reserved += bytes;
        }
    }

    fn can_grant(&self, account: Account, need: Need) -> bool {
        let has_time = self.ledgers[account.index()].work < WORK_PER_TURN_MAX;
        (has_time || account.class == Class::Cluster) && self.fits(account, need)
    }

    fn fits(&self, account: Account, need: Need) -> bool {
        let Ledger { used, reserved, .. } = self.ledgers[account.index()];
        let (shared, reserves) = (self.limit / 8 * 5, self.limit / 4);
        let reserve = reserves / CLIENT_ACCOUNTS;
        let cluster_limit = reserves.max(CLUSTER_BYTES_MIN);
        match (account.class, need) {
            (Class::Cluster, Need::Memory(bytes)) => used == 0 || used + bytes <= cluster_limit,
            (Class::Cluster, Need::Start) => used - reserved <= cluster_limit,
            (_, Need::Memory(bytes)) => {
                // A request larger than the budget must still be served: one at a time.
                let overdraft = CLIENT_ACCOUNTS * ORDINARY_REQUEST_BYTES_MAX;
                let may_overdraw = bytes <= ORDINARY_REQUEST_BYTES_MAX
                    || self.client_bytes <= shared + reserves.max(overdraft);
                self.client_bytes + bytes <= shared
                    || used + bytes <= reserve
                    || (used == 0 && may_overdraw)
            }
            // Reservations do not count against the account: they end only by starting.
            (_, Need::Start) => {
                self.client_bytes <= shared + reserves || used - reserved <= reserve
            }
        }
    }
}
