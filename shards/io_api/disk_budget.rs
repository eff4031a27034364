//! The budget for the background work of one log directory (decision 0113).
//!
//! All classes of work draw on one *shared rate*, which follows the disk's latency. Each class also
//! has a *floor*, a rate of its own that no other class can use. Whichever of the two can pay for
//! an operation sooner does so. A class is therefore never slower than its floor.
//!
//! The scheduler (`src/broker_replicas/logs/scheduler`) sets these rates. Whoever performs an
//! operation charges it, whether that is a state machine or a thread of the driver.

use std::sync::Arc;

use base::{Burst, Duration, Instant, Locked, SharedRate};
use smart_default::SmartDefault;
use strum::VariantArray;

/// A smaller operation is charged as this many bytes, because volumes also limit their operations.
pub const OPERATION_BYTES_MIN: usize = 64 << 10;

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum WorkClass {
    /// The reads for fetches that miss the page cache.
    Readahead,
    /// The writes of compactions, and their reads that wait for the disk.
    Compaction,
    /// Repairs, and the checks that an error or an operator has started.
    Repairs,
    /// The scrub, and the check of the bytes that a recovery has skipped.
    Checks,
    /// The reads of copies to remote storage.
    Uploads,
    /// Freeing the blocks of discarded files.
    Removals,
    /// Segment checkpoints.
    Checkpoints,
}

impl WorkClass {
    /// In the order of their declaration.
    pub const ALL: [Self; 7] = *Self::VARIANTS.as_array().expect("it has every variant");

    /// Whether the class may use the shared rate. Removals and checkpoints stay at their floors:
    /// they gain nothing from ending early, and their cost is not in the bytes that they transfer.
    fn transfers_bytes(self) -> bool {
        !matches!(self, Self::Removals | Self::Checkpoints)
    }
}

/// What applies to a class while it is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClassLimits {
    /// The bytes per second that the class gets however slow the disk is. It is positive.
    pub floor: u64,
    /// The bytes that its readers together should request at a time.
    pub read_bytes: u64,
}

/// The rates of one log directory. Clones share them. No class is limited at first.
#[derive(Clone, Debug, Default)]
pub struct DiskBudget {
    /// Its accounts count the references to a class, so a clone must not add any.
    rates: Arc<Rates>,
}

#[derive(Debug, Default)]
struct Rates {
    shared: EvenRate,
    classes: [Arc<Class>; WorkClass::ALL.len()],
}

#[derive(Debug, Default)]
struct Class {
    floor: EvenRate,
    limits: Locked<Option<ClassLimits>>,
}

