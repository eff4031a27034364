//! Three nodes of the binary that Cargo has just built, with its own commands as the clients.
#![allow(clippy::disallowed_methods, reason = "the test runs programs")]

use std::process::Command;
use std::time::Duration;

use harness::{Child, Jvm, Layout, Node, Program, Roles, retry};

const BINARY: &str = env!("CARGO_BIN_EXE_corelane");
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Cluster(Vec<Node>);

impl Cluster {
    fn start() -> Result<Self, String> {
        let layout = Layout::reserve((1..=3).map(|id| (id, Roles::Combined)))?;
        let mut nodes = Vec::new();
        for member in &layout.members {
            let program = Program::Corelane(BINARY.into());
            let mut node = Node::create(&std::env::temp_dir(), *member, program, Jvm::Standard)?;
            let settings = [("corelane.shards", 2), ("min.insync.replicas", 2)];
            node.write_properties(layout.properties(member, &node.data()).with(&settings))?;
            node.format(&[])?;
            node.launch()?;
            nodes.push(node);
        }
        Ok(Self(nodes))
    }

    /// Returns the command's output if it succeeds.
    fn run(&self, line: &str, input: &str) -> Result<String, String> {
        let servers = Vec::from_iter(self.0.iter().map(|it| it.member.address().to_string()));
        let mut command = Command::new(BINARY);
        // The developer's variables could name a profile or client properties.
        command.env_clear().args(line.split(' ')).args(["-b", &servers.join(",")]);
        let output = Child::spawn(&mut command, input)?.finish(TIMEOUT)?;
        if output.status.success() { Ok(output.stdout) } else { Err(format!("{output:?}")) }
    }

    fn run_until_it_succeeds(&self, line: &str) {
        if let Err(error) = retry(TIMEOUT, POLL_INTERVAL, || self.run(line, "")) {
            panic!("{error}\n{}", Vec::from_iter(self.0.iter().map(Node::log_tail)).join("\n\n"));
        }
    }
}

#[test]
fn acknowledged_records_survive_a_kill_of_each_node() {
    let mut cluster = Cluster::start().unwrap();
    cluster.run_until_it_succeeds("topic create orders --replication-factor 3 --if-not-exists");
    let mut expected = "before\n".to_owned();
    cluster.run_until_it_succeeds("cluster status");
    cluster.run("produce orders", &expected).unwrap();

    for index in 0..3 {
        cluster.0[index].process.take().unwrap().kill();
        let record = format!("without node {}\n", cluster.0[index].member.id);
        cluster.run("produce orders", &record).unwrap();
        expected += &record;
        assert_eq!(cluster.run("consume orders --until-end", "").unwrap(), expected);

        cluster.0[index].launch().unwrap();
        // It fails until every broker is running and every replica is in sync.
        cluster.run_until_it_succeeds("cluster status");
    }
}
