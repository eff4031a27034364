//! One shard's use of the node's memory budget, and the queues of those who wait for it.
//!
//! | part | share | used for |
//! |---|---|---|
//! | read-ahead | 1/4 | bytes received before admission; half of it only for demoted frames |
//! | shared | 1/2 | admitted requests and their responses, of any client class |
//! | reserves | 1/8 | the same, split evenly over the light and bulk client accounts |
//! | slow reserve | 1/8 | the same, for all slow accounts together |
//!
//! Shards borrow the shared part from each other, and have even parts of the rest. Cluster traffic
//! is counted apart and never competes with clients.

mod borrowing;

use base::{Instant, SortedMap, Token};

pub use self::borrowing::RequestMemory;
use self::borrowing::{Overdraft, Share};
use crate::class::Class;
use crate::limits::Limits;

const ACCOUNTS: usize = Tier::ALL.len() * Class::ALL.len();
const _: () = assert!(ACCOUNTS <= u64::BITS as usize);
/// Light and bulk accounts of clients.
const CLIENT_ACCOUNTS: usize = 2 * Class::CLIENT_COUNT;
/// The limit of a cluster account, at least. Nodes keep a few requests in flight each and stay far
/// below it; it bounds a client that poses as a node.
const CLUSTER_BYTES_MIN: usize = 32 << 20;
/// An account within its reserve admits one request of this size whatever the others hold.
pub(crate) const ORDINARY_REQUEST_BYTES_MAX: usize = 2 << 20;
/// Up to this size, it does so without an [`Overdraft`] from the node.
const SMALL_REQUEST_BYTES_MAX: usize = 64 << 10;

/// Separates the requests of one class, so that quick ones never queue behind lengthy ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// Small, and alone on its connection.
    Light,
    /// Large, pipelined, or a listing of all topics.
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
    /// Kept until the account is within its reserve again, or the shard within its memory.
    overdraft: Option<Box<Overdraft>>,
    /// Whether the first waiter may use `overdraft`.
    may_overdraw: bool,
    queue: SortedMap<Ticket, (Token, Need)>,
}

/// The memory of one server.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    pub(crate) limits: Limits,
    /// The shard's even part of the node's budget.
    part: usize,
    /// The read-ahead up to which stalled frames are demoted.
    stalled_bytes_max: usize,
    share: Share,
    /// Whether it holds or waits for anything of the node's, or has waiters that may need to.
    is_borrowing: bool,
    retry_at: Option<Instant>,
    ledgers: [Ledger; ACCOUNTS],
    /// A bit for each ledger that has work in this turn.
    worked: u64,
    client_bytes: usize,
    read_ahead_bytes: usize,
    waiters: usize,
    next_sequence: u64,
}

