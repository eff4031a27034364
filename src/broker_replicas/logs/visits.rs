//! Counts the different logs that a turn visits, so that the simulator finds a loop over all of
//! them. Builds without debug assertions count nothing, and spend no memory on it.

use base::Token;

/// The logs that were visited in one table.
#[derive(Debug, Default)]
pub(crate) struct Visits {
    /// Counting begins with the first [`Self::take`], so a real node never pays for it.
    #[cfg(debug_assertions)]
    state: std::cell::OnceCell<Box<std::cell::RefCell<State>>>,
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
    #[inline(always)]
    pub(crate) fn note(&self, log: Token) {
        if let Some(state) = self.state.get() {
            State::note(state, log);
        }
    }

    /// The number of logs since the last call.
    pub(crate) fn take(&self) -> usize {
        let State { is_visited, visited } = &mut *self.state.get_or_init(Box::default).borrow_mut();
        visited.drain(..).map(|index| is_visited[index] = false).count()
    }
}

#[cfg(debug_assertions)]
impl State {
    #[cold]
    #[inline(never)]
    fn note(state: &std::cell::RefCell<Self>, log: Token) {
        let Self { is_visited, visited } = &mut *state.borrow_mut();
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
}

#[cfg(not(debug_assertions))]
impl Visits {
    #[inline(always)]
    pub(crate) fn note(&self, _: Token) {}

    pub(crate) fn take(&self) -> usize {
        0
    }
}
