//! `bench cpu` on a Corelane node.
#![allow(clippy::disallowed_methods, reason = "a test reads the stored results")]

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::Child;

#[test]
fn a_smoke_run_does_the_work_and_stores_it() {
    let (bench, directory) = (Path::new(env!("CARGO_BIN_EXE_bench")), tempfile::tempdir().unwrap());
    // The build of the whole workspace puts the broker beside this program.
    let broker =
        std::env::var_os("CORELANE_BIN").unwrap_or(bench.with_file_name("corelane").into());
    let loads = [("default-batches", 1_600.0), ("small-reads", 6_000.0), ("produce-large", 400.0)];
    let mut command = Command::new(bench);
    command.env("CORELANE_BIN", broker).args(["cpu", "--smoke", "--targets=corelane", "--only"]);
    command.arg(loads.map(|(name, _)| name).join(",")).arg("--output").arg(directory.path());
    let printed = Child::run(&mut command, Duration::from_secs(300)).unwrap().stdout;
    for (name, work) in loads {
        assert!(
            printed.lines().any(|it| it.starts_with(name) && it.ends_with("not judged")),
            "{printed}"
        );
        let stored = std::fs::read(directory.path().join(format!("{name}.corelane-smoke.json")));
        let stored: serde_json::Value = serde_json::from_slice(&stored.unwrap()).unwrap();
        assert_eq!(stored["table"][0]["work"], work, "{name}");
        assert!(stored["value"].is_number() && stored["machine"] != "", "{stored}");
    }
}
