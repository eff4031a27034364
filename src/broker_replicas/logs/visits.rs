//! Counts the different logs that a turn visits, so that the simulator finds a loop over all of
//! them. Builds without debug assertions count nothing, and spend no memory on it.

use base::Token;

/// The logs that were visited in one table.
#[derive(Debug, Default)]
pub(crate) struct Visits {
    #[cfg(debug_assertions)]
    state: std::cell::RefCell<State>,
}

#[cfg(debug_assertions)]
#[derive(Debug, Default)]
struct State {
    /// By the index of the token.
    is_visited: Vec<bool>,
    visited: Vec<usize>,
}

#[cfg(debug_assertions)]
impl Visits {
    pub(crate) fn note(&self, log: Token) {
        let State { is_visited, visited } = &mut *self.state.borrow_mut();
        if log == Token::NONE {
            return;
        }
        if is_visited.len() <= log.index() {
            is_visited.resize(log.index() + 1, false);
        }
        if !std::mem::replace(&mut is_visited[log.index()], true) {
            visited.push(log.index());
        }
    }

    /// The number of logs since the last call.
    pub(crate) fn take(&self) -> usize {
        let State { is_visited, visited } = &mut *self.state.borrow_mut();
        visited.drain(..).map(|index| is_visited[index] = false).count()
    }
}

#[cfg(not(debug_assertions))]
impl Visits {
    #[inline(always)]
    pub(crate) fn note(&self, _: Token) {}

    pub(crate) fn take(&self) -> usize {
        0
    }
}
