//! The suggestions of `corelane dev`, the README's quick start, completions and man pages.

use std::fs;
use std::process::Command;

use blackbox::{Running, corelane, free_ports};
use tempfile::TempDir;

#[test]
fn the_suggestions_of_dev_and_the_quick_start_work() {
    let (data, port) = (TempDir::new().unwrap(), free_ports(6).to_string());
    let mut command = Command::new(corelane());
    command.args(["dev", "--nodes", "3", "--port", &port, "--data"]).arg(data.path());
    let mut dev = Running::start(command.args(["--set", "corelane.admin.listener="]));
    dev.wait_for("consume orders");
    let suggested = dev.stdout().split_once("another terminal:").unwrap().1;
    let readme = fs::read_to_string(xtask::workspace_root().join("README.md")).unwrap();
    let quick_start = readme.split("```sh").find(|it| it.contains("topic create")).unwrap();
    for lines in [suggested, quick_start.split_once("```").unwrap().0] {
        let script =
            format!("corelane() {{ \"$0\" \"$@\"; }}{lines}corelane topic delete orders -y");
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script]).arg(corelane());
        shell.env("CORELANE_BOOTSTRAP_SERVER", format!("127.0.0.1:{port}"));
        Running::start(&mut shell).finish().ok().says("created\nhello\n");
    }
    dev.stop().ok();
}

#[test]
fn completions_and_man_pages_cover_nested_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = Running::start(Command::new(corelane()).args(["completions", shell])).finish();
        script.ok().says("reassign").says("to-earliest").says("read_committed");
    }
    let pages = TempDir::new().unwrap();
    Running::start(Command::new(corelane()).arg("man-pages").arg(pages.path())).finish().ok();
    let page = fs::read_to_string(pages.path().join("corelane-cluster-reassign-start.1")).unwrap();
    assert!(page.contains("drain") && page.contains("CORELANE_BOOTSTRAP_SERVER"), "{page}");
}
