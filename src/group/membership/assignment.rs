//! A member's current assignment and its reconciliation with the target assignment (KIP-848).

use std::cmp::Ordering;

use base::CompactSort;

/// The epoch with which a member joins.
pub(crate) const JOIN_EPOCH: i32 = 0;
/// The epoch with which a member leaves.
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// The epoch of a static member that has left and keeps its partitions until its session expires.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// The progress of a member's reconciliation. The numbers are stored in records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member has its whole target for its epoch.
    Stable = 0,
    /// The member stays at its epoch until it acknowledges a revocation.
    Unrevoked = 1,
    /// Other members still own a part of its target.
    Unreleased = 2,
}

impl MemberState {
    pub(crate) fn from_code(code: i8) -> Self {
        match code {
            0 => Self::Stable,
            1 => Self::Unrevoked,
            // An unknown state is also reconciled at the next heartbeat.
            _ => Self::Unreleased,
        }
    }
}

/// What a member owns. Both lists are sorted and give the epoch at which it got each partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assignment<P> {
    pub(crate) state: MemberState,
    pub(crate) epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) assigned: Vec<(P, i32)>,
    pub(crate) revoking: Vec<(P, i32)>,
}

/// The input of one reconciliation step. Lists are sorted.
pub(crate) struct Reconciliation<'a, P> {
    pub(crate) target_epoch: i32,
    pub(crate) target: &'a [P],
    /// What the member reports to own; `None` if that has not changed.
    pub(crate) reported: Option<&'a [P]>,
    pub(crate) has_resubscribed: bool,
    /// The target may be older than the member's subscription.
    pub(crate) is_subscribed: &'a dyn Fn(&P) -> bool,
    pub(crate) has_owner: &'a dyn Fn(&P) -> bool,
}

impl<P> Default for Assignment<P> {
    fn default() -> Self {
        let (assigned, revoking) = Default::default();
        Self {
            state: MemberState::Stable,
            epoch: JOIN_EPOCH,
            previous_epoch: -1,
            assigned,
            revoking,
        }
    }
}

impl<P: Clone + Ord> Assignment<P> {
    pub(crate) fn partitions(&self) -> impl Iterator<Item = P> {
        self.assigned.iter().map(|(partition, _)| partition.clone())
    }

    /// The partitions that no other member may get.
    pub(crate) fn owned(&self) -> impl Iterator<Item = P> {
        self.assigned.iter().chain(&self.revoking).map(|(partition, _)| partition.clone())
    }

    /// Calls `change` with each entry that `next` adds to a list or removes from it.
    pub(crate) fn changes_to(&self, next: &Self, mut change: impl FnMut(&P, bool)) {
        for (old, new) in [(&self.assigned, &next.assigned), (&self.revoking, &next.revoking)] {
            let (mut old, mut new) = (old.iter().peekable(), new.iter().peekable());
            loop {
                let order = match (old.peek(), new.peek()) {
                    (None, None) => break,
                    (Some(old), Some(new)) => old.0.cmp(&new.0),
                    (Some(_), None) => Ordering::Less,
                    (None, Some(_)) => Ordering::Greater,
                };
                match (old.next_if(|_| order.is_le()), new.next_if(|_| order.is_ge())) {
                    (Some((removed, _)), None) => change(removed, false),
                    (None, Some((added, _))) => change(added, true),
                    _ => {}
                }
            }
        }
    }

    /// The epoch since which the member has owned `partition`.
    pub(crate) fn owned_since(&self, partition: &P) -> Option<i32> {
        find(&self.assigned, partition).or_else(|| find(&self.revoking, partition))
    }

