//! Topic policies: named rules for the topics that match a pattern (decision 0098).
//!
//! Each is a cluster-wide dynamic config, `corelane.topic.policy.NAME`, with clauses such as
//! `topics=prod-*; replicas>=3; deny=delete`.

mod constraint;
#[cfg(test)]
mod tests;

use std::fmt;

pub use constraint::TopicState;

use self::constraint::Constraint;
use crate::error::ConfigError;
use crate::properties::Pairs;

/// The start of a policy's config key. The rest is its name.
pub const KEY_PREFIX: &str = "corelane.topic.policy.";
/// Every [`Violation`]'s message starts with this, unlike those of Kafka's other uses of its code.
pub const MESSAGE_PREFIX: &str = "Topic policy ";
/// With [`POLICY_BYTES_MAX`], this bounds the work for each topic of a request.
const POLICIES_MAX: usize = 100;
const POLICY_BYTES_MAX: usize = 2_048;
const NAME_BYTES_MAX: usize = 64;

/// The policies of a cluster. A topic must satisfy all that cover it.
#[derive(Clone, Debug, Default)]
pub struct Policies(Vec<Policy>);

/// An operation that a policy can deny.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// CreateTopics, also for an automatic creation.
    Create,
    /// DeleteTopics.
    Delete,
    /// DeleteRecords, and config changes that would delete records.
    Trim,
}

/// A clause that a topic or an operation breaks. It displays as the message for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the policy.
    pub policy: String,
    /// What the policy does, such as `requires replicas>=3`.
    pub rule: String,
    topic: String,
    /// The topic's value, if the rule is about one.
    pub value: Option<String>,
}

#[derive(Clone, Debug, Default)]
struct Policy {
    name: String,
    /// Empty only in a malformed policy, which then covers every topic.
    topics: Vec<String>,
    except: Vec<String>,
    denied: Vec<Action>,
    constraints: Vec<Constraint>,
    /// The configs through which a client could otherwise trim a protected topic.
    trim_guards: Vec<Constraint>,
    /// Why it is malformed. Kafka and earlier releases store any text.
    error: Option<String>,
}

/// Whether a broker config is a policy.
pub fn is_key(name: &str) -> bool {
    name.starts_with(KEY_PREFIX)
}

/// Whether a broker config selects one of the Java plugins that policies replace.
pub fn replaces(name: &str) -> bool {
    matches!(name, "create.topic.policy.class.name" | "alter.config.policy.class.name")
}

/// Validates the policies that differ. One that is already stored must not block other changes.
pub(crate) fn check_changed(old: &Pairs, new: &Pairs) -> Result<(), ConfigError> {
    let count = |pairs: &Pairs| pairs.keys().filter(|key| is_key(key)).count();
    if count(new) > POLICIES_MAX.max(count(old)) {
        return Err(format!("a cluster can have at most {POLICIES_MAX} topic policies").into());
    }
    let changed = Policies::read(new.iter().filter(|(key, text)| old.get(*key) != Some(text)));
    match changed.errors().next() {
        Some((name, error)) => Err(format!("invalid {KEY_PREFIX}{name}: {error}").into()),
        None => Ok(()),
    }
}

impl Policies {
    /// Parses the policies among the cluster-wide configs.
    pub fn read<T: AsRef<str>>(configs: impl IntoIterator<Item = (T, T)>) -> Self {
        let parse = |(key, text): (T, T)| {
            let name = key.as_ref().strip_prefix(KEY_PREFIX)?;
            Some(Policy::parse(name, text.as_ref()).with_trim_guards())
        };
        Self(configs.into_iter().filter_map(parse).collect())
    }

    /// Whether there is no policy.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The name and the first error of each malformed policy.
    pub fn errors(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|it| Some((it.name.as_str(), it.error.as_deref()?)))
    }

    /// The policies that deny an operation. A malformed one denies all, as it may be meant to.
    pub fn denials(&self, topic: &str, action: Action) -> impl Iterator<Item = Violation> {
        self.covering(topic).filter_map(move |policy| {
            let noun = match action {
                Action::Create => "creation",
                Action::Delete => "deletion",
                Action::Trim => "trimming",
            };
            let rule = match &policy.error {
                _ if policy.denied.contains(&action) => format!("denies {noun}"),
                Some(error) => format!("is malformed ({error}), so it denies {noun}"),
                None => return None,
            };
            Some(policy.violation(rule, topic, None))
        })
    }

    /// The bounds that `new` breaks. A value that is no further from its bound than in `old`
    /// passes, so that a topic can be moved, and repaired in steps.
    pub fn violations(
        &self,
        topic: &str,
        old: TopicState<'_>,
        new: TopicState<'_>,
    ) -> impl Iterator<Item = Violation> {
        self.covering(topic).flat_map(move |policy| {
            let bounds = policy.constraints.iter().filter_map(move |it| {
                let value = it.offending_value(old, new)?;
                Some(policy.violation(format!("requires {it}"), topic, Some(value)))
            });
            bounds.chain(policy.trim_guards.iter().filter_map(move |it| {
                let value = it.trimming_value(old, new)?;
                Some(policy.violation(format!("denies trimming through {it}"), topic, Some(value)))
            }))
        })
    }

    /// The names of the policies that cover a topic.
    pub fn names_for(&self, topic: &str) -> Vec<&str> {
        self.covering(topic).map(|it| it.name.as_str()).collect()
    }

    /// The patterns in `topics=` that match none of these topics.
    pub fn unmatched_patterns(&self, topics: &[String]) -> Vec<&str> {
        let patterns = self.0.iter().flat_map(|it| &it.topics).map(String::as_str);
        patterns.filter(|it| !topics.iter().any(|topic| matches(it, topic))).collect()
    }

    fn covering(&self, topic: &str) -> impl Iterator<Item = &Policy> {
        let is_in = move |patterns: &[String]| patterns.iter().any(|it| matches(it, topic));
        let covers =
            move |it: &&Policy| (it.topics.is_empty() || is_in(&it.topics)) && !is_in(&it.except);
        self.0.iter().filter(covers)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { policy, rule, topic, value } = self;
        write!(formatter, "{MESSAGE_PREFIX}'{policy}' {rule}")?;
        match value {
            Some(value) => write!(formatter, ", but '{topic}' would have {value}."),
            None => write!(formatter, " of '{topic}'."),
        }
    }
}

