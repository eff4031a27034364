//! Assertions on errors that hold for both targets, whose error messages differ.

use blackbox::{Finished, Target, target};

pub(crate) trait Rejection {
    /// Both brokers must report all `facts`: exception classes, keys and values. Corelane must also
    /// print `message`, which identifies the rule.
    fn rejected(self, facts: &[&str], message: &str) -> Self;
}

impl Rejection for Finished {
    #[track_caller]
    fn rejected(mut self, facts: &[&str], message: &str) -> Self {
        for fact in facts {
            self = self.says(fact);
        }
        if target() == Target::Corelane { self.says(message) } else { self }
    }
}
