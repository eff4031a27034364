//! What a client has experienced in a scene, the stored form of it, and the verdict.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

/// The figures of one client in one run. `docs/contributing/campaigns.md` defines them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Harm {
    pub(super) lost: u64,
    pub(super) duplicated: u64,
    pub(super) reordered: u64,
    pub(super) unread: u64,
    pub(super) reread: u64,
    pub(super) errors: u64,
    pub(super) exits: u64,
    pub(super) producer_rate: u64,
    pub(super) consumer_rate: u64,
    pub(super) wait_ms: u64,
}

impl Harm {
    /// The worst of Kafka's runs in each figure, plus half of it and `margin`.
    pub(super) fn limit(kafka: &[Harm], margin: Harm) -> Harm {
        let mut limit = Harm::default();
        for run in kafka {
            // A record that fails is better than one that is acknowledged and lost, and one that is
            // read twice is better than one that is never read.
            let run =
                Harm { errors: run.errors + run.lost, reread: run.reread + run.unread, ..*run };
            let allowed = run.values().into_iter().zip(margin.values());
            for ((_, limit), (value, margin)) in limit.figures().into_iter().zip(allowed) {
                *limit = (value + value / 2 + margin).max(*limit);
            }
        }
        limit
    }

    /// Describes the figures that are above their limits.
    pub(super) fn excesses(mut self, limit: Harm) -> Vec<String> {
        let pairs = self.figures().into_iter().zip(limit.values());
        let above = pairs.filter(|((_, value), limit)| **value > *limit);
        above.map(|((name, value), limit)| format!("{name}={value} exceeds {limit}")).collect()
    }

    fn values(mut self) -> [u64; 10] {
        self.figures().map(|(_, value)| *value)
    }

    fn figures(&mut self) -> [(&'static str, &mut u64); 10] {
        [
            ("lost", &mut self.lost),
            ("duplicated", &mut self.duplicated),
            ("reordered", &mut self.reordered),
            ("unread", &mut self.unread),
            ("reread", &mut self.reread),
            ("errors", &mut self.errors),
            ("exits", &mut self.exits),
            ("producer_rate", &mut self.producer_rate),
            ("consumer_rate", &mut self.consumer_rate),
            ("wait_ms", &mut self.wait_ms),
        ]
    }

    fn parse(text: &str) -> Option<Harm> {
        let mut harm = Harm::default();
        for word in text.split_whitespace() {
            let (name, value) = word.split_once('=')?;
            *harm.figures().into_iter().find(|it| it.0 == name)?.1 = value.parse().ok()?;
        }
        Some(harm)
    }
}

/// It omits the figures that are zero.
impl Display for Harm {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut harm = *self;
        let figures = harm.figures().into_iter().filter(|it| *it.1 > 0);
        let words = Vec::from_iter(figures.map(|(name, value)| format!("{name}={value}")));
        formatter.write_str(&words.join(" "))
    }
}

/// Kafka's runs or the stored limits, by scene and client.
#[derive(Debug)]
pub(super) struct References(BTreeMap<(String, String), Vec<Harm>>);

impl References {
    /// Reads lines of [`References::line`], and skips comments.
    pub(super) fn parse(text: &str) -> References {
        let mut runs = BTreeMap::<_, Vec<_>>::new();
        for line in text.lines().filter(|it| !it.starts_with('#')) {
            let parts = Vec::from_iter(line.split('|').map(str::trim));
            let [scene, client, harm] = parts[..] else { panic!("`{line}` is not a result") };
            let harm = Harm::parse(harm).unwrap_or_else(|| panic!("`{line}` has a wrong figure"));
            runs.entry((scene.to_owned(), client.to_owned())).or_default().push(harm);
        }
        References(runs)
    }

    pub(super) fn line(scene: &impl Display, client: &str, harm: &Harm) -> String {
        format!("{scene} | {client} | {harm}")
    }

    pub(super) fn of(&self, scene: &impl Display, client: &str) -> &[Harm] {
        self.0.get(&(scene.to_string(), client.to_owned())).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_may_exceed_the_worst_run_of_kafka_by_half_and_the_margin() {
        let kafka = "a | b | lost=10 wait_ms=100\na | b | wait_ms=200 unread=4\nc | b |";
        let kafka = References::parse(kafka);
        let check = |scene: &str, harm: &str, expected: &[&str]| {
            let margin = Harm { wait_ms: 50, ..Harm::default() };
            let harm = Harm::parse(harm).unwrap();
            assert_eq!(Harm::parse(&harm.to_string()), Some(harm));
            assert_eq!(harm.excesses(Harm::limit(kafka.of(&scene, "b"), margin)), expected);
        };
        check("a", "lost=15 errors=15 reread=6 wait_ms=350", &[]);
        check("a", "wait_ms=351", &["wait_ms=351 exceeds 350"]);
        check("c", "lost=1", &["lost=1 exceeds 0"]);
    }
}
