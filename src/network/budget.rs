//! One shard's part of the node's memory budget, and the queues of those who wait for it.
//!
//! | part | share | used for |
//! |---|---|---|
//! | read-ahead | 1/4 | bytes received before admission; half of it only for demoted frames |
//! | shared | 1/2 | admitted requests and their responses, of any client class |
//! | reserves | 1/8 | the same, split evenly over the light and bulk client accounts |
//! | slow reserve | 1/8 | the same, for all slow accounts together |
//!
//! Cluster traffic is counted apart and never competes with clients.

use base::{SortedMap, Token};

use crate::class::Class;

const ACCOUNTS: usize = Tier::ALL.len() * Class::ALL.len();
const _: () = assert!(ACCOUNTS <= u64::BITS as usize);
/// Light and bulk accounts of clients.
const CLIENT_ACCOUNTS: usize = 2 * Class::CLIENT_COUNT;
/// The limit of a cluster account, at least. Nodes keep a few requests in flight each and stay far
/// below it; it bounds a client that poses as a node.
const CLUSTER_BYTES_MIN: usize = 32 << 20;
/// An account within its reserve admits one request of this size whatever the others hold.
pub(crate) const ORDINARY_REQUEST_BYTES_MAX: usize = 2 << 20;
/// Work that a client account may start in one turn, in bytes decoded or encoded: a few
/// milliseconds. The rest waits for the next turn, behind other classes.
const WORK_PER_TURN_MAX: usize = 512 << 10;

/// Separates the requests of one class, so that quick ones never queue behind lengthy ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// Small, and alone on its connection.
    Light,
    /// Large or pipelined.
    Bulk,
    /// Arrives slowly, or takes much of the budget.
    Slow,
}

impl Tier {
    const ALL: [Tier; 3] = [Tier::Light, Tier::Bulk, Tier::Slow];
}

/// Where memory is charged and waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) class: Class,
    pub(crate) tier: Tier,
}

impl Account {
    fn index(self) -> usize {
        Tier::ALL.len() * self.class as usize + self.tier as usize
    }

    fn all() -> impl Iterator<Item = Account> {
        Class::ALL.into_iter().flat_map(|class| Tier::ALL.map(|tier| Self { class, tier }))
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
    queue: SortedMap<Ticket, (Token, Need)>,
}

/// The memory of one server.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    ledgers: [Ledger; ACCOUNTS],
    /// A bit for each ledger that has work in this turn.
    worked: u64,
    client_bytes: usize,
    read_ahead_bytes: usize,
    waiters: usize,
    next_sequence: u64,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Self {
        let ledgers = std::array::from_fn(|_| Ledger::default());
        Self {
            limit,
            ledgers,
            worked: 0,
            client_bytes: 0,
            read_ahead_bytes: 0,
            waiters: 0,
            next_sequence: 0,
        }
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

    /// Whether this many bytes of a partial frame can be kept without a reservation.
    pub(crate) fn can_demote(&self, held_bytes: usize) -> bool {
        self.read_ahead_bytes + held_bytes <= self.limit / 4
    }

    /// Whether a request of this cost would hold up a queue of ordinary ones.
    pub(crate) fn is_oversized(&self, cost: usize) -> bool {
        cost > ORDINARY_REQUEST_BYTES_MAX.max(self.limit / 8)
    }

    /// A connection's read-ahead has changed.
    pub(crate) fn recount_read_ahead(&mut self, before: usize, now: usize) {
        self.read_ahead_bytes = self.read_ahead_bytes + now - before;
    }

    /// Grants the need at once, or queues the connection for [`Budget::next_grant`].
    #[inline(always)]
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
        Err(self.enqueue(account, need, connection))
    }

    #[cold]
    fn enqueue(&mut self, account: Account, need: Need, connection: Token) -> Ticket {
        let ticket = Ticket { needs_memory: need != Need::Start, sequence: self.next_sequence };
        self.next_sequence += 1;
        self.ledgers[account.index()].queue.insert(ticket, (connection, need));
        self.waiters += 1;
        ticket
    }

    /// Takes a connection out of its queue.
    pub(crate) fn withdraw(&mut self, account: Account, ticket: Ticket) {
        self.ledgers[account.index()].queue.remove(&ticket).expect("it was queued");
        self.waiters -= 1;
    }

