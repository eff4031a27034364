//! Runs the page's code blocks.

use std::process::Command;
use std::{fs, thread};

use blackbox::{Finished, Running, corelane, shell_block};
use harness::{Process, jvm, workspace_root};
use tempfile::TempDir;

use crate::campaign::log_progress;

/// Words that identify a code block of the page.
const VARIABLES: &str = "from=east to=west";
const MIRROR: &str = "connect-mirror-maker.sh";
pub(super) const CHECK: &str = "corelane consume";
pub(super) const APPEND: &str = "corelane produce";
pub(super) const EMPTY: &str = "corelane topic delete";

/// Defines the page's programs from the shell's arguments, and confirms deletions.
const PROGRAMS: &str = r#"
java=("$@")
connect-mirror-maker.sh() { exec "${java[@]}" "$@"; }
corelane() { if [ "$2" = delete ]; then "$0" "$@" --yes; else "$0" "$@"; fi; }
"#;

pub(super) struct Operator {
    page: String,
    directory: TempDir,
    /// The assignments that precede every block.
    variables: String,
}

impl Operator {
    /// Creates the profiles and `clusters.properties` for these bootstrap servers.
    pub(super) fn new(east: &str, west: &str) -> Self {
        let page = workspace_root().join("docs/mirroring.md");
        let page = fs::read_to_string(page).expect("reading the page");
        let variables = shell_block(&page, VARIABLES).to_owned();
        let operator = Self { page, directory: TempDir::new().expect("a directory"), variables };
        operator.run(&format!("corelane profile create east -b {east}")).ok();
        operator.run(&format!("corelane profile create west -b {west}")).ok();
        let clusters = format!("east.bootstrap.servers={east}\nwest.bootstrap.servers={west}");
        fs::write(operator.directory.path().join("clusters.properties"), clusters)
            .expect("writing the properties");
        operator
    }

    /// The `auto.offset.reset` that the page prescribes.
    pub(super) fn offset_reset(&self) -> &str {
        let (_, rest) = self.page.split_once("`auto.offset.reset=").expect("the setting");
        rest.split_once('`').expect("the end of the setting").0
    }

    pub(super) fn add_group(&mut self, group: &str) {
        self.variables.extend(["groups+=' ", group, "'\n"]);
    }

    pub(super) fn swap_clusters(&mut self) {
        self.variables.push_str("old=$from; from=$to; to=$old\n");
    }

    pub(super) fn start_mirror(&self) -> Process {
        let java = jvm::mirror_maker().expect("MirrorMaker's jars");
        let mut command = self.shell(shell_block(&self.page, MIRROR));
        command.arg(java.get_program()).args(java.get_args());
        let directory = self.directory.path();
        Process::spawn(command, &directory.join("mirror.log"), directory).expect("MirrorMaker")
    }

    /// Runs the code block that has these words.
    pub(super) fn follow(&self, words: &str) -> Finished {
        self.run(shell_block(&self.page, words))
    }

    pub(super) fn run(&self, script: &str) -> Finished {
        Running::start(&mut self.shell(script)).finish()
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command.arg("-euc").arg([PROGRAMS, &self.variables, script].concat()).arg(corelane());
        command.current_dir(&self.directory).env("XDG_CONFIG_HOME", self.directory.path());
        command
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        if thread::panicking() {
            log_progress(&self.run("tail -n 60 mirror.log").stdout);
        }
    }
}
