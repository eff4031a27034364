//! A bounded slab with generation-checked keys.

/// The key of a [`Slab`] entry: a slot index and its generation.
///
/// A stale token finds nothing, even after its slot is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token {
    index: u32,
    generation: u32,
}

impl std::hash::Hash for Token {
    #[inline]
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        state.write_u64(self.to_bits().rotate_left(32));
    }
}

impl Token {
    /// The token of an operation whose completion is ignored.
    pub const NONE: Token = Token { index: u32::MAX, generation: u32::MAX };

    /// The inverse of [`Self::to_bits`].
    pub const fn from_bits(bits: u64) -> Self {
        Self { index: (bits >> 32) as u32, generation: bits as u32 }
    }

    /// Packs the token into a word, which a driver can pass through the kernel.
    pub const fn to_bits(self) -> u64 {
        ((self.index as u64) << 32) | self.generation as u64
    }

    /// The slot index. Indexes are dense, so they suit a parallel table.
    pub const fn index(self) -> usize {
        self.index as usize
    }

    /// Tells the tokens of one slot apart.
    pub const fn generation(self) -> u32 {
        self.generation
    }
}

#[derive(Clone, Debug)]
struct Entry<T> {
    generation: u32,
    value: Option<T>,
}

/// A bounded collection keyed by [`Token`].
#[derive(Clone, Debug)]
pub struct Slab<T> {
    entries: Vec<Entry<T>>,
    free: Vec<u32>,
    limit: usize,
}

impl<T> Slab<T> {
    /// An empty slab that holds at most `limit` values at once.
    ///
    /// # Panics
    /// If `limit` does not leave [`Token::NONE`] free.
    pub fn new(limit: usize) -> Self {
        assert!(limit < u32::MAX as usize, "a slab of {limit} entries has no room for tokens");
        Self { entries: Vec::new(), free: Vec::new(), limit }
    }

    /// The number of values.
    pub fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    /// Whether there is no value.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether an insertion would fail.
    pub fn is_full(&self) -> bool {
        self.len() == self.limit
    }

    /// Inserts `value`, or returns it if the slab is full.
    #[inline(always)]
    pub fn insert(&mut self, value: T) -> Result<Token, T> {
        if let Some(index) = self.free.pop() {
            let entry = &mut self.entries[index as usize];
            // The slot is vacant. An assignment would check that again, and copy the value twice.
            std::mem::forget(entry.value.replace(value));
            return Ok(Token { index, generation: entry.generation });
        }
        if self.entries.len() == self.limit {
            return Err(value);
        }
        let index = u32::try_from(self.entries.len()).expect("the limit fits a u32");
        self.entries.push(Entry { generation: 0, value: Some(value) });
        Ok(Token { index, generation: 0 })
    }

    /// Inserts a value for which the caller ensured room, as `invariant` states. Unlike `expect`,
    /// it does not format the value, which can be large or hold credentials.
    ///
    /// # Panics
    /// If the slab is full.
    #[track_caller]
    #[inline(always)]
    pub fn must_insert(&mut self, value: T, invariant: &str) -> Token {
        let Ok(token) = self.insert(value) else { panic!("the slab is full: {invariant}") };
        token
    }

    /// The token's value, unless the token is stale.
    #[inline]
    pub fn get(&self, token: Token) -> Option<&T> {
        let entry = self.entries.get(token.index())?;
        if entry.generation == token.generation { entry.value.as_ref() } else { None }
    }

    /// The token's value, unless the token is stale.
    #[inline]
    pub fn get_mut(&mut self, token: Token) -> Option<&mut T> {
        let entry = self.entries.get_mut(token.index())?;
        if entry.generation == token.generation { entry.value.as_mut() } else { None }
    }

    /// Removes the token's value, unless the token is stale.
    #[inline]
    pub fn remove(&mut self, token: Token) -> Option<T> {
        let entry = self.entries.get_mut(token.index())?;
        if entry.generation != token.generation {
            return None;
        }
        let value = entry.value.take()?;
        entry.generation = entry.generation.wrapping_add(1);
        self.free.push(token.index);
        Some(value)
    }

    /// Drops the value that `token` names in place, which is cheaper than moving a large one out.
    #[inline]
    pub fn discard(&mut self, token: Token) {
        if self.get(token).is_some() {
            let entry = &mut self.entries[token.index()];
            entry.value = None;
            entry.generation = entry.generation.wrapping_add(1);
            self.free.push(token.index);
        }
    }

    /// The number of slots, occupied or vacant.
    pub fn slot_count(&self) -> usize {
        self.entries.len()
    }

    /// The token and value of an occupied slot.
    pub fn at(&self, index: usize) -> Option<(Token, &T)> {
        let entry = self.entries.get(index)?;
        let index = u32::try_from(index).expect("the limit fits a u32");
        let token = Token { index, generation: entry.generation };
        entry.value.as_ref().map(|value| (token, value))
    }

    /// Every value with its token, in order of index.
    pub fn iter(&self) -> impl Iterator<Item = (Token, &T)> {
        (0..self.slot_count()).filter_map(|index| self.at(index))
    }

    /// See [`Self::iter`].
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (Token, &mut T)> {
        self.entries.iter_mut().enumerate().filter_map(|(index, entry)| {
            let index = u32::try_from(index).expect("the limit fits a u32");
            let token = Token { index, generation: entry.generation };
            entry.value.as_mut().map(|value| (token, value))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "the slab is full: one is enough")]
    fn a_broken_invariant_is_named() {
        let mut slab = Slab::new(1);
        let token = slab.must_insert(7, "it is empty");
        assert_eq!(slab.get(token), Some(&7));
        slab.must_insert(8, "one is enough");
    }

    #[test]
    fn a_token_never_finds_a_later_value_at_its_index() {
        let mut slab = Slab::new(1);
        let first = slab.insert("first").expect("room");
        assert_eq!(slab.insert("second"), Err("second"));
        assert_eq!(slab.remove(first), Some("first"));
        assert_eq!((slab.slot_count(), slab.at(0), slab.at(1)), (1, None, None));
        let second = slab.insert("second").expect("room");
        assert_eq!(slab.at(0), Some((second, &"second")));
        assert_eq!(first.index(), second.index());
        assert_eq!((slab.get(first), slab.get(second)), (None, Some(&"second")));
        assert_eq!(slab.remove(first), None);
        assert_eq!(Token::from_bits(second.to_bits()), second);
        assert_eq!(slab.iter().collect::<Vec<_>>(), vec![(second, &"second")]);
    }
}
