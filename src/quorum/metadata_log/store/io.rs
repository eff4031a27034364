//! The store's file operations in flight, and the events that it has not reported yet.

use base::{Slab, Token};
use io_api::{
    Effects, ExpectedRead, FileEffect, FileOutcome, FileRef, IoResult, ListedSizes, ReadRetries,
};
use shard_messages::Message;

use super::{SnapshotStep, Step, StoreEvent};

/// The limit on file operations in flight.
const STEPS_MAX: usize = 1 << 16;

#[derive(Debug)]
pub(super) struct Io {
    steps: Slab<(Step, Option<ExpectedRead>)>,
    reads: ReadRetries,
    /// The files at startup.
    sizes: ListedSizes,
    events: Vec<StoreEvent>,
}

impl Io {
    pub(super) fn new() -> Self {
        Self {
            steps: Slab::new(STEPS_MAX),
            reads: ReadRetries::default(),
            sizes: ListedSizes::default(),
            events: Vec::new(),
        }
    }

    pub(super) fn set_sizes(&mut self, sizes: ListedSizes) {
        self.sizes = sizes;
    }

    pub(super) fn submit(&mut self, effect: FileEffect<Step>, effects: &mut Effects<Message>) {
        // The log checks its own reads, and a truncation may shorten those of its records.
        let expected = match &effect {
            FileEffect::Read { token: Step::Log(_) | Step::ReadRange(..), .. } => None,
            effect => self.sizes.observe(effect),
        };
        let effect =
            effect.map(|it| self.steps.must_insert((it, expected), "few operations overlap"));
        self.reads.observe(&effect);
        effects.file(effect);
    }

    pub(super) fn submit_all(
        &mut self,
        all: impl IntoIterator<Item = FileEffect<Step>>,
        effects: &mut Effects<Message>,
    ) {
        all.into_iter().for_each(|effect| self.submit(effect, effects));
    }

    /// Reads up to `length` bytes from the start of `file`.
    pub(super) fn read(
        &mut self,
        token: Step,
        file: FileRef,
        length: u64,
        effects: &mut Effects<Message>,
    ) {
        match u32::try_from(length) {
            Ok(length) => {
                self.submit(FileEffect::Read { token, file, position: 0, length }, effects)
            }
            Err(_) => self.fail(format!("{} is too large to read", file.path().display())),
        }
    }

    pub(super) fn remove_snapshot(&mut self, file: FileRef, effects: &mut Effects<Message>) {
        let (token, path) = (Step::Snapshots(SnapshotStep::Removed), file.path().to_path_buf());
        self.submit(FileEffect::Remove { token, path, files: vec![file] }, effects);
    }

    /// `None` if the outcome is that of a short read, and another one will replace it.
    pub(super) fn complete(
        &mut self,
        token: Token,
        mut outcome: FileOutcome,
        effects: &mut Effects<Message>,
    ) -> Option<(Step, FileOutcome)> {
        if let Some(read) = self.reads.follow_up(token, &mut outcome) {
            effects.file(read);
            return None;
        }
        let (step, expected) = self.steps.remove(token).expect("every effect has one outcome");
        Some((step, ExpectedRead::check(expected, outcome)))
    }

    /// Treats an error as fatal.
    pub(super) fn check<T>(&mut self, result: IoResult<T>) -> Option<T> {
        result.map_err(|error| self.fail(format!("Metadata log I/O failed: {error}"))).ok()
    }

    pub(super) fn fail(&mut self, message: String) {
        self.emit(StoreEvent::Failed(message));
    }

    pub(super) fn emit(&mut self, event: StoreEvent) {
        self.events.push(event);
    }

    pub(super) fn take_events(&mut self) -> Vec<StoreEvent> {
        std::mem::take(&mut self.events)
    }
}