impl Policy {
    /// Keeps the valid clauses of a malformed policy.
    fn parse(name: &str, text: &str) -> Self {
        let mut policy = Self { name: format!("{name:.NAME_BYTES_MAX$}"), ..Self::default() };
        if text.len() > POLICY_BYTES_MAX {
            policy.error = Some(format!("a policy is limited to {POLICY_BYTES_MAX} bytes"));
            return policy;
        }
        for clause in text.split(';').map(str::trim).filter(|it| !it.is_empty()) {
            if let Err(error) = policy.add(clause) {
                policy.error.get_or_insert(error);
            }
        }
        policy.error = policy.error.take().or_else(|| policy.check(name).err());
        policy
    }

    fn with_trim_guards(mut self) -> Self {
        if self.error.is_some() || self.denied.contains(&Action::Trim) {
            self.trim_guards = Constraint::against_trimming().collect();
            for guard in &mut self.trim_guards {
                self.constraints.iter().for_each(|clause| guard.relax(clause));
            }
        }
        self
    }

    fn add(&mut self, clause: &str) -> Result<(), String> {
        let Some((left, right)) = clause.split_once('=') else {
            return Err(format!("'{clause}' lacks =, >= or <="));
        };
        let values = Vec::from_iter(right.split(',').map(str::trim));
        match left.trim_end() {
            "topics" => self.topics.extend(patterns(&values)?),
            "except" => self.except.extend(patterns(&values)?),
            "deny" => {
                for value in values {
                    self.denied.push(match value {
                        "create" => Action::Create,
                        "delete" => Action::Delete,
                        "trim" => Action::Trim,
                        _ => {
                            return Err(format!(
                                "deny takes create, delete or trim, not '{value}'"
                            ));
                        }
                    });
                }
            }
            left => {
                let constraint = Constraint::parse(left, &values)?;
                let implied = constraint.implied();
                self.constraints.extend([constraint].into_iter().chain(implied));
            }
        }
        Ok(())
    }

    /// The rules that span clauses.
    fn check(&self, name: &str) -> Result<(), String> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_legal) {
            return Err(format!("a name has 1 to {NAME_BYTES_MAX} characters of [a-zA-Z0-9._-]"));
        } else if self.topics.is_empty() {
            return Err("topics=PATTERN is required".to_owned());
        } else if self.denied.is_empty() && self.constraints.is_empty() {
            return Err("it neither bounds nor denies anything".to_owned());
        }
        for one in &self.constraints {
            if let Some(other) = self.constraints.iter().find(|it| one.contradicts(it)) {
                return Err(format!("{one} contradicts {other}"));
            }
        }
        Ok(())
    }

    fn violation(&self, rule: String, topic: &str, value: Option<String>) -> Violation {
        Violation { policy: self.name.clone(), rule, topic: topic.to_owned(), value }
    }
}

fn is_legal(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_' | '-')
}

fn patterns(values: &[&str]) -> Result<Vec<String>, String> {
    let check = |text: &&str| match *text {
        // As a regular expression, it would be meant to cover every topic.
        ".*" => Err("a pattern is not a regular expression: write * for all topics".to_owned()),
        _ if text.is_empty() || !text.chars().all(|it| it == '*' || is_legal(it)) => {
            Err(format!("'{text}' is not a topic name, with * for any characters"))
        }
        text => Ok(text.to_owned()),
    };
    values.iter().map(check).collect()
}

/// Takes linear time: the earliest match of each part leaves the most room for the others.
fn matches(pattern: &str, topic: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == topic };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(inner) = topic.strip_prefix(prefix).and_then(|it| it.strip_suffix(suffix)) else {
        return false;
    };
    middle.split('*').try_fold(inner, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}
