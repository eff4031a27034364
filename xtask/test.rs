//! `cargo xtask test`: chooses the steps and runs them.

mod changed;
mod steps;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Instant;

use self::changed::Selection;
use self::steps::{Step, Trigger};
use crate::prerequisites::Installation;
use crate::tree::Tree;
use crate::workspace_root;

/// The options of `cargo xtask test`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Run only these steps, separated by commas.
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    only: Vec<String>,
    /// Leave out these steps, separated by commas.
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    skip: Vec<String>,
    /// Run the lints of Rust and the tests of `cargo test`. Needs no JVM or browser.
    #[arg(long)]
    quick: bool,
    /// Run the static checks, and the tests of the crates that differ from this commit [default:
    /// HEAD] and of their dependants.
    #[arg(long, value_name = "COMMIT", num_args = 0..=1, default_missing_value = "HEAD")]
    #[arg(conflicts_with = "quick")]
    changed: Option<String>,
    /// Report missing system packages instead of installing them.
    #[arg(long)]
    no_install: bool,
    /// List the steps instead of running them.
    #[arg(long)]
    list: bool,
}

/// What the steps of one run share.
struct Run {
    root: PathBuf,
    installation: Installation,
    /// The steps that were named, if any.
    only: Vec<String>,
    /// The steps to leave out.
    skip: Vec<String>,
    /// Without one, all tests run.
    selection: Option<Selection>,
}

/// Runs the steps in order and stops at the first that fails.
///
/// # Errors
/// Names the step and how to run it alone.
pub fn run(options: &Options) -> Result<(), String> {
    let (steps, flag) = match &options.changed {
        Some(commit) => (steps::FULL, format!(" --changed {commit}")),
        None if options.quick => (steps::QUICK, " --quick".to_owned()),
        None => (steps::FULL, String::new()),
    };
    let mut named = options.only.iter().chain(&options.skip);
    if let Some(unknown) = named.find(|name| !steps.iter().any(|step| step.name == **name)) {
        let is_quick = steps::QUICK.iter().any(|step| step.name == unknown);
        let hint = if is_quick { ", and this one needs --quick" } else { "" };
        return Err(format!(
            "no step is named `{unknown}`: `cargo xtask test{flag} --list` lists them{hint}"
        ));
    }
    let run = Run::new(options)?;
    let (steps, left_out): (Vec<&Step>, Vec<&Step>) =
        steps.iter().partition(|step| run.triggers(step));
    if options.list {
        steps.iter().for_each(|step| println!("{:14} {}", step.name, step.about));
        run.report_left_out(&left_out);
        return Ok(());
    }
    let started = Instant::now();
    for step in steps {
        println!("== {}: {}", step.name, step.about);
        let step_started = Instant::now();
        let outcome = (step.run)(&run);
        let (name, seconds) = (step.name, step_started.elapsed().as_secs_f64());
        outcome.map_err(|message| {
            format!(
                "step {name} failed after {seconds:.1} s: {message}\n\
                 run it alone with `cargo xtask test{flag} --only {name}`"
            )
        })?;
        println!("== {name} passed in {seconds:.1} s");
    }
    run.report_left_out(&left_out);
    let which = if run.selection.is_some() { "the selected" } else { "all" };
    println!("== {which} steps passed in {:.1} s", started.elapsed().as_secs_f64());
    Ok(())
}

impl Run {
    fn new(options: &Options) -> Result<Self, String> {
        let root = workspace_root();
        let select = |commit: &String| {
            let files = changed::files(&root, commit)?;
            let tree = Tree::read(&root).map_err(|error| format!("reading files: {error}"))?;
            let selection = changed::select(&tree, &files);
            println!("== files that differ from {commit}: {}", files.len());
            if let Some(path) = &selection.global_change {
                println!("{path} can affect every test");
            }
            println!("crates to test: {}", list(&selection.crates));
            println!("black-box modules to run: {}", list(&selection.modules));
            Ok::<_, String>(selection)
        };
        let selection = options.changed.as_ref().map(select).transpose()?;
        let installation =
            if options.no_install { Installation::Forbidden } else { Installation::Allowed };
        let (only, skip) = (options.only.clone(), options.skip.clone());
        Ok(Self { root, installation, only, skip, selection })
    }

    fn triggers(&self, step: &Step) -> bool {
        let is_in = |names: &[String]| names.iter().any(|name| name == step.name);
        if is_in(&self.skip) || (!self.only.is_empty() && !is_in(&self.only)) {
            return false;
        }
        let Some(Selection { crates, modules, .. }) = &self.selection else { return true };
        match step.trigger {
            Trigger::Always => true,
            Trigger::Crates => !crates.is_empty(),
            Trigger::Crate(name) => crates.contains(name),
            Trigger::Modules => !modules.is_empty(),
            Trigger::Tests => self.has_tests(),
            Trigger::Never => false,
        }
    }

    fn has_tests(&self) -> bool {
        self.selection.as_ref().is_none_or(|it| !it.crates.is_empty() || !it.modules.is_empty())
    }

    fn report_left_out(&self, steps: &[&Step]) {
        let Some(selection) = &self.selection else { return };
        println!("== left out; `cargo xtask test` runs these too");
        println!("steps: {}", list(&steps.iter().map(|step| step.name.to_owned()).collect()));
        println!("tests of the crates: {}", list(&selection.crates_left_out));
        println!("black-box modules: {}", list(&selection.modules_left_out));
    }
}

fn list(names: &BTreeSet<String>) -> String {
    if names.is_empty() { "none".to_owned() } else { Vec::from_iter(names.clone()).join(" ") }
}