impl MemoryBudget {
    pub(crate) fn new(memory: RequestMemory, limits: Limits) -> Self {
        let ledgers = std::array::from_fn(|_| Ledger::default());
        Self {
            limits,
            part: memory.part_bytes(),
            stalled_bytes_max: memory.stalled_bytes().max(memory.part_bytes() / 4),
            share: Share::new(memory),
            is_borrowing: false,
            retry_at: None,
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

    /// Whether a class holds over half of the shard's part of the shared memory.
    pub(crate) fn holds_much(&self, class: Class) -> bool {
        let used = |tier| self.ledgers[Account { class, tier }.index()].used;
        Tier::ALL.into_iter().map(used).sum::<usize>() > self.part / 4
    }

    pub(crate) fn read_ahead_bytes(&self) -> usize {
        self.read_ahead_bytes
    }

    pub(crate) fn waiters(&self) -> usize {
        self.waiters
    }

    pub(crate) fn part_bytes(&self) -> usize {
        self.part
    }

    pub(crate) fn borrowed_bytes(&self) -> usize {
        self.share.borrowed_bytes()
    }

    /// How much more may be received before admission.
    pub(crate) fn read_ahead_room(&self) -> usize {
        (self.part / 8).saturating_sub(self.read_ahead_bytes)
    }

    /// Whether this many bytes of a partial frame can be kept without a reservation.
    pub(crate) fn can_demote(&self, held_bytes: usize, is_stalled: bool) -> bool {
        let limit = if is_stalled { self.stalled_bytes_max } else { self.part / 4 };
        self.read_ahead_bytes + held_bytes <= limit
    }

    /// Whether a request of this cost would hold up a queue of ordinary ones.
    pub(crate) fn is_oversized(&self, cost: usize) -> bool {
        cost > ORDINARY_REQUEST_BYTES_MAX.max(self.part / 8)
    }

    /// A connection's read-ahead has changed.
    pub(crate) fn recount_read_ahead(&mut self, before: usize, now: usize) {
        self.read_ahead_bytes = self.read_ahead_bytes + now - before;
    }

    /// Grants the need at once, or queues the connection for [`MemoryBudget::next_grant`].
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
        self.is_borrowing = true;
        ticket
    }

    /// Takes a connection out of its queue.
    pub(crate) fn withdraw(&mut self, account: Account, ticket: Ticket) {
        self.ledgers[account.index()].queue.remove(&ticket).expect("it was queued");
        self.ledgers[account.index()].may_overdraw = false;
        self.waiters -= 1;
    }

    /// Grants the need of one queued connection, if there is room now.
    #[inline]
    pub(crate) fn next_grant(&mut self, now: Instant) -> Option<Token> {
        if self.waiters == 0 { None } else { self.grant_to_first_waiter(now) }
    }

    fn grant_to_first_waiter(&mut self, now: Instant) -> Option<Token> {
        let account = self.grantable().or_else(|| {
            self.borrow(now);
            self.grantable()
        })?;
        let (_, (connection, need)) = self.ledgers[account.index()].queue.pop_first()?;
        self.waiters -= 1;
        self.ledgers[account.index()].may_overdraw &= need == Need::Start;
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

    /// Whether a connection of this shard or of another waits for this account's memory.
    pub(crate) fn is_exhausted(&self, account: Account) -> bool {
        let Ledger { used, overdraft, .. } = &self.ledgers[account.index()];
        let is_shared = !account.class.is_between_nodes() && *used > self.reserve();
        self.first_need(account).is_some_and(|need| !self.fits(account, need))
            || (is_shared && self.share.is_recalled())
            || overdraft.as_ref().is_some_and(|it| it.is_recalled())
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
    pub(crate) fn end_of_turn(&mut self, now: Instant) {
        while self.worked != 0 {
            self.ledgers[self.worked.trailing_zeros() as usize].work = 0;
            self.worked &= self.worked - 1;
        }
        if self.is_borrowing {
            self.settle(now);
        }
    }

    #[inline]
    fn reserve(&self) -> usize {
        self.part / 8 / CLIENT_ACCOUNTS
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
        let has_time = self.ledgers[account.index()].work < self.limits.work_per_turn;
        (has_time || account.class == Class::Cluster) && self.fits(account, need)
    }

    /// Beyond their reserve, slow requests yield to bulk ones and leave them some shared memory.
    #[inline(never)]
    fn has_room_for_slow(&self, class: Class, bytes: usize) -> bool {
        let ledger = |class, tier| &self.ledgers[Account { class, tier }.index()];
        let used: usize = Class::ALL.iter().map(|class| ledger(*class, Tier::Slow).used).sum();
        used + bytes <= self.part / 8
            || (ledger(class, Tier::Bulk).queue.is_empty()
                && self.client_bytes + bytes <= self.share.bytes() / 8 * 7)
    }

    #[inline]
    fn fits(&self, account: Account, need: Need) -> bool {
        let Ledger { used, reserved, may_overdraw, .. } = self.ledgers[account.index()];
        let (shared, reserves, reserve) = (self.share.bytes(), self.part / 8, self.reserve());
        let cluster_limit = reserves.max(CLUSTER_BYTES_MIN);
        match (account.class.is_between_nodes(), need) {
            (true, Need::Memory(bytes)) => used == 0 || used + bytes <= cluster_limit,
            (true, Need::Start) => used - reserved <= cluster_limit,
            (false, Need::Memory(bytes)) => {
                let may_overdraw = may_overdraw || bytes <= SMALL_REQUEST_BYTES_MAX;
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

/// Borrowing from the node.
impl MemoryBudget {
    /// When a waiter may get memory that another shard has returned.
    #[inline]
    pub(crate) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Whether connections wait, or those of other shards may come to wait for this one.
    #[inline]
    pub(crate) fn may_delay_others(&self) -> bool {
        self.is_borrowing && (self.waiters > 0 || self.share.has_surplus() || self.has_overdrafts())
    }

    fn has_overdrafts(&self) -> bool {
        self.ledgers.iter().any(|ledger| ledger.overdraft.is_some())
    }

    #[cold]
    fn settle(&mut self, now: Instant) {
        // Memory that was borrowed for a waiter stays until the next turn admits it.
        if self.grantable().is_none() {
            self.share.shrink(self.client_bytes);
        }
        self.borrow(now);
        self.is_borrowing = self.waiters > 0 || self.borrowed_bytes() > 0 || self.has_overdrafts();
    }

    /// Borrows for the waiter that needs the least, and then overdrafts for those that are left.
    #[cold]
    fn borrow(&mut self, now: Instant) {
        let clients = || Account::all().filter(|it| !it.class.is_between_nodes());
        let wanted = clients().filter_map(|it| self.shared_bytes_needed(it)).min();
        self.share.grow(now, wanted);
        self.retry_at = self.share.retry_at();
        for account in clients() {
            let retry_at = self.update_overdraft(now, account);
            self.retry_at = Instant::earliest([self.retry_at, retry_at]);
        }
    }

    /// The shared memory with which the first waiter would fit, if it does not.
    fn shared_bytes_needed(&self, account: Account) -> Option<usize> {
        let need = self.first_need(account).filter(|need| !self.fits(account, *need))?;
        let bulk = Account { tier: Tier::Bulk, ..account };
        match (need, account.tier) {
            (Need::Start, _) => Some(self.client_bytes.saturating_sub(self.part / 8)),
            (Need::Memory(_), Tier::Slow) if self.first_need(bulk).is_some() => None,
            (Need::Memory(bytes), Tier::Slow) => Some((self.client_bytes + bytes).div_ceil(7) * 8),
            (Need::Memory(bytes), _) => Some(self.client_bytes + bytes),
        }
    }

    /// Returns, keeps or asks for the account's overdraft. Returns when to ask again.
    fn update_overdraft(&mut self, now: Instant, account: Account) -> Option<Instant> {
        let (index, reserves) = (account.index(), self.part / 8);
        let is_in_reserve = self.ledgers[index].used <= self.reserve();
        // A request larger than the budget must still be served: one at a time.
        let allowance = reserves.max(CLIENT_ACCOUNTS * ORDINARY_REQUEST_BYTES_MAX);
        let has_oversized = self.client_bytes > self.share.bytes() + allowance
            || self.ledgers.iter().any(|ledger| ledger.may_overdraw);
        let wanted = match self.first_need(account) {
            Some(need @ Need::Memory(bytes)) if is_in_reserve && !self.fits(account, need) => {
                Some(bytes).filter(|bytes| *bytes <= ORDINARY_REQUEST_BYTES_MAX || !has_oversized)
            }
            _ => None,
        };
        let is_overdrawn = !is_in_reserve && self.client_bytes > self.share.bytes() + reserves;
        let ledger = &mut self.ledgers[index];
        ledger.may_overdraw &= is_in_reserve;
        ledger.overdraft.take_if(|it| match it.is_held() {
            true => !is_overdrawn && !ledger.may_overdraw,
            false => wanted.is_none_or(|bytes| !it.suits(bytes)),
        });
        let bytes = wanted?;
        let new = || Box::new(Overdraft::new(&self.share, index, bytes));
        let overdraft = ledger.overdraft.get_or_insert_with(new);
        ledger.may_overdraw = overdraft.acquire(now);
        overdraft.retry_at()
    }
}
