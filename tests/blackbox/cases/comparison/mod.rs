//! The campaign `comparison`: plain clients meet ordinary events on Corelane and on Kafka, and
//! Corelane may not serve them worse. See `docs/contributing/campaigns.md`.

mod clients;
mod network;
mod nodes;
mod results;
mod scene;
mod stage;

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Instant;
use std::{env, thread};

use blackbox::{Target, target};
use harness::{kafka, workspace_root};

use self::clients::{KINDS, Kind};
use self::results::{Harm, References};
use self::scene::Scene;
use self::stage::Stage;

/// Scenes in which Corelane has been worse than Kafka. They precede those of the seeds.
const FIXED_SCENES: [&str; 5] =
    ["cut 2 5s", "delay 3 6s, restart 2 1s +2s", "pause 2 5s", "delay 2 30s +15s", "delete 20s"];
/// The default of `CORELANE_KAFKA_RUNS`.
const KAFKA_RUNS_MAX: usize = 3;

/// The short form has the first of the fixed scenes, and the clients that need no build.
const SHORT_SCENES: usize = 2;
const SHORT_CLIENTS: usize = 3;

/// Fails if Corelane is worse than Kafka in a fixed scene or in one of these seeds. `CORELANE_CASE`
/// replaces them with its own scenes, which semicolons separate.
pub(crate) fn compare_with_kafka(seeds: Range<u64>, log: fn(&str)) {
    KINDS.iter().for_each(|it| it.program.build());
    let named = |origin: &str, text: &str| (origin.to_owned(), Scene::parse(text));
    let drawn = |seed| Scene::draw(seed).into_iter().map(move |it| (format!("seed {seed}"), it));
    let scenes: Vec<_> = match env::var("CORELANE_CASE") {
        Ok(texts) => texts.split(';').map(|it| named("given", it)).collect(),
        Err(_) => {
            let fixed = FIXED_SCENES.into_iter().filter(|_| env::var_os("CORELANE_SEED").is_none());
            fixed.map(|it| named("fixed", it)).chain(seeds.flat_map(drawn)).collect()
        }
    };
    let (mut kafka, mut findings) = (Kafka::new(), Vec::new());
    // A demotion outlasts its scene, so each scene gets a new cluster, which starts at once.
    let run = |(_, scene): &(_, Scene)| play(&mut Stage::start(target()), scene, &KINDS, log);
    let results = Vec::from_iter(scenes.iter().map(run));
    for ((origin, scene), harms) in scenes.iter().zip(&results) {
        for finding in kafka.judge(scene, harms, log) {
            findings.push(format!("{origin}, {finding}"));
            log(&format!("worse: {origin}, {finding}"));
        }
    }
    let references = kafka.references();
    for (index, kind) in KINDS.iter().enumerate() {
        let runs = scenes.iter().zip(&results).filter_map(|((_, scene), harms)| {
            Some([harms[index], *references.of(scene, kind.name).first()?])
        });
        findings.extend(kind.judge_order(runs));
    }
    // Otherwise a failure prints the logs of its nodes.
    drop(kafka);
    assert!(findings.is_empty(), "Corelane is worse than Kafka:\n{}", findings.join("\n"));
}

/// Plays two scenes at once, without Kafka.
pub(crate) fn check_stored_limits(log: fn(&str)) {
    let limits = References::parse(include_str!("limits.txt"));
    let check = |text| {
        let scene = Scene::parse(text);
        let harms = play(&mut Stage::start(target()), &scene, &KINDS[..SHORT_CLIENTS], log);
        judge(&scene, &harms, |kind| limits.of(&scene, kind.name)[0])
    };
    let findings: Vec<_> = thread::scope(|scope| {
        let runs = FIXED_SCENES[..SHORT_SCENES].iter().map(|it| scope.spawn(|| check(it)));
        Vec::from_iter(runs).into_iter().flat_map(|it| it.join().expect("a scene")).collect()
    });
    assert!(findings.is_empty(), "above the stored limits:\n{}", findings.join("\n"));
}

/// Kafka's cluster, which starts on first use, and the file with all its results.
struct Kafka {
    stage: Option<Stage>,
    file: PathBuf,
}

impl Kafka {
    fn new() -> Kafka {
        let file = format!("target/comparison/kafka-{}.txt", kafka::VERSION);
        Kafka { stage: None, file: workspace_root().join(file) }
    }

    fn references(&self) -> References {
        References::parse(&fs::read_to_string(&self.file).unwrap_or_default())
    }

    /// Plays the scene if it has no results, and again while Corelane seems worse, because one run
    /// does not show Kafka's spread.
    fn judge(&mut self, scene: &Scene, harms: &[Harm], log: fn(&str)) -> Vec<String> {
        let parse = |text: String| text.parse().expect("CORELANE_KAFKA_RUNS is a number");
        let runs_max = env::var("CORELANE_KAFKA_RUNS").map_or(KAFKA_RUNS_MAX, parse);
        loop {
            let references = self.references();
            let runs = references.of(scene, KINDS[0].name).len();
            let limit = |kind: &Kind| kind.limit(scene, references.of(scene, kind.name));
            let findings = (runs > 0).then(|| judge(scene, harms, limit));
            if runs >= runs_max || findings.as_ref().is_some_and(Vec::is_empty) {
                return findings.unwrap_or_default();
            }
            self.play(scene, log);
        }
    }

    fn play(&mut self, scene: &Scene, log: fn(&str)) {
        let stage = self.stage.get_or_insert_with(|| Stage::start(Target::Kafka));
        let text = table(scene, &play(stage, scene, &KINDS, log));
        let file = File::options().create(true).append(true).open(&self.file);
        file.and_then(|mut it| it.write_all(text.as_bytes())).expect("storing the results");
    }
}

fn play(stage: &mut Stage, scene: &Scene, kinds: &[Kind], log: fn(&str)) -> Vec<Harm> {
    let since = Instant::now();
    let harms = stage.play(scene, kinds);
    log(&format!("{:?} in {:.0?}\n{}", stage.target, since.elapsed(), table(scene, &harms)));
    harms
}

fn table(scene: &Scene, harms: &[Harm]) -> String {
    KINDS
        .iter()
        .zip(harms)
        .map(|(it, harm)| References::line(scene, it.name, harm) + "\n")
        .collect()
}

/// Describes each figure that is above its client's limit.
fn judge(scene: &Scene, harms: &[Harm], limit: impl Fn(&Kind) -> Harm) -> Vec<String> {
    let findings = KINDS.iter().zip(harms).flat_map(|(kind, harm)| {
        let excesses = harm.excesses(limit(kind));
        excesses.into_iter().map(|it| format!("CORELANE_CASE='{scene}': {}: {it}", kind.name))
    });
    findings.collect()
}
