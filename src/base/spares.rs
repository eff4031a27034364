//! Empty vectors that keep their allocation for the next request.

const SPARES_MAX: usize = 64;
/// A larger vector is freed. A small request may get any spare, and is not charged for its size.
const SPARE_BYTES_MAX: usize = 2 << 10;

/// A bounded pool of vectors. One may be recycled into another pool than it came from, or never.
#[derive(Debug)]
pub struct Spares<T>(Vec<Vec<T>>);

impl<T> Default for Spares<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Spares<T> {
    /// An empty vector.
    #[inline]
    pub fn take(&mut self) -> Vec<T> {
        self.0.pop().unwrap_or_default()
    }

    /// Drops the items, and keeps the vector if there is room.
    #[inline]
    pub fn recycle(&mut self, mut list: Vec<T>) {
        if list.capacity() > 0 && is_small(&list) && self.0.len() < SPARES_MAX {
            list.clear();
            self.0.push(list);
        }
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
    fn a_reset_frees_only_a_large_vector() {
        for (length, capacity) in [(SPARE_BYTES_MAX, SPARE_BYTES_MAX), (SPARE_BYTES_MAX + 1, 0)] {
            let mut list = vec![1_u8; length];
            reset(&mut list);
            assert_eq!((list.len(), list.capacity()), (0, capacity));
        }
    }
}
