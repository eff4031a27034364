//! Lists the existing topics that break a topic policy.
//!
//! They are warnings, because they work as before and must not hold up a rolling restart.

use base::{SortedMap, SortedSet};
use config::Pairs;
use config::policy::{self, Action, Policies, TopicState, Violation};

use super::facts::{Facts, Topic};
use super::findings::{Findings, all};

/// This many of the longest names fit a line.
const TOPICS_PER_LINE: usize = 4;

pub(super) fn check(facts: &Facts, findings: &mut Findings) {
    let mut stored = Pairs::new();
    for (id, process) in facts.processes() {
        let Ok(configs) = &process.configs else { continue };
        stored.extend(configs.visible.clone().into_iter().filter(|(key, _)| policy::is_key(key)));
        // A node hides the value of a config that it does not know.
        if configs.hidden.iter().any(|key| policy::is_key(key)) {
            findings.warning(id, "this release does not enforce the cluster's topic policies");
        }
    }
    for (name, error) in Policies::read(&stored).errors() {
        let text = "denies the creation, deletion and trimming of its topics until you correct it";
        findings.blocker("policies", format!("'{name}' is malformed ({error}), and {text}"));
        stored.remove(&format!("{}{name}", policy::KEY_PREFIX));
    }
    if stored.is_empty() {
        return;
    }
    let policies = Policies::read(&stored);
    let used = SortedSet::from_iter(facts.topics.keys().flat_map(|it| policies.names_for(it)));
    let names = stored.keys().filter_map(|key| key.strip_prefix(policy::KEY_PREFIX));
    for name in names.filter(|name| !used.contains(name)) {
        let text = "covers no checked topic; its patterns are not regular expressions";
        findings.warning("policies", format!("'{name}' {text}"));
    }
    let mut broken: SortedMap<_, SortedSet<String>> = SortedMap::new();
    for (name, topic) in &facts.topics {
        for it in violations(facts, &policies, name, topic) {
            let entry = it.value.map_or(name.clone(), |value| format!("{name} ({value})"));
            broken.entry((it.policy, it.rule)).or_default().insert(entry);
        }
    }
    if broken.is_empty() {
        findings.ok("policies", "no checked topic breaks a policy");
    }
    for ((policy, rule), topics) in broken {
        for line in Vec::from_iter(topics).chunks(TOPICS_PER_LINE) {
            findings.warning("policies", format!("'{policy}' {rule}: {}", all(line)));
        }
    }
}

fn violations(facts: &Facts, policies: &Policies, name: &str, topic: &Topic) -> Vec<Violation> {
    let lookup = |key: &str| {
        let configs = topic.configs.as_ref().ok()?;
        configs.overrides.get(key).or(configs.inherited.get(key)).cloned()
    };
    let unknown = TopicState::default();
    let partitions = Some(topic.partitions.len()).filter(|count| *count > 0);
    let whole = TopicState { partitions, configs: Some(&lookup), ..unknown };
    // A moving partition has both its old and its new replicas.
    let is_moving =
        |index| facts.reassignments.iter().any(|it| it.contains(&format!("{name}-{index}")));
    let settled = topic.partitions.iter().filter(|it| !is_moving(it.index));
    let counts = SortedSet::from_iter(settled.map(|it| it.replicas.len()));
    let states = counts.into_iter().map(|count| TopicState { replicas: Some(count), ..unknown });
    let bounds = states.chain([whole]).flat_map(|it| policies.violations(name, unknown, it));
    let denials = policies.denials(name, Action::Create);
    bounds.chain(denials.filter(|_| !metadata::is_system_topic(name))).collect()
}
