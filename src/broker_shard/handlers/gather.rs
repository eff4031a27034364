//! Groups the parts of a request by owner, and puts their outcomes back into request order.

use std::iter::Map;
use std::vec::IntoIter;

use base::ShardId;
use smart_default::SmartDefault;

/// Labelled outcomes, in request order.
pub(super) type Outcomes<L, T> = Map<IntoIter<(L, Slot<T>)>, fn((L, Slot<T>)) -> (L, T)>;

/// Parts `P` with labels `L` and outcomes `T`. Its work is linear in the parts, however many owners
/// they have.
#[derive(Debug, SmartDefault)]
pub(super) struct Gather<L, P, T> {
    slots: Vec<(L, Slot<T>)>,
    /// Sorted by shard.
    owners: Vec<Owner<P>>,
    owners_left: usize,
}

/// The state of one part.
#[derive(Debug)]
pub enum Slot<T> {
    /// With the index of its owner's previous part.
    Sent(Option<usize>),
    Done(T),
}

#[derive(Debug)]
struct Owner<P> {
    shard: ShardId,
    unsent: Vec<P>,
    /// The index of its last part without an outcome.
    last: Option<usize>,
}

impl<P> Owner<P> {
    /// The last parts go first, because outcomes are assigned from the end.
    fn take_piece(&mut self, limit: usize) -> Vec<P> {
        match self.unsent.len().saturating_sub(limit) {
            0 => std::mem::take(&mut self.unsent),
            kept => self.unsent.split_off(kept),
        }
    }
}

impl<L, P, T> Gather<L, P, T> {
    pub(super) fn reserve(&mut self, parts: usize) {
        self.slots.reserve(parts);
    }

    /// Adds the next part with its owner, or its outcome if it has failed already.
    #[inline]
    pub(super) fn add(
        &mut self,
        label: L,
        route: Result<(ShardId, P), T>,
        new_list: impl FnOnce() -> Vec<P>,
    ) {
        let (shard, part) = match route {
            Ok(routed) => routed,
            Err(outcome) => return self.slots.push((label, Slot::Done(outcome))),
        };
        let index = self.find(shard).unwrap_or_else(|index| {
            self.owners.insert(index, Owner { shard, unsent: new_list(), last: None });
            self.owners_left += 1;
            index
        });
        let owner = &mut self.owners[index];
        owner.unsent.push(part);
        let previous = owner.last.replace(self.slots.len());
        self.slots.push((label, Slot::Sent(previous)));
    }

    /// Takes each owner's parts.
    pub(super) fn take_parts(&mut self) -> impl Iterator<Item = (ShardId, Vec<P>)> {
        self.owners.iter_mut().map(|owner| (owner.shard, std::mem::take(&mut owner.unsent)))
    }

    /// Takes at most `limit` parts of each owner.
    pub(super) fn take_pieces(&mut self, limit: usize) -> impl Iterator<Item = (ShardId, Vec<P>)> {
        self.owners.iter_mut().map(move |owner| (owner.shard, owner.take_piece(limit)))
    }

    /// Takes at most `limit` further parts of an owner that has replied.
    pub(super) fn take_piece(&mut self, owner: ShardId, limit: usize) -> Vec<P> {
        let index = self.find(owner).expect("only an owner replies");
        self.owners[index].take_piece(limit)
    }

    /// Moves the outcomes of the parts that an owner was sent out of `outcomes`.
    ///
    /// # Panics
    /// If their number differs from that of those parts.
    #[inline]
    pub(super) fn on_reply(&mut self, from: ShardId, outcomes: &mut Vec<T>) {
        let index = self.find(from).expect("only an owner replies");
        let owner = &mut self.owners[index];
        while let Some((_, slot)) = owner.last.map(|index| &mut self.slots[index])
            && let Slot::Sent(previous) = *slot
            && let Some(outcome) = outcomes.pop()
        {
            (*slot, owner.last) = (Slot::Done(outcome), previous);
        }
        assert!(outcomes.is_empty(), "an owner returned too many outcomes");
        if owner.unsent.is_empty() {
            assert!(owner.last.is_none(), "an owner returned too few outcomes");
            self.owners_left -= 1;
        }
    }

    /// Gives every unfinished part this outcome.
    pub(super) fn fail_rest(&mut self, outcome: impl Fn() -> T) {
        for (_, slot) in &mut self.slots {
            if matches!(slot, Slot::Sent(_)) {
                *slot = Slot::Done(outcome());
            }
        }
        self.owners_left = 0;
    }

    pub(super) fn is_complete(&self) -> bool {
        self.owners_left == 0
    }

    /// # Panics
    /// Unless it is complete.
    pub(super) fn outcomes(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().map(|(_, slot)| match slot {
            Slot::Done(outcome) => outcome,
            Slot::Sent(_) => unreachable!("an owner has not replied yet"),
        })
    }

    /// # Panics
    /// Unless it is complete.
    pub(super) fn into_outcomes(self) -> Outcomes<L, T> {
        self.slots.into_iter().map(|(label, slot)| match slot {
            Slot::Done(outcome) => (label, outcome),
            Slot::Sent(_) => unreachable!("an owner has not replied yet"),
        })
    }

    /// Empties it for the next request, once it is complete.
    pub(super) fn reset(&mut self) {
        base::reset(&mut self.slots);
        base::reset(&mut self.owners);
    }

    fn find(&self, shard: ShardId) -> Result<usize, usize> {
        self.owners.binary_search_by_key(&shard, |owner| owner.shard)
    }
}
