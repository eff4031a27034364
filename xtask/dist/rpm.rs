//! Builds the RPM package from `deploy/rpm`.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{Staged, output, package_version, path_error};
use crate::workspace_root;

pub(super) fn build(staged: &Staged, work: &Path, file: &Path) -> Result<(), String> {
    let mut rpmbuild = Command::new("rpmbuild");
    rpmbuild.arg("-bb").arg(format!("--target={}-linux", staged.elf.architecture.name()));
    for definition in [
        format!("_topdir {}", work.display()),
        format!("_dbpath {}/database", work.display()),
        "_rpmfilename corelane.rpm".to_owned(),
        format!("corelane_tree {}", staged.tree.display()),
        format!("corelane_version {}", package_version(&staged.version)),
    ] {
        rpmbuild.arg("--define").arg(definition);
    }
    output(rpmbuild.arg(workspace_root().join("deploy/rpm/corelane.spec")))?;
    fs::rename(work.join("RPMS/corelane.rpm"), file).map_err(path_error(file))
}