    pub(crate) fn is_reconciled(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// Whether a heartbeat may carry `epoch`. The previous epoch means that a response was lost,
    /// which is harmless if the member owns only what is still assigned to it.
    pub(crate) fn accepts_epoch(&self, epoch: i32, reported: Option<&[P]>) -> bool {
        let is_assigned = |all: &[P]| all.iter().all(|it| find(&self.assigned, it).is_some());
        let is_previous = epoch == self.previous_epoch && epoch < self.epoch;
        epoch == JOIN_EPOCH
            || epoch == self.epoch
            || is_previous && reported.is_some_and(is_assigned)
    }

    /// The assignment that is reserved for a static member while it restarts.
    pub(crate) fn reserved(&self) -> Self {
        let assigned = self.partitions().map(|partition| (partition, JOIN_EPOCH)).collect();
        Self { epoch: STATIC_LEAVE_EPOCH, assigned, revoking: Vec::new(), ..*self }
    }

    /// The next assignment, if the member can make progress.
    pub(crate) fn reconcile(&self, input: &Reconciliation<'_, P>) -> Option<Self> {
        let still_owns = |revoked: &[(P, i32)]| match input.reported {
            Some(reported) => reported.iter().any(|it| find(revoked, it).is_some()),
            None => !revoked.is_empty(),
        };
        let is_blocked = still_owns(&self.revoking);
        if !input.has_resubscribed && (is_blocked || self.is_reconciled(input.target_epoch)) {
            return None;
        }
        // During a revocation, only an unsubscription takes further partitions away.
        let select = |is_kept: bool| {
            let (mut target, mut selected) = (input.target, Vec::new());
            for entry @ (it, _) in &self.assigned {
                let is_wanted = is_blocked || seek(&mut target, |own| own, it).is_some();
                if is_kept == (is_wanted && (input.is_subscribed)(it)) {
                    selected.push(entry.clone());
                }
            }
            selected
        };
        let mut revoking = select(false);
        if is_blocked {
            revoking.extend_from_slice(&self.revoking);
            revoking.compact_sort();
        }
        let next = if still_owns(&revoking) {
            Self { state: MemberState::Unrevoked, assigned: select(true), revoking, ..*self }
        } else {
            self.advance(input)
        };
        (next != *self).then_some(Self { previous_epoch: self.epoch, ..next })
    }

    /// Moves to the target epoch with every partition of the target that no other member owns.
    fn advance(&self, input: &Reconciliation<'_, P>) -> Self {
        let (mut state, mut assigned) =
            (MemberState::Stable, Vec::with_capacity(input.target.len()));
        let mut current = &self.assigned[..];
        for partition in input.target.iter().filter(|it| (input.is_subscribed)(it)) {
            if let Some(kept) = seek(&mut current, |(it, _)| it, partition) {
                assigned.push(kept.clone());
            } else if (input.has_owner)(partition) && find(&self.revoking, partition).is_none() {
                state = MemberState::Unreleased;
            } else {
                assigned.push((partition.clone(), input.target_epoch));
            }
        }
        Self { state, epoch: input.target_epoch, assigned, revoking: Vec::new(), ..*self }
    }
}

/// Finds `wanted` in a sorted list and drops the entries up to it, so that looking up ascending
/// values takes one pass.
fn seek<'a, T, P: Ord>(rest: &mut &'a [T], key: fn(&T) -> &P, wanted: &P) -> Option<&'a T> {
    while let [first, later @ ..] = *rest {
        match key(first).cmp(wanted) {
            Ordering::Less => *rest = later,
            Ordering::Equal => {
                *rest = later;
                return Some(first);
            }
            Ordering::Greater => break,
        }
    }
    None
}

fn find<P: Ord>(sorted: &[(P, i32)], partition: &P) -> Option<i32> {
    sorted.binary_search_by(|(it, _)| it.cmp(partition)).ok().map(|index| sorted[index].1)
}

#[cfg(test)]
mod tests {
    use super::MemberState::{Stable, Unreleased, Unrevoked};
    use super::*;

    /// A letter is a partition. Another member owns `x`, and `u` is no longer subscribed.
    #[test]
    fn reconciliation_steps() {
        let cases = [
            ((Stable, 6, "ab", ""), "ab", None, None),
            ((Stable, 5, "ab", ""), "abc", None, Some((Stable, 6, "abc", ""))),
            ((Stable, 5, "ab", ""), "ac", None, Some((Unrevoked, 5, "a", "b"))),
            ((Stable, 5, "ab", ""), "ac", Some("a"), Some((Stable, 6, "ac", ""))),
            ((Stable, 5, "a", ""), "abx", None, Some((Unreleased, 6, "ab", ""))),
            ((Stable, 6, "au", ""), "au", None, Some((Unrevoked, 6, "a", "u"))),
            ((Stable, 5, "a", ""), "au", None, Some((Stable, 6, "a", ""))),
            ((Unrevoked, 5, "a", "b"), "ac", None, None),
            ((Unrevoked, 5, "a", "b"), "ac", Some("ab"), None),
            ((Unrevoked, 5, "a", "b"), "ac", Some("a"), Some((Stable, 6, "ac", ""))),
            ((Unrevoked, 5, "a", "b"), "ab", Some("a"), Some((Stable, 6, "ab", ""))),
            ((Unrevoked, 5, "a", "b"), "c", Some("a"), Some((Unrevoked, 5, "", "a"))),
            ((Unrevoked, 5, "au", "b"), "u", None, Some((Unrevoked, 5, "a", "bu"))),
            ((Unreleased, 6, "a", ""), "ax", None, None),
            ((Unreleased, 6, "a", ""), "ab", None, Some((Stable, 6, "ab", ""))),
        ];
        for (before, target, reported, after) in cases {
            let since = |it: u8| (it, if before.2.as_bytes().contains(&it) { 3 } else { 6 });
            let build = |(state, epoch, assigned, revoking): (_, _, &str, &str)| Assignment {
                state,
                epoch,
                previous_epoch: before.1,
                assigned: assigned.bytes().map(since).collect(),
                revoking: revoking.bytes().map(|it| (it, 3)).collect(),
            };
            let current = build(before);
            let next = current.reconcile(&Reconciliation {
                target_epoch: 6,
                target: target.as_bytes(),
                reported: reported.map(str::as_bytes),
                has_resubscribed: target.contains('u'),
                is_subscribed: &|it| *it != b'u',
                has_owner: &|it| *it == b'x' || current.owned_since(it).is_some(),
            });
            assert_eq!(next, after.map(build), "{before:?} to {target} with {reported:?}");
        }
    }
}