/// A rate that saves nothing while it is unused, because a burst would fill the disk's queue.
#[derive(Clone, Debug, SmartDefault)]
struct EvenRate(#[default(SharedRate::new(Burst::Saved(Duration::ZERO)))] SharedRate);

impl DiskBudget {
    /// A handle for one user of a class, such as one compaction.
    pub fn account(&self, class: WorkClass) -> DiskAccount {
        DiskAccount {
            class: Arc::clone(&self.rates.classes[class as usize]),
            shared: class.transfers_bytes().then(|| self.rates.shared.0.clone()),
        }
    }

    /// Sets the shared rate in bytes per second, and the limits of each class that has any.
    pub fn set(
        &self,
        now: Instant,
        shared_rate: f64,
        limits_of: impl Fn(WorkClass) -> Option<ClassLimits>,
    ) {
        assert!(shared_rate > 0.0, "the shared rate would never pay its debt");
        self.rates.shared.0.set_rate(now, Some(shared_rate));
        for (class, state) in WorkClass::ALL.into_iter().zip(&self.rates.classes) {
            let limits = limits_of(class);
            assert!(limits.is_none_or(|it| it.floor > 0), "{class:?} could starve");
            state.floor.0.set_rate(now, limits.map(|it| it.floor as f64));
            state.limits.with(|it| *it = limits);
        }
    }

    /// The shared rate in bytes per second, once it has been set.
    pub fn shared_rate(&self) -> Option<f64> {
        self.rates.shared.0.with_meter(|meter| meter.rate())
    }

    /// The floor of a class in bytes per second. `None` if the class is not limited.
    pub fn floor(&self, class: WorkClass) -> Option<u64> {
        self.rates.classes[class as usize].limits.with(|it| it.map(|limits| limits.floor))
    }

    /// All that was charged so far, with or without a limit, to the classes that share the rate.
    pub fn transferred_bytes(&self) -> u64 {
        let classes = WorkClass::ALL.into_iter().zip(&self.rates.classes);
        let sharing = classes.filter(|(class, _)| class.transfers_bytes());
        self.rates.shared.0.total() + sharing.map(|(_, it)| it.floor.0.total()).sum::<u64>()
    }
}

/// One user's access to a [`DiskBudget`]. The default has no limit.
#[derive(Debug, Default)]
pub struct DiskAccount {
    class: Arc<Class>,
    shared: Option<SharedRate>,
}

impl DiskAccount {
    /// Charges one operation of the disk. Returns the time until its turn.
    pub fn charge(&self, now: Instant, bytes: usize) -> Duration {
        self.charge_part(now, bytes.max(OPERATION_BYTES_MIN))
    }

    /// Like [`Self::charge`] without the minimum, for bytes that reach the disk with others.
    pub fn charge_part(&self, now: Instant, bytes: usize) -> Duration {
        let paid_in = |rate: &SharedRate| rate.with_meter(|it| it.delay_after(now, bytes as f64));
        let floor = &self.class.floor.0;
        let sooner = self.shared.as_ref().filter(|shared| paid_in(shared) < paid_in(floor));
        sooner.unwrap_or(floor).reserve(now, bytes)
    }

    /// Returns bytes that were charged but not transferred. They go to the floor, so that an
    /// estimate that was too high cannot keep the class below it.
    pub fn refund(&self, bytes: usize) {
        self.class.floor.0.refund(bytes);
    }

    /// The time until the floor or the shared rate is free of debt.
    pub fn delay(&self, now: Instant) -> Duration {
        let own = self.class.floor.0.delay(now);
        self.shared.as_ref().map_or(own, |shared| own.min(shared.delay(now)))
    }

    /// This user's part of [`ClassLimits::read_bytes`]. `None` if the class is not limited.
    pub fn read_bytes(&self) -> Option<u64> {
        // The budget has one reference, and each account has another.
        let users = (Arc::strong_count(&self.class) - 1).max(1);
        self.class.limits.with(|it| it.map(|limits| limits.read_bytes / users as u64))
    }
}

#[cfg(test)]
mod tests {
    use WorkClass::{Checks, Compaction, Readahead, Removals};

    use super::*;

    const MB: u64 = 1_000_000;

    fn budget(shared_rate: u64, floor: Option<u64>) -> DiskBudget {
        let (budget, limits) =
            (DiskBudget::default(), floor.map(|floor| ClassLimits { floor, read_bytes: 600 }));
        budget.set(Instant::ZERO, shared_rate as f64, |_| limits);
        budget
    }

    /// The MB/s of each class in 100 s, if its users charge `bytes` whenever it is their turn.
    fn rates(budget: &DiskBudget, classes: &[(WorkClass, usize)], bytes: usize) -> Vec<u64> {
        let (mut turns, mut totals) = (base::Timers::default(), vec![0; classes.len()]);
        for (index, (_, users)) in classes.iter().enumerate() {
            (0..*users).for_each(|_| _ = turns.set(Instant::ZERO, index));
        }
        let end = Instant::ZERO + Duration::from_secs(100);
        while let Some(now) = turns.next_at().filter(|at| *at < end) {
            let index = turns.expired(now).unwrap();
            totals[index] += bytes as u64;
            turns.set(now + budget.account(classes[index].0).charge(now, bytes), index);
        }
        totals.into_iter().map(|total| (total + 50 * MB) / 100 / MB).collect()
    }

    #[test]
    fn no_crowd_takes_the_floor_of_a_class_and_all_stay_within_the_rates() {
        let classes = [(Readahead, 200), (Compaction, 2), (Checks, 1)];
        let rates = rates(&budget(40 * MB, Some(5 * MB)), &classes, 100_000);
        assert_eq!(rates, [45, 5, 5]);
    }

    #[test]
    fn a_lone_transfer_gets_the_shared_rate_but_a_removal_only_its_floor() {
        for (class, shared_rate, expected) in
            [(Compaction, 40, 40), (Compaction, 1, 5), (Removals, 40, 5)]
        {
            let budget = budget(shared_rate * MB, Some(5 * MB));
            assert_eq!(rates(&budget, &[(class, 1)], 100_000), [expected], "{class:?}");
            assert_eq!(budget.transferred_bytes() > 0, class == Compaction);
        }
    }

    #[test]
    fn a_small_operation_costs_the_minimum_unless_its_class_has_no_limit() {
        for (floor, expected) in [(Some(OPERATION_BYTES_MIN as u64), [0, 1, 2]), (None, [0; 3])] {
            let account = budget(1, floor).account(Checks);
            assert_eq!([(); 3].map(|()| account.charge(Instant::ZERO, 1).as_secs()), expected);
        }
    }

    #[test]
    fn the_users_of_a_class_divide_the_size_of_its_reads() {
        let budget = budget(MB, Some(MB));
        let (first, _clone) = (budget.account(Compaction), budget.clone());
        let others = [Compaction, Compaction, Readahead].map(|it| budget.account(it));
        assert_eq!(first.read_bytes(), Some(200));
        drop(others);
        assert_eq!([first.read_bytes(), DiskAccount::default().read_bytes()], [Some(600), None]);
    }
}
