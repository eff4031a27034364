//! Paces the creation of logs. Thousands at once would queue their opens and syncs ahead of those
//! of all other logs.

use std::collections::VecDeque;

use base::{SortedMap, Token};

/// Logs that a shard creates at a time in one log directory.
const CREATIONS_MAX: usize = 16;

/// Holds the first file effects `T` of new logs. The number of logs bounds it.
#[derive(Debug, Default)]
pub(super) struct Creations<T> {
    by_directory: SortedMap<u16, Queue<T>>,
}

#[derive(Debug, Default)]
struct Queue<T> {
    running: Vec<Token>,
    waiting: VecDeque<(Token, T)>,
}

impl<T: Default> Creations<T> {
    /// Returns the effects if the creation may start now.
    pub(super) fn admit(&mut self, directory: u16, log: Token, effects: T) -> Option<T> {
        let queue = self.by_directory.entry(directory).or_default();
        if queue.running.len() < CREATIONS_MAX {
            queue.running.push(log);
            return Some(effects);
        }
        queue.waiting.push_back((log, effects));
        None
    }

    /// Cancels the waiting creations. Returns the running ones and the cancelled ones.
    pub(super) fn stop(&mut self) -> (Vec<Token>, Vec<Token>) {
        let (mut running, mut cancelled) = (Vec::new(), Vec::new());
        for queue in self.by_directory.values_mut() {
            running.extend(&queue.running);
            cancelled.extend(queue.waiting.drain(..).map(|(log, _)| log));
        }
        (running, cancelled)
    }

    /// Replaces the creations that have ended with the oldest waiting ones.
    pub(super) fn advance(
        &mut self,
        is_running: impl Fn(Token) -> bool,
        mut start: impl FnMut(Token, T),
    ) {
        self.by_directory.retain(|_, queue| {
            queue.running.retain(|log| is_running(*log));
            while queue.running.len() < CREATIONS_MAX
                && let Some((log, effects)) = queue.waiting.pop_front()
            {
                queue.running.push(log);
                start(log, effects);
            }
            !queue.running.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directory_creates_a_few_logs_at_a_time_in_order() {
        let (mut creations, mut started) = (Creations::default(), Vec::new());
        let admitted = (0..20).filter_map(|id| creations.admit(0, Token::from_bits(id), id));
        assert_eq!(admitted.count(), CREATIONS_MAX);
        assert_eq!(creations.admit(1, Token::from_bits(20), 20), Some(20));
        creations.advance(|log| log.to_bits() >= 2, |_, id| started.push(id));
        assert_eq!(started, [16, 17]);
        (0..2).for_each(|_| creations.advance(|_| false, |_, id| started.push(id)));
        assert_eq!(started, [16, 17, 18, 19]);
        assert!(creations.by_directory.is_empty());
    }
}
