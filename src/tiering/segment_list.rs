//! Segments in the order of their start offsets, in chunks that clones share.
//!
//! The catalog and a replica's owner both hold its segments. A change copies one chunk, and there
//! is no table by id, so a segment takes little more than its own size.

use std::sync::Arc;

use base::{Offset, Uuid};

use crate::segment::Segment;

const CHUNK_SEGMENTS_MAX: usize = 128;
/// A chunk grows by this many segments at a time.
const GROWTH_SEGMENTS: usize = 4;

#[derive(Clone, Debug, Default)]
pub(crate) struct SegmentList {
    /// No chunk is empty.
    chunks: Vec<Arc<Vec<Segment>>>,
    len: usize,
}

/// A chunk, and a segment in it. It is valid until the list changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position(usize, usize);

impl SegmentList {
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Segment> + DoubleEndedIterator {
        Counted { inner: self.chunks.iter().flat_map(|chunk| chunk.iter()), len: self.len }
    }

    /// The segments that start at or below `offset`, in descending order.
    pub(crate) fn down_from(&self, offset: Offset) -> impl Iterator<Item = &Segment> {
        let chunks = self.chunks[..self.chunks_up_to(offset)].iter().rev();
        chunks.flat_map(move |chunk| chunk[..segments_up_to(chunk, offset)].iter().rev())
    }

    /// Searches from both ends, because copies finish at one and deletions happen at the other.
    pub(crate) fn position(&self, id: Uuid) -> Option<Position> {
        let count = self.chunks.len();
        let mut order = (0..count).map(|it| if it % 2 == 0 { count - 1 - it / 2 } else { it / 2 });
        order.find_map(|at| Some(Position(at, self.chunks[at].iter().rposition(|it| it.id == id)?)))
    }

    pub(crate) fn get(&self, Position(chunk, at): Position) -> &Segment {
        &self.chunks[chunk][at]
    }

    pub(crate) fn get_mut(&mut self, Position(chunk, at): Position) -> &mut Segment {
        &mut Arc::make_mut(&mut self.chunks[chunk])[at]
    }

    /// Adds a segment after all others that start at or below its start.
    pub(crate) fn insert(&mut self, segment: Segment) {
        self.len += 1;
        let index = self.chunks_up_to(segment.start_offset).saturating_sub(1);
        let Some(chunk) = self.chunks.get_mut(index) else {
            return self.chunks.push(Arc::new(vec![segment]));
        };
        let at = segments_up_to(chunk, segment.start_offset);
        if at == CHUNK_SEGMENTS_MAX {
            return self.chunks.insert(index + 1, Arc::new(vec![segment]));
        }
        let chunk = Arc::make_mut(chunk);
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(GROWTH_SEGMENTS);
        }
        chunk.insert(at, segment);
        if chunk.len() > CHUNK_SEGMENTS_MAX {
            let upper = chunk.split_off(CHUNK_SEGMENTS_MAX / 2);
            chunk.shrink_to_fit();
            self.chunks.insert(index + 1, Arc::new(upper));
        }
    }

    pub(crate) fn remove(&mut self, Position(chunk, at): Position) {
        self.len -= 1;
        if self.chunks[chunk].len() == 1 {
            self.chunks.remove(chunk);
        } else {
            let chunk = Arc::make_mut(&mut self.chunks[chunk]);
            chunk.remove(at);
            if chunk.capacity() >= chunk.len() + 2 * GROWTH_SEGMENTS {
                chunk.shrink_to_fit();
            }
        }
    }

    fn chunks_up_to(&self, offset: Offset) -> usize {
        self.chunks.partition_point(|chunk| chunk[0].start_offset <= offset)
    }
}

fn segments_up_to(chunk: &[Segment], offset: Offset) -> usize {
    chunk.partition_point(|it| it.start_offset <= offset)
}

/// An iterator whose length is known.
struct Counted<I> {
    inner: I,
    len: usize,
}

impl<I: Iterator> Iterator for Counted<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        self.len = self.len.saturating_sub(1);
        self.inner.next()
    }

    fn nth(&mut self, skipped: usize) -> Option<I::Item> {
        self.len = self.len.saturating_sub(skipped).saturating_sub(1);
        self.inner.nth(skipped)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl<I: DoubleEndedIterator> DoubleEndedIterator for Counted<I> {
    fn next_back(&mut self) -> Option<I::Item> {
        self.len = self.len.saturating_sub(1);
        self.inner.next_back()
    }
}

impl<I: Iterator> ExactSizeIterator for Counted<I> {}

#[cfg(test)]
mod tests {
    use base::Random;

    use super::*;
    use crate::tests::world::description;

    fn segment(number: u64, start: i64) -> Segment {
        let id = Uuid(u128::from(number).to_be_bytes());
        Segment::new(id, Offset(start), &description(start, &[(0, start)]), 1, true)
    }

    #[test]
    fn it_behaves_as_a_sorted_vector_and_leaves_its_clones_alone() {
        let (mut list, mut model, mut random) = (SegmentList::default(), vec![], Random::new(1));
        for round in 0..20 {
            let (clone, before) = (list.clone(), model.clone());
            for number in round * 100..(round + 1) * 100 {
                let start = if random.chance(50) { number } else { random.below(number + 1) };
                let (segment, offset) = (segment(number, start as i64), Offset(start as i64));
                let at = segments_up_to(&model, offset);
                assert!(list.down_from(offset).eq(model[..at].iter().rev()));
                model.insert(at, segment.clone());
                list.insert(segment);
                if random.chance(40) {
                    let id = model.remove(random.below(model.len() as u64) as usize).id;
                    list.remove(list.position(id).unwrap());
                }
            }
            assert!(list.iter().eq(&model) && clone.iter().eq(&before));
            assert_eq!(list.iter().skip(7).len(), model.len() - 7);
        }
    }

    #[test]
    fn a_segment_takes_under_75_bytes_although_a_clone_is_kept() {
        let mut list = SegmentList::default();
        (0..20_000).for_each(|number| list.insert(segment(number, number as i64)));
        let clone = list.clone();
        list.insert(segment(20_000, 20_000));
        list.remove(Position(0, 0));
        let own = clone.chunks.iter().filter(|it| Arc::strong_count(it) == 1);
        let slots: usize = list.chunks.iter().chain(own).map(|it| it.capacity()).sum();
        assert!(slots * size_of::<Segment>() < 75 * 20_000, "{slots}");
    }
}
