//! Lets consecutive syncs of one directory share a call. Each log of a deleted topic requests one.

use std::path::PathBuf;

use base::Instant;
use io_api::Token;

use super::jobs;
use super::workers::Workers;
use crate::context::MachineId;
use crate::disk_queues::QueueKind;

/// Holds the latest sync until another effect follows, or the turn ends.
#[derive(Default)]
pub(super) struct DirectorySyncs(Option<Held>);

struct Held {
    owner: MachineId,
    directory: PathBuf,
    tokens: Vec<Token>,
    now: Instant,
}

impl DirectorySyncs {
    pub(super) fn add(
        &mut self,
        workers: &mut Workers,
        (owner, token): (MachineId, Token),
        directory: PathBuf,
        now: Instant,
    ) {
        match &mut self.0 {
            Some(held) if held.owner == owner && held.directory == directory => {
                held.tokens.push(token);
            }
            _ => {
                self.submit(workers);
                self.0 = Some(Held { owner, directory, tokens: vec![token], now });
            }
        }
    }

    #[inline]
    pub(super) fn submit(&mut self, workers: &mut Workers) {
        if self.0.is_some() {
            self.submit_held(workers);
        }
    }

    #[inline(never)]
    fn submit_held(&mut self, workers: &mut Workers) {
        let Some(Held { owner, directory, tokens, now }) = self.0.take() else { return };
        let queue = workers.queues.queue_of(owner, &directory, QueueKind::Paths);
        let job = Box::new(move |shared: &_| jobs::sync_directory(tokens, directory, shared));
        workers.submit(queue, job, now);
    }
}
