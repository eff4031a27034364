//! `cargo xtask campaign fuzz`: runs the fuzz targets for a fixed time.
#![allow(clippy::print_stdout, reason = "a command-line tool")]
#![allow(clippy::disallowed_methods, reason = "runs are limited by wall-clock time")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use base::Random;
use clap::Parser;
use fuzz::{TARGETS, Target};

/// Runs fuzz targets on consecutive seeds.
#[derive(Debug, Parser)]
#[command(name = "fuzz")]
struct Arguments {
    /// The target to run. By default all run, one per core at a time.
    target: Option<String>,
    /// How long each target runs.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Run only this seed.
    #[arg(long, requires = "target")]
    seed: Option<u64>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let wanted = |target: &&Target| arguments.target.as_ref().is_none_or(|it| it == target.name);
    let targets: Vec<&Target> = TARGETS.iter().filter(wanted).collect();
    if targets.is_empty() {
        let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
        println!("unknown target; choose from {}", names.join(", "));
        return ExitCode::FAILURE;
    }
    if let Some(seed) = arguments.seed {
        let accepted = (targets[0].run)(&mut Random::new(seed));
        println!("{}: seed {seed}: nothing found, {}", targets[0].name, verdict(accepted));
        return ExitCode::SUCCESS;
    }
    let duration = Duration::from_secs(60 * arguments.minutes);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let work = &|worker: usize| -> bool {
        let own: Vec<&&Target> = targets.iter().skip(worker).step_by(threads).collect();
        own.into_iter().map(|target| fuzz_for(target, duration)).fold(true, |all, one| all & one)
    };
    let passed = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|it| scope.spawn(move || work(it))).collect();
        let results = workers.into_iter().map(|worker| worker.join().expect("panics are caught"));
        results.fold(true, |all, one| all & one)
    });
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns false if a seed panics.
fn fuzz_for(target: &Target, duration: Duration) -> bool {
    let end = Instant::now() + duration;
    let (mut accepted, mut rejected) = (0_u64, 0_u64);
    for seed in 0.. {
        if Instant::now() >= end {
            break;
        }
        match std::panic::catch_unwind(|| (target.run)(&mut Random::new(seed))) {
            Ok(true) => accepted += 1,
            Ok(false) => rejected += 1,
            Err(_) => {
                println!("{}: seed {seed} panicked", target.name);
                let command = "cargo run --profile sim -p fuzz --example campaign";
                println!("rerun: {command} -- {} --seed {seed}", target.name);
                return false;
            }
        }
    }
    let name = target.name;
    println!("{name}: nothing found; {accepted} inputs were accepted, {rejected} rejected");
    true
}

fn verdict(accepted: bool) -> &'static str {
    if accepted { "accepted" } else { "rejected" }
}
