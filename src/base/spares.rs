//! Empty vectors that keep their allocation for the next request.

use std::collections::VecDeque;

use smart_default::SmartDefault;

const SPARES_MAX: usize = 64;
/// A small request may get any spare up to this size, and is not charged for it.
const SPARE_BYTES_MAX: usize = 2 << 10;

/// The limits of the larger vectors, which only [`Spares::take_for`] returns.
const LARGE_SPARES_MAX: usize = 4;
const LARGE_SPARE_BYTES_MAX: usize = 32 << 10;
/// A large spare has at most this many times the requested capacity.
const EXCESS_MAX: usize = 4;

/// How many queues [`SpareQueues`] keeps, and for how many items each has room.
const SPARE_QUEUES_MAX: usize = 1_024;
const SPARE_QUEUE_ITEMS_MAX: usize = 8;

/// A bounded pool of vectors. One may be recycled into another pool than it came from, or never.
#[derive(Debug, SmartDefault)]
pub struct Spares<T> {
    small: Vec<Vec<T>>,
    /// Oldest first. `None` until a large vector is requested.
    large: Option<Vec<Vec<T>>>,
}

impl<T> Spares<T> {
    /// An empty vector.
    #[inline]
    pub fn take(&mut self) -> Vec<T> {
        self.small.pop().unwrap_or_default()
    }

    /// An empty vector with room for `count` items. The allocator would return memory that has left
    /// the processor's cache.
    #[inline]
    pub fn take_for(&mut self, count: usize) -> Vec<T> {
        let is_small = count <= SPARE_BYTES_MAX / size_of::<T>();
        let mut list = if is_small { self.take() } else { self.take_large(count) };
        list.reserve_exact(count);
        list
    }

    /// Drops the items, and keeps the vector if there is room.
    #[inline]
    pub fn recycle(&mut self, mut list: Vec<T>) {
        if !is_small(&list) {
            self.recycle_large(list);
        } else if list.capacity() > 0 && self.small.len() < SPARES_MAX {
            list.clear();
            self.small.push(list);
        }
    }

    #[inline(never)]
    fn take_large(&mut self, count: usize) -> Vec<T> {
        let (large, wanted) = (self.large.get_or_insert_default(), count..=EXCESS_MAX * count);
        let newest = large.iter().rposition(|list| wanted.contains(&list.capacity()));
        newest.map(|index| large.remove(index)).unwrap_or_default()
    }

    #[inline(never)]
    fn recycle_large(&mut self, mut list: Vec<T>) {
        if let Some(large) = &mut self.large
            && list.capacity() <= LARGE_SPARE_BYTES_MAX / size_of::<T>()
        {
            if large.len() == LARGE_SPARES_MAX {
                large.remove(0);
            }
            list.clear();
            large.push(list);
        }
    }
}

/// A bounded pool of short queues, for many owners that each need one only briefly. The last one to
/// be returned is lent first, because it is still in the processor's cache.
#[derive(Debug, SmartDefault)]
pub struct SpareQueues<T>(Vec<VecDeque<T>>);

impl<T> SpareQueues<T> {
    /// Gives a queue that has no allocation that of a spare one, if there is one.
    #[inline(always)]
    pub fn lend(&mut self, queue: &mut VecDeque<T>) {
        if queue.capacity() == 0
            && let Some(spare) = self.0.pop()
        {
            // The old one owns nothing, but dropping it would cost a call.
            std::mem::forget(std::mem::replace(queue, spare));
        }
    }

    /// Takes the allocation of an empty queue. One that has been long keeps its own.
    #[inline(always)]
    pub fn reclaim(&mut self, queue: &mut VecDeque<T>) {
        if queue.is_empty()
            && (1..=SPARE_QUEUE_ITEMS_MAX).contains(&queue.capacity())
            && self.0.len() < SPARE_QUEUES_MAX
        {
            self.0.push(std::mem::take(queue));
        }
    }
}

/// Lets an empty queue continue at the start of its allocation. A queue that rarely has more than
/// one item then keeps using the same cache line.
#[inline(always)]
pub fn rewind<T>(queue: &mut VecDeque<T>) {
    if queue.is_empty() {
        queue.clear();
    }
}

/// Empties a vector that is reused in place, and frees it if a large request has grown it.
#[inline]
pub fn reset<T>(list: &mut Vec<T>) {
    if is_small(list) { list.clear() } else { *list = Vec::new() }
}

#[inline]
fn is_small<T>(list: &Vec<T>) -> bool {
    list.capacity() <= SPARE_BYTES_MAX / size_of::<T>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_limited_number_of_small_vectors_is_kept() {
        let mut spares = Spares::default();
        spares.recycle(vec![1_u8; SPARE_BYTES_MAX + 1]);
        assert_eq!(spares.take().capacity(), 0);
        (0..=SPARES_MAX).for_each(|_| spares.recycle(vec![1; SPARE_BYTES_MAX]));
        for _ in 0..SPARES_MAX {
            let spare = spares.take();
            assert_eq!((spare.len(), spare.capacity()), (0, SPARE_BYTES_MAX));
        }
        assert_eq!(spares.take().capacity(), 0);
    }

    #[test]
    fn only_a_limited_number_of_short_and_empty_queues_is_lent() {
        let mut spares = SpareQueues::default();
        let [mut used, mut long] = [VecDeque::from([1]), VecDeque::with_capacity(9)];
        [&mut used, &mut long].into_iter().for_each(|it| spares.reclaim(it));
        assert_eq!((spares.0.len(), long.capacity()), (0, 9));
        (0..=SPARE_QUEUES_MAX).for_each(|_| spares.reclaim(&mut VecDeque::with_capacity(8)));
        let mut new = VecDeque::new();
        [&mut used, &mut new].into_iter().for_each(|it| spares.lend(it));
        assert_eq!((used, new.capacity(), spares.0.len()), ([1].into(), 8, SPARE_QUEUES_MAX - 1));
    }

    #[test]
    fn a_large_vector_is_reused_only_for_a_similar_size() {
        let size = LARGE_SPARE_BYTES_MAX;
        let least = size / EXCESS_MAX;
        for (first, second, capacity) in
            [(size, least, size), (size, least - 1, least - 1), (size + 1, size, size)]
        {
            let mut spares = Spares::<u8>::default();
            let lists = [first; LARGE_SPARES_MAX + 1].map(|count| spares.take_for(count));
            lists.into_iter().for_each(|list| spares.recycle(list));
            for _ in 0..LARGE_SPARES_MAX {
                assert_eq!(spares.take_for(second).capacity(), capacity);
            }
            assert_eq!(spares.take_for(second).capacity(), second);
        }
    }

    #[test]
    fn a_reset_frees_only_a_large_vector() {
        for (length, capacity) in [(SPARE_BYTES_MAX, SPARE_BYTES_MAX), (SPARE_BYTES_MAX + 1, 0)] {
            let mut list = vec![1_u8; length];
            reset(&mut list);
            assert_eq!((list.len(), list.capacity()), (0, capacity));
        }
    }
}
