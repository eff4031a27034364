//! Says what a new rule covers now, because one that covers nothing is probably a mistake.
//!
//! The result is a line for standard error. A rule may precede what it is meant for, so nothing is
//! refused, and a list that cannot be read fails no command.

use std::time::Duration;

use base::SortedSet;
use client::{Client, Result};
use client_stats::{ClientGroup, Dimension, Order, Selection, Summary, Window};
use cluster_query::BROKERS_AT_ONCE;

use crate::report::counted;
use crate::session::Session;

const EXAMPLES_MAX: usize = 5;
/// A broken cluster must not hold up the rule that is meant to repair it.
const TIMEOUT: Duration = Duration::from_secs(2);

/// All things of one kind that the principal can see.
pub(crate) struct Candidates<T> {
    noun: &'static str,
    all: Result<Vec<T>>,
}

impl Candidates<String> {
    pub(crate) fn topics(session: &Session) -> Self {
        let mut session = session.fork_with_timeout(TIMEOUT);
        let listed = session.refresh(None);
        let names = session.metadata.topics.keys().map(|it| it.to_string());
        Self { noun: "topic", all: listed.map(|()| names.collect()) }
    }

    pub(crate) fn groups(session: &Session) -> Self {
        let all = from_brokers(session, &|_, client| {
            Ok(cluster_query::list_groups(client)?.iter().map(|it| it.id.to_string()).collect())
        });
        Self { noun: "group", all }
    }

    pub(crate) fn transactional_ids(session: &Session) -> Self {
        let all = from_brokers(session, &|_, client| {
            let transactions = cluster_query::list_transactions(client, false)?;
            Ok(transactions.iter().map(|it| it.id.to_string()).collect())
        });
        Self { noun: "transactional id", all }
    }

    /// `None` if they could not be listed.
    pub(crate) fn names(&self) -> Option<&[String]> {
        self.all.as_deref().ok()
    }

    /// `hint` follows the warning that nothing is covered.
    pub(crate) fn describe(&self, rule: &str, hint: &str, covers: &dyn Fn(&str) -> bool) -> String {
        self.sentence(rule, hint, &|name| covers(name).then(|| name.clone()))
    }
}

impl Candidates<ClientGroup> {
    /// Those of the last 15 to 30 minutes. `None` unless all brokers count their clients.
    pub(crate) fn clients(session: &Session) -> Option<Self> {
        let window = Window::NAMED.iter().find(|it| it.0 == "15m")?.1;
        let pages = from_brokers(session, &|id, client| {
            Ok(vec![(id, cluster_query::clients(client, window, TIMEOUT)?)])
        });
        let by = Dimension::NAMED.map(|it| it.1).into();
        let selection = Selection { by, order: Order::Name, filter: String::new() };
        Some(Self { noun: "recent client", all: Ok(Summary::new(&selection, pages.ok()?).groups) })
    }

    pub(crate) fn describe(&self, rule: &str, covers: &dyn Fn(&ClientGroup) -> bool) -> String {
        self.sentence(rule, "", &|client| {
            let [principal, id, host] = client.names().map(|it| it.unwrap_or("(other)"));
            covers(client).then(|| format!("{id} ({principal} on {host})"))
        })
    }
}

impl<T> Candidates<T> {
    fn sentence(&self, rule: &str, hint: &str, covered: &dyn Fn(&T) -> Option<String>) -> String {
        let noun = self.noun;
        let all = match &self.all {
            Ok(all) => all,
            Err(error) => return format!("Warning: cannot tell what {rule} covers: {error}"),
        };
        let names = SortedSet::from_iter(all.iter().filter_map(covered));
        if names.is_empty() {
            let seen = counted(all.len(), noun);
            return format!("Warning: {rule} covers no {noun} now (you can see {seen}).{hint}");
        }
        let examples = Vec::from_iter(names.iter().take(EXAMPLES_MAX).map(String::as_str));
        let more = if names.len() > EXAMPLES_MAX { ", …" } else { "" };
        format!("Note: {rule} covers {}: {}{more}", counted(names.len(), noun), examples.join(", "))
    }
}

fn from_brokers<T: Send + 'static>(
    session: &Session,
    list: &(dyn Fn(i32, &mut Client) -> Result<Vec<T>> + Sync),
) -> Result<Vec<T>> {
    let (mut session, mut all) = (session.fork_with_timeout(TIMEOUT), Vec::new());
    session.refresh(Some(&[]))?;
    for ids in session.broker_ids().chunks(BROKERS_AT_ONCE) {
        for (_, listed) in session.connections.on_each(ids, list) {
            all.extend(listed?);
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_covered_names_are_listed_and_none_is_a_warning() {
        let topics = Candidates { noun: "topic", all: Ok(('a'..='g').map(String::from).collect()) };
        let describe = |end: &str| topics.describe("it", " Hint.", &|name| name < end);
        assert_eq!(describe("b"), "Note: it covers 1 topic: a");
        assert_eq!(describe("g"), "Note: it covers 6 topics: a, b, c, d, e, …");
        assert_eq!(describe("a"), "Warning: it covers no topic now (you can see 7 topics). Hint.");
    }
}
