//! Checks that the systemd units that start a configuration file can write to its directories.

mod sandbox;
#[cfg(test)]
mod tests;
mod unit;

use std::path::{Path, PathBuf};

use self::sandbox::Sandbox;
use super::Report;

const SUBJECT: &str = "systemd";

pub(super) fn check(file: &Path, directories: &[PathBuf], report: &mut Report) {
    for unit in unit::installed(&unit::search_path()).iter().filter(|it| it.starts(file)) {
        let name = &unit.name;
        let sandbox = match Sandbox::of(unit) {
            Ok(sandbox) => sandbox,
            Err(cause) => {
                report.warning(SUBJECT, &format!("{name} was not checked: {cause}"));
                continue;
            }
        };
        for directory in directories.iter().map(|it| unit.absolute(it)) {
            let shown = directory.display();
            match sandbox.obstacle(&directory) {
                None => report.ok(SUBJECT, &format!("{name} leaves {shown} writable")),
                Some(obstacle) => {
                    let how = format!("`systemctl edit {name}`, under [Service]");
                    report.error(SUBJECT, &format!("{shown}: {obstacle} ({how})"));
                }
            }
        }
    }
}
