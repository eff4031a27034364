//! Limits how many logs of a directory do one kind of file work at a time. Thousands at once would
//! queue their opens and syncs ahead of those that appends wait for.

use std::collections::VecDeque;

use base::{SortedMap, Token};

/// Holds what each log's work starts with. The number of logs bounds it.
#[derive(Debug)]
pub(super) struct Pacer<T> {
    running_max: usize,
    by_directory: SortedMap<u16, Queue<T>>,
}

#[derive(Debug, Default)]
struct Queue<T> {
    running: Vec<Token>,
    waiting: VecDeque<(Token, T)>,
}

impl<T: Default> Pacer<T> {
    pub(super) fn new(running_max: usize) -> Self {
        Self { running_max, by_directory: SortedMap::new() }
    }

    pub(super) fn push(&mut self, directory: u16, log: Token, work: T) {
        self.by_directory.entry(directory).or_default().waiting.push_back((log, work));
    }

    /// Cancels the waiting work. Returns the running logs and the cancelled ones.
    pub(super) fn stop(&mut self) -> (Vec<Token>, Vec<Token>) {
        let (mut running, mut cancelled) = (Vec::new(), Vec::new());
        for queue in self.by_directory.values_mut() {
            running.extend(&queue.running);
            cancelled.extend(queue.waiting.drain(..).map(|(log, _)| log));
        }
        (running, cancelled)
    }

    /// Frees the places of the logs whose work has ended.
    pub(super) fn retain_running(&mut self, is_running: impl Fn(Token) -> bool) {
        self.by_directory.retain(|_, queue| {
            queue.running.retain(|log| is_running(*log));
            !queue.running.is_empty() || !queue.waiting.is_empty()
        });
    }

    /// The work that may start now, oldest first. It then counts as running.
    pub(super) fn pop(&mut self) -> Option<(Token, T)> {
        let queues = self.by_directory.values_mut();
        queues.filter(|it| it.running.len() < self.running_max).find_map(|queue| {
            queue.waiting.pop_front().inspect(|(log, _)| queue.running.push(*log))
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_directory.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directory_runs_a_few_logs_at_a_time_in_order() {
        let mut pacer = Pacer::new(3);
        (0..8).for_each(|id| pacer.push(u16::from(id == 7), Token::from_bits(id), id));
        let mut start = |first_running| -> Vec<u64> {
            pacer.retain_running(|log| log.to_bits() >= first_running);
            std::iter::from_fn(|| pacer.pop()).map(|(_, id)| id).collect()
        };
        assert_eq!([0, 0, 2, 8].map(&mut start), [&[0, 1, 2, 7][..], &[], &[3, 4], &[5, 6]]);
        pacer.retain_running(|_| false);
        assert!(pacer.is_empty());
    }
}