    /// Grants the need of one queued connection, if there is room now.
    #[inline]
    pub(crate) fn next_grant(&mut self) -> Option<Token> {
        if self.waiters == 0 { None } else { self.grant_to_first_waiter() }
    }

    fn grant_to_first_waiter(&mut self) -> Option<Token> {
        let account = self.grantable()?;
        let (_, (connection, need)) = self.ledgers[account.index()].queue.pop_first()?;
        self.waiters -= 1;
        self.grant(account, need);
        Some(connection)
    }

    /// An account whose first waiter can proceed.
    #[inline]
    pub(crate) fn grantable(&self) -> Option<Account> {
        if self.waiters == 0 { None } else { self.find_grantable() }
    }

    fn find_grantable(&self) -> Option<Account> {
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

    /// Returns a reservation that will not be committed.
    pub(crate) fn cancel_reservation(&mut self, account: Account, bytes: usize) {
        self.commit(account, bytes);
        self.release(account, bytes);
    }

    /// Charges memory that is already allocated. An overdrawn account admits nothing more.
    #[inline]
    pub(crate) fn charge(&mut self, account: Account, bytes: usize) {
        self.ledgers[account.index()].used += bytes;
        if !account.class.is_between_nodes() {
            self.client_bytes += bytes;
        }
    }

    #[inline]
    pub(crate) fn release(&mut self, account: Account, bytes: usize) {
        self.ledgers[account.index()].used -= bytes;
        if !account.class.is_between_nodes() {
            self.client_bytes -= bytes;
        }
    }

    #[inline]
    pub(crate) fn add_work(&mut self, account: Account, bytes: usize) {
        self.ledgers[account.index()].work += bytes;
        self.worked |= 1 << account.index();
    }

    #[inline]
    pub(crate) fn end_of_turn(&mut self) {
        while self.worked != 0 {
            self.ledgers[self.worked.trailing_zeros() as usize].work = 0;
            self.worked &= self.worked - 1;
        }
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

    #[inline]
    fn can_grant(&self, account: Account, need: Need) -> bool {
        let has_time = self.ledgers[account.index()].work < WORK_PER_TURN_MAX;
        (has_time || account.class == Class::Cluster) && self.fits(account, need)
    }

    /// Beyond their reserve, slow requests yield to bulk ones and leave them some shared memory.
    #[inline(never)]
    fn has_room_for_slow(&self, class: Class, bytes: usize) -> bool {
        let ledger = |class, tier| &self.ledgers[Account { class, tier }.index()];
        let used: usize = Class::ALL.iter().map(|class| ledger(*class, Tier::Slow).used).sum();
        used + bytes <= self.limit / 8
            || (ledger(class, Tier::Bulk).queue.is_empty()
                && self.client_bytes + bytes <= self.limit / 16 * 7)
    }

    #[inline]
    fn fits(&self, account: Account, need: Need) -> bool {
        let Ledger { used, reserved, .. } = self.ledgers[account.index()];
        let (shared, reserves) = (self.limit / 2, self.limit / 8);
        let reserve = reserves / CLIENT_ACCOUNTS;
        let cluster_limit = reserves.max(CLUSTER_BYTES_MIN);
        match (account.class.is_between_nodes(), need) {
            (true, Need::Memory(bytes)) => used == 0 || used + bytes <= cluster_limit,
            (true, Need::Start) => used - reserved <= cluster_limit,
            (false, Need::Memory(bytes)) => {
                // A request larger than the budget must still be served: one at a time.
                let overdraft = CLIENT_ACCOUNTS * ORDINARY_REQUEST_BYTES_MAX;
                let may_overdraw = bytes <= ORDINARY_REQUEST_BYTES_MAX
                    || self.client_bytes <= shared + reserves.max(overdraft);
                let has_room = match account.tier {
                    Tier::Light | Tier::Bulk => self.client_bytes + bytes <= shared,
                    Tier::Slow => self.has_room_for_slow(account.class, bytes),
                };
                has_room || used + bytes <= reserve || (used <= reserve && may_overdraw)
            }
            // Reservations do not count against the account: they end only by starting.
            (false, Need::Start) => {
                self.client_bytes <= shared + reserves || used - reserved <= reserve
            }
        }
    }
}
