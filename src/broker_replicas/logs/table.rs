//! Per-log state of a component, found without hashing.

use std::ops::Range;

use base::Token;
use smart_default::SmartDefault;

/// A dense map from the token of a log to a value.
#[derive(Debug, SmartDefault)]
pub(crate) struct LogTable<T>(Vec<Option<Entry<T>>>);

#[derive(Debug)]
#[repr(C)] // The token shares a cache line with the first fields of the value.
struct Entry<T>(Token, T);

impl<T> LogTable<T> {
    pub(crate) fn get(&self, log: Token) -> Option<&T> {
        let Entry(token, value) = self.0.get(log.index())?.as_ref()?;
        (token.generation() == log.generation()).then_some(value)
    }

    pub(crate) fn get_mut(&mut self, log: Token) -> Option<&mut T> {
        let Entry(token, value) = self.0.get_mut(log.index())?.as_mut()?;
        (token.generation() == log.generation()).then_some(value)
    }

    /// `log` must exist: its entry replaces that of an earlier log with the same index.
    #[inline(always)]
    pub(crate) fn get_or_default(&mut self, log: Token) -> &mut T
    where
        T: Default,
    {
        if self.get(log).is_none() {
            return self.put(log, T::default());
        }
        self.get_mut(log).expect("the entry was just found")
    }

    #[cold]
    #[inline(never)]
    fn put(&mut self, log: Token, value: T) -> &mut T {
        if self.0.len() <= log.index() {
            self.0.resize_with(log.index() + 1, || None);
        }
        &mut self.0[log.index()].insert(Entry(log, value)).1
    }

    pub(crate) fn remove(&mut self, log: Token) -> Option<T> {
        let entry = self.0.get_mut(log.index())?;
        entry.take_if(|it| it.0 == log).map(|it| it.1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Token, &T)> {
        self.0.iter().flatten().map(|Entry(token, value)| (*token, value))
    }

    /// The number of slots, used or not.
    pub(crate) fn slots(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn slice(&self, slots: Range<usize>) -> impl Iterator<Item = (Token, &T)> {
        let entries = self.0.iter().take(slots.end).skip(slots.start);
        entries.flatten().map(|Entry(token, value)| (*token, value))
    }

    pub(crate) fn slice_mut(
        &mut self,
        slots: Range<usize>,
    ) -> impl Iterator<Item = (Token, &mut T)> {
        let entries = self.0.iter_mut().take(slots.end).skip(slots.start);
        entries.flatten().map(|Entry(token, value)| (*token, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_does_not_inherit_the_entry_of_its_predecessor() {
        let [old, new] = [0, 1].map(|generation| Token::from_bits(3 << 32 | generation));
        let mut table = LogTable::<u8>::default();
        *table.get_or_default(old) = 7;
        assert_eq!((table.get(old), table.get(new)), (Some(&7), None));
        assert_eq!(*table.get_or_default(new), 0);
        assert_eq!((table.remove(old), table.remove(new)), (None, Some(0)));
    }
}
