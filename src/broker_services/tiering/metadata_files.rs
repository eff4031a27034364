//! Reads the remote log metadata from local files, and writes its snapshots.

use std::collections::VecDeque;
use std::path::PathBuf;

use base::{Slab, Token};
use broker_replicas::context::Context;
use broker_replicas::files::{FileStep, TieringStep};
use bytes::Bytes;
use commitlog::AtomicFile;
use io_api::{FileEffect, FileOutcome, FileSlice, IoErrorKind, Part};
use tiering::{Completion, QueryResult, ReaderId};

#[derive(Debug)]
pub(super) struct MetadataFiles {
    reads: Slab<FileRead>,
    saving: Option<AtomicFile>,
}

#[derive(Debug)]
struct FileRead {
    reader: ReaderId,
    parts: VecDeque<Part>,
    bytes: Vec<u8>,
}

impl MetadataFiles {
    pub(super) fn new(readers: usize) -> Self {
        Self { reads: Slab::new(readers), saving: None }
    }

    /// Completes a query with the bytes of `parts`, up to the first missing file.
    pub(super) fn read(
        &mut self,
        cx: &mut Context<'_>,
        reader: ReaderId,
        parts: Vec<Part>,
    ) -> Option<Completion> {
        let read = FileRead { reader, parts: parts.into(), bytes: Vec::new() };
        let token = self.reads.must_insert(read, "a reader has one query at a time");
        self.continue_read(cx, token)
    }

    pub(super) fn save(&mut self, cx: &mut Context<'_>, path: PathBuf, content: Bytes) {
        let mut effects = Vec::new();
        self.saving =
            Some(AtomicFile::replace(path, content, TieringStep::SaveSnapshot, &mut effects));
        submit(cx, effects);
    }

    pub(super) fn on_file(
        &mut self,
        cx: &mut Context<'_>,
        step: TieringStep,
        outcome: FileOutcome,
    ) -> Option<Completion> {
        let TieringStep::Read(token) = step else { return self.continue_saving(cx, outcome) };
        let read = self.reads.get_mut(token).expect("a read outlives its effect");
        match outcome.read() {
            Ok(bytes) => read.bytes.extend_from_slice(&bytes),
            Err(error) if error.kind == IoErrorKind::NotFound => read.parts.clear(),
            Err(error) => {
                let reader = self.reads.remove(token)?.reader;
                return Some(Completion::Queried(reader, QueryResult::Failed(error.to_string())));
            }
        }
        self.continue_read(cx, token)
    }

    fn continue_read(&mut self, cx: &mut Context<'_>, token: Token) -> Option<Completion> {
        let read = self.reads.get_mut(token)?;
        while let Some(part) = read.parts.pop_front() {
            match part {
                Part::Bytes(bytes) => read.bytes.extend_from_slice(&bytes),
                Part::File(FileSlice { file, position, length }) => {
                    let token = TieringStep::Read(token);
                    submit(cx, [FileEffect::Read { token, file, position, length }]);
                    return None;
                }
            }
        }
        let FileRead { reader, bytes, .. } = self.reads.remove(token)?;
        Some(Completion::Queried(reader, QueryResult::Bytes(bytes.into())))
    }

    fn continue_saving(
        &mut self,
        cx: &mut Context<'_>,
        outcome: FileOutcome,
    ) -> Option<Completion> {
        let (file, mut effects) = (self.saving.as_mut().expect("a save is running"), Vec::new());
        let result = file.on_done(outcome.done(), TieringStep::SaveSnapshot, &mut effects);
        submit(cx, effects);
        if let Err(error) = &result {
            tracing::warn!(%error, "cannot save a snapshot of the remote log metadata");
        }
        self.saving.take_if(|_| result != Ok(false)).map(|_| Completion::SnapshotSaved)
    }
}

fn submit(cx: &mut Context<'_>, effects: impl IntoIterator<Item = FileEffect<TieringStep>>) {
    for effect in effects {
        cx.files.file(cx.effects, effect, FileStep::Tiering);
    }
}
