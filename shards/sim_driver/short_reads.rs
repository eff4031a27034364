//! Reads that end before their file does, without an error.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base::Random;

use crate::disk::Inode;
use crate::fault::occurs;

#[derive(Debug)]
pub(crate) struct ShortReads {
    random: Random,
    /// Where short reads have started and ended. Reads from there are complete.
    loaded: BTreeSet<(Inode, u64)>,
    /// See [`crate::World::end_reads_at`].
    pub(crate) false_end: Option<(PathBuf, u64)>,
}

impl ShortReads {
    pub(crate) fn new(random: Random) -> Self {
        Self { random, loaded: BTreeSet::new(), false_end: None }
    }

    /// How many of the `available` bytes at a position a read returns.
    pub(crate) fn length(
        &mut self,
        per_million: u32,
        (path, inode): (&Path, Inode),
        position: u64,
        available: usize,
    ) -> usize {
        if let Some((_, end)) = self.false_end.as_ref().filter(|(file, _)| file == path) {
            return available.min(end.saturating_sub(position) as usize);
        }
        if available == 0
            || !occurs(per_million, &mut self.random)
            || !self.loaded.insert((inode, position))
        {
            return available;
        }
        let length = if self.random.chance(50) { 0 } else { self.random.below(available as u64) };
        self.loaded.insert((inode, position + length));
        length as usize
    }

    pub(crate) fn crashed(&mut self) {
        self.loaded.clear();
    }
}
