//! Follows the section on Testcontainers in `docs/containers.md`.

use std::fs;
use std::path::Path;
use std::process::Command;

use blackbox::{Running, shell_block};
use harness::kafka;
use tempfile::TempDir;

use crate::campaign::log_progress;
use crate::deployment::podman::{IMAGE, Podman};

const PAGE: &str = include_str!("../../../../../docs/containers.md");
const PROGRAM: &str = include_str!("../../../java/testcontainers/Example.java");
/// Kafka's module in each major release of Testcontainers.
const MODULES: [(&str, &str); 2] = [("kafka", "1.21.4"), ("testcontainers-kafka", "2.0.5")];
/// Runs the program while Podman serves. Testcontainers would try other sockets if the page's did
/// not answer. It keeps its settings in the home directory.
const RUN_PROGRAM: &str = r#"
trap 'kill $!; wait' EXIT
curl --fail --silent --output /dev/null --retry 30 --retry-delay 1 --retry-all-errors \
    --unix-socket "${DOCKER_HOST#unix://}" localhost/_ping
timeout 200 java -XX:TieredStopAtLevel=1 -Duser.home="$PWD" Example.java
"#;

#[test]
#[ignore = "a campaign"]
fn with_the_image_of_the_dockerfile() {
    follow_the_page(Podman::with_prebuilt_image());
}

#[test]
#[ignore = "a campaign"]
fn with_the_image_of_a_release() {
    follow_the_page(Podman::with_assembled_image());
}

fn follow_the_page(podman: Podman) {
    // The private network cannot download them.
    let modules = MODULES.map(|(name, version)| kafka::testcontainers(name, version).unwrap());
    podman.in_private_network(|podman| {
        podman.run(&["tag", IMAGE, concat!("corelane:", env!("CARGO_PKG_VERSION"))]).ok();
        for (jars, (_, version)) in modules.iter().zip(MODULES) {
            assert!(PAGE.contains(version), "the page does not name Testcontainers {version}");
            run_example(podman, jars);
            podman.run(&["ps", "--all", "--quiet"]).ok().prints("");
            log_progress(&format!("Testcontainers {version} started, used and removed a node"));
        }
    });
}

fn run_example(podman: &Podman, jars: &Path) {
    let project = TempDir::new().unwrap();
    let example = PAGE.split_once("```java\n").unwrap().1.split_once("```").unwrap().0;
    let program = PROGRAM.replace("// The page's code block.", example);
    fs::write(project.path().join("Example.java"), program).unwrap();

    // The function adds the options of the temporary store. With `exec`, `$!` is Podman itself.
    let function = r#"own=("$@"); podman() { exec "${own[@]}" "$@"; }"#;
    let script = format!("{function}\n{}{RUN_PROGRAM}", shell_block(PAGE, "DOCKER_HOST"));
    let (mut shell, own) = (Command::new("bash"), podman.command());
    shell.args(["-euc", &script, "bash"]).arg(own.get_program()).args(own.get_args());
    shell.envs(own.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell.env("CLASSPATH", jars).current_dir(project.path());
    Running::start(&mut shell)
        .finish()
        .ok()
        .says("classic read [plain, committed] and committed 5")
        .says("consumer read [plain, committed] and committed 5");
}
