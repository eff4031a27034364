//! Lets consecutive syncs of one directory share a call. Each log of a deleted topic requests one.

use std::path::PathBuf;

use base::Instant;
use io_api::Token;

use super::jobs;
use super::workers::Workers;
use crate::disk_queues::QueueKind;

/// Holds the latest sync until another effect follows, or the turn ends.
#[derive(Default)]
pub(super) struct DirectorySyncs(Option<Held>);

struct Held {
    directory: PathBuf,
    tokens: Vec<Token>,
    now: Instant,
}

impl DirectorySyncs {
    pub(super) fn add(
        &mut self,
        workers: &mut Workers,
        token: Token,
        directory: PathBuf,
        now: Instant,
    ) {
        match &mut self.0 {
            Some(held) if held.directory == directory => {
                held.tokens.push(token);
            }
            _ => {
                self.submit(workers);
                self.0 = Some(Held { directory, tokens: vec![token], now });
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
        let Some(Held { directory, tokens, now }) = self.0.take() else { return };
        let queue = workers.queues.queue_of(&directory, QueueKind::Paths);
        let job = Box::new(move |shared: &_| jobs::sync_directory(tokens, directory, shared));
        workers.submit(queue, job, now);
    }
}
