//! The store's file operations in flight, and the events that it has not reported yet.

use base::{Slab, Token};
use io_api::{Effects, FileEffect, FileRef, IoResult};
use shard_messages::Message;

use super::{SnapshotStep, Step, StoreEvent};

/// The limit on file operations in flight.
const STEPS_MAX: usize = 1 << 16;

#[derive(Debug)]
pub(super) struct Io {
    steps: Slab<Step>,
    events: Vec<StoreEvent>,
}

impl Io {
    pub(super) fn new() -> Self {
        Self { steps: Slab::new(STEPS_MAX), events: Vec::new() }
    }

    pub(super) fn submit(&mut self, effect: FileEffect<Step>, effects: &mut Effects<Message>) {
        effects.file(effect.map(|step| self.steps.must_insert(step, "few operations overlap")));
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

    pub(super) fn complete(&mut self, token: Token) -> Step {
        self.steps.remove(token).expect("every effect has one outcome")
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
