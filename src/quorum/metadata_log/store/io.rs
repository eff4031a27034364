//! The store's file operations in flight, and the events that it has not reported yet.

use base::{Slab, Token};
use commitlog::{Files, Procedure};
use io_api::{
    Effects, ExpectedRead, FileEffect, FileOutcome, FileRef, IoResult, ListedSizes, ReadRetries,
};
use shard_messages::Message;

use super::{Finished, Step, StoreEvent};

/// The limit on file operations in flight.
const STEPS_MAX: usize = 1 << 16;

#[derive(Debug)]
pub(super) struct Io {
    steps: Slab<(Step, Option<ExpectedRead>)>,
    procedures: Slab<Procedure<usize, IoResult<Finished>>>,
    reads: ReadRetries,
    /// The files at startup.
    sizes: ListedSizes,
    events: Vec<StoreEvent>,
}

impl Io {
    pub(super) fn new() -> Self {
        Self {
            steps: Slab::new(STEPS_MAX),
            procedures: Slab::new(STEPS_MAX),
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

    /// Starts a procedure (decision 0115). An error of it is fatal.
    pub(super) fn run<F: Future<Output = IoResult<Finished>> + Send + 'static>(
        &mut self,
        effects: &mut Effects<Message>,
        body: impl FnOnce(Files) -> F,
    ) -> Token {
        let mut out = Vec::new();
        let procedure = Procedure::start(|tag| tag, body, &mut out);
        let id = self.procedures.must_insert(procedure, "few procedures overlap");
        self.submit_for(id, out, effects);
        id
    }

    /// Takes an outcome for a procedure, which may be cancelled. Returns its result at its end.
    pub(super) fn on_procedure(
        &mut self,
        (id, tag): (Token, usize),
        outcome: FileOutcome,
        effects: &mut Effects<Message>,
    ) -> Option<IoResult<Finished>> {
        let mut out = Vec::new();
        let result = self.procedures.get_mut(id)?.on_file(tag, outcome, &mut out);
        self.submit_for(id, out, effects);
        result.inspect(|_| self.cancel(id))
    }

    pub(super) fn waits_for_space(&self, id: Token) -> bool {
        self.procedures.get(id).is_some_and(Procedure::waits_for_space)
    }

    /// Repeats the step of a procedure that [waits for space](Self::waits_for_space).
    pub(super) fn retry(&mut self, id: Token, effects: &mut Effects<Message>) {
        let mut out = Vec::new();
        self.procedures.get_mut(id).expect("it waits for space").resume(&mut out);
        self.submit_for(id, out, effects);
    }

    pub(super) fn cancel(&mut self, id: Token) {
        self.procedures.remove(id);
    }

    fn submit_for(
        &mut self,
        id: Token,
        out: Vec<FileEffect<usize>>,
        effects: &mut Effects<Message>,
    ) {
        self.submit_all(out.into_iter().map(|it| it.map(|tag| Step::Procedure(id, tag))), effects);
    }

    pub(super) fn remove_snapshot(&mut self, file: FileRef, effects: &mut Effects<Message>) {
        let (token, path) = (Step::RemoveSnapshot, file.path().to_path_buf());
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
