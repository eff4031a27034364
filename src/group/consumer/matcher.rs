//! Runs an automaton over topic names, one character at a time and with counted work.
//!
//! Names arrive in sorted order, so a name starts from the states of the prefix that it shares with
//! the previous one. Most alternatives of a long expression have failed within that prefix.

use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::primitives::StateID;

const STEPS_PER_WORK_UNIT: usize = 32;
/// The states that are kept for all prefixes together. Beyond it, only the longest prefix is kept.
const KEPT_STATES_MAX: usize = 1 << 18;

/// A compiled expression that matches whole names.
#[derive(Debug)]
pub(super) struct Matcher {
    automaton: NFA,
    /// The characters that were read last.
    prefix: Vec<u8>,
    /// For lengths of `prefix` in ascending order, where their part of `states` starts.
    levels: Vec<(usize, usize)>,
    /// The targets of each level's last character. The transitions that read nothing have not been
    /// followed, because they can depend on the next character.
    states: Vec<StateID>,
    /// For each state, the last step that has visited it.
    visited_in: Vec<u64>,
    step: u64,
    unvisited: Vec<StateID>,
}

impl Matcher {
    pub(super) fn new(automaton: NFA) -> Self {
        let visited_in = vec![0; automaton.states().len()];
        let (prefix, levels, states, unvisited) = Default::default();
        Self { automaton, prefix, levels, states, visited_in, step: 0, unvisited }
    }

    /// Subtracts its work from `work`. Returns `None` if that has run out; another call with the
    /// same name then continues.
    pub(super) fn matches(&mut self, name: &str, work: &mut usize) -> Option<bool> {
        let name = name.as_bytes();
        let mut position = self.rewind(name);
        let mut steps = 0;
        let result = loop {
            if steps / STEPS_PER_WORK_UNIT >= *work {
                break None;
            }
            let start = self.states.len();
            let is_match = self.advance(name, position, &mut steps);
            let Some(byte) = name.get(position) else { break Some(is_match) };
            // A prefix without states is kept too, so that its other names fail at once.
            let has_failed = self.states.len() == start;
            self.prefix.push(*byte);
            position += 1;
            if self.states.len() > KEPT_STATES_MAX {
                self.states.drain(..start);
                self.levels = vec![(position, 0)];
            } else {
                self.levels.push((position, start));
            }
            if has_failed {
                break Some(false);
            }
        };
        *work = work.saturating_sub(steps.div_ceil(STEPS_PER_WORK_UNIT));
        result
    }

    /// Returns to the longest kept prefix of `name`, and returns its length.
    fn rewind(&mut self, name: &[u8]) -> usize {
        let shared = self.prefix.iter().zip(name).take_while(|(old, new)| old == new).count();
        while let Some((_, start)) = self.levels.pop_if(|(length, _)| *length > shared) {
            self.states.truncate(start);
        }
        if self.levels.is_empty() {
            self.levels.push((0, 0));
            self.states.push(self.automaton.start_anchored());
        }
        let length = self.levels.last().map_or(0, |(length, _)| *length);
        self.prefix.truncate(length);
        length
    }

    /// Appends the states that the character at `position` leads to from the last level. Returns
    /// whether the name matches, which the automaton allows only at its end.
    fn advance(&mut self, name: &[u8], position: usize, steps: &mut usize) -> bool {
        let start = self.levels.last().map_or(0, |(_, start)| *start);
        self.unvisited.extend_from_slice(&self.states[start..]);
        self.step += 1;
        let (byte, mut is_match) = (name.get(position).copied(), false);
        while let Some(id) = self.unvisited.pop() {
            *steps += 1;
            if std::mem::replace(&mut self.visited_in[id.as_usize()], self.step) == self.step {
                continue;
            }
            match self.automaton.state(id) {
                State::ByteRange { trans } => self
                    .states
                    .extend(byte.filter(|it| trans.matches_byte(*it)).map(|_| trans.next)),
                State::Sparse(all) => self.states.extend(byte.and_then(|it| all.matches_byte(it))),
                State::Dense(all) => self.states.extend(byte.and_then(|it| all.matches_byte(it))),
                State::Look { look, next } => {
                    let holds = self.automaton.look_matcher().matches(*look, name, position);
                    self.unvisited.extend(holds.then_some(*next));
                }
                State::Union { alternates } => self.unvisited.extend_from_slice(alternates),
                State::BinaryUnion { alt1, alt2 } => self.unvisited.extend([*alt1, *alt2]),
                State::Capture { next, .. } => self.unvisited.push(*next),
                State::Match { .. } => is_match = true,
                State::Fail => {}
            }
        }
        is_match
    }
}
