//! The events of a scene, their text, and how a seed draws them.

use std::fmt::{self, Display};
use std::time::Duration;

use base::Random;

pub(super) const BROKERS: [i32; 3] = [1, 2, 3];
pub(super) const CONTROLLER: i32 = 101;

const SCENES_PER_SEED: u64 = 4;
const SECONDS_MAX: u64 = 12;
/// On either server, franz-go begins to report a deletion at a random time after 11 s. A scene that
/// ended around then would have hundreds of errors or none.
const DELETION_SECONDS_MAX: u64 = 10;

/// `docs/contributing/campaigns.md` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Cut,
    Outage,
    Delay,
    Pause,
    Restart,
    Kill,
    Recovery,
    RollingRestart,
    Reassign,
    Roll,
    Create,
    Delete,
}

/// Two events that change the same thing would undo each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subject {
    Links,
    Process,
    Topics,
}

/// Each kind with its name, its subject and the nodes that it can hit.
const KINDS: [(Kind, &str, Subject, &[i32]); 12] = [
    (Kind::Cut, "cut", Subject::Links, &[1, 2, 3, CONTROLLER]),
    (Kind::Restart, "restart", Subject::Process, &[1, 2, 3, CONTROLLER]),
    (Kind::Create, "create", Subject::Topics, &[]),
    (Kind::Pause, "pause", Subject::Process, &[1, 2, 3, CONTROLLER]),
    (Kind::Reassign, "reassign", Subject::Topics, &BROKERS),
    (Kind::Kill, "kill", Subject::Process, &[1, 2, 3, CONTROLLER]),
    (Kind::Outage, "outage", Subject::Links, &BROKERS),
    (Kind::Delete, "delete", Subject::Topics, &[]),
    (Kind::Recovery, "recovery", Subject::Process, &BROKERS),
    (Kind::Delay, "delay", Subject::Links, &BROKERS),
    (Kind::Roll, "roll", Subject::Topics, &[]),
    (Kind::RollingRestart, "rolling-restart", Subject::Process, &[]),
];

impl Kind {
    fn row(self) -> (Kind, &'static str, Subject, &'static [i32]) {
        KINDS.into_iter().find(|it| it.0 == self).expect("every kind has a row")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) kind: Kind,
    pub(super) node: Option<i32>,
    pub(super) length: Duration,
    /// From the start of the scene.
    pub(super) start: Duration,
}

impl Event {
    fn draw(random: &mut Random, row: u64, start: Duration) -> Event {
        let (kind, _, _, nodes) = KINDS[row as usize % KINDS.len()];
        let node = nodes.get(random.below(nodes.len().max(1) as u64) as usize).copied();
        let seconds = match kind {
            // Each broker stays down for this long.
            Kind::RollingRestart => 1,
            Kind::Delete => 1 + random.below(DELETION_SECONDS_MAX),
            _ => 1 + random.below(SECONDS_MAX),
        };
        Event { kind, node, length: Duration::from_secs(seconds), start }
    }

    fn parse(text: &str) -> Option<Event> {
        let mut words = text.split_whitespace();
        let name = words.next()?;
        let (kind, _, _, nodes) = KINDS.into_iter().find(|it| it.1 == name)?;
        let node = match nodes {
            [] => None,
            _ => Some(words.next()?.parse().ok().filter(|it| nodes.contains(it))?),
        };
        let seconds = |word: &str| word.strip_suffix('s')?.parse().ok().map(Duration::from_secs);
        let (length, start) = (seconds(words.next()?)?, seconds(words.next().unwrap_or("0s"))?);
        Some(Event { kind, node, length, start })
    }

    fn conflicts_with(&self, other: &Event) -> bool {
        let shares_a_node = self.node.zip(other.node).is_none_or(|(own, other)| own == other);
        self.kind.row().2 == other.kind.row().2 && shares_a_node
    }
}

/// What happens to one set of clients. Its text is like `delay 3 6s, restart 2 1s +2s`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Scene(pub(super) Vec<Event>);

impl Scene {
    /// Half of a seed's scenes are pairs. The first events take turns, so that any six consecutive
    /// seeds have every kind alone and in a pair.
    pub(super) fn draw(seed: u64) -> Vec<Scene> {
        let (random, kinds) = (&mut Random::new(seed).fork("scenes"), KINDS.len() as u64);
        let scene = |index: u64| {
            let is_pair = index % 2 == 1;
            let row = seed % kinds * 2 + index / 2 + if is_pair { kinds / 2 } else { 0 };
            let mut events = vec![Event::draw(random, row, Duration::ZERO)];
            while is_pair && events.len() == 1 {
                let start = Duration::from_secs(random.below(events[0].length.as_secs() + 1));
                let row = random.below(kinds);
                let second = Event::draw(random, row, start);
                events.extend((!second.conflicts_with(&events[0])).then_some(second));
            }
            Scene(events)
        };
        (0..SCENES_PER_SEED).map(scene).collect()
    }

    pub(super) fn parse(text: &str) -> Scene {
        let event = |it| Event::parse(it).unwrap_or_else(|| panic!("`{it}` is not an event"));
        Scene(text.split(',').map(event).collect())
    }

    pub(super) fn has(&self, kind: Kind) -> bool {
        self.0.iter().any(|it| it.kind == kind)
    }
}

impl Display for Scene {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |Event { kind, node, length, start }: &Event| {
            let node = node.map(|id| format!(" {id}")).unwrap_or_default();
            let start = if start.is_zero() { String::new() } else { format!(" +{start:?}") };
            format!("{}{node} {length:?}{start}", kind.row().1)
        };
        formatter.write_str(&Vec::from_iter(self.0.iter().map(text)).join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn six_seeds_have_every_kind_alone_and_in_a_pair_and_their_texts_parse() {
        let scenes = Vec::from_iter((17..23).flat_map(Scene::draw));
        for (kind, ..) in KINDS {
            for count in [1, 2] {
                assert!(scenes.iter().any(|it| it.0.len() == count && it.has(kind)), "{kind:?}");
            }
        }
        scenes.iter().for_each(|it| assert_eq!(&Scene::parse(&it.to_string()), it));
    }
}
