//! Installs the missing prerequisites on Debian, after saying what they are.

use std::collections::BTreeSet;
use std::process::Command;

use super::{Prerequisite, has_apt, have_versions, is_root, lacks_no_debian_package};
use crate::process::succeed;

const APT_INSTALL: &str =
    "DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-remove --no-install-recommends";
/// Installing the first package also installs the second, and enables and starts the service of
/// that name. The tests start their own servers.
const SERVICES: [(&str, &str); 3] = [
    ("krb5-admin-server", "krb5-admin-server"),
    ("krb5-admin-server", "krb5-kdc"),
    ("prometheus", "prometheus"),
];

/// Whether the system may be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Installation {
    /// Missing prerequisites are installed.
    Allowed,
    /// They are only reported.
    Forbidden,
}

/// Ensures that all of `wanted` are met. Without root it uses `sudo`.
///
/// # Errors
/// One line for each prerequisite that is still missing, or the command that failed.
pub fn provide(wanted: &[&Prerequisite], installation: Installation) -> Result<(), String> {
    let mut missing = wanted.to_vec();
    missing.retain(|it| !(it.is_met)());
    if !missing.is_empty() && installation == Installation::Allowed && has_apt() {
        install(&missing)?;
        missing.retain(|it| !(it.is_met)());
    }
    let lines: Vec<String> = missing.iter().map(|it| it.instructions()).collect();
    if lines.is_empty() { Ok(()) } else { Err(lines.join("\n")) }
}

fn install(missing: &[&Prerequisite]) -> Result<(), String> {
    let packages: BTreeSet<_> =
        missing.iter().flat_map(|it| it.debian.split_whitespace()).collect();
    let packages = Vec::from_iter(packages);
    let mut lines: Vec<String> = Vec::new();
    if !packages.is_empty() {
        lines.extend(["apt-get update".into(), format!("{APT_INSTALL} {}", packages.join(" "))]);
    }
    lines.extend(disable_new_services(&packages, |name| lacks_no_debian_package(&[name])));
    lines.extend(missing.iter().filter_map(|it| it.command.map(str::to_owned)));

    println!("The tests need these, which this machine lacks:");
    missing.iter().for_each(|it| println!("  {}", it.name));
    println!("These commands run as root to provide them (--no-install prevents that):");
    lines.iter().for_each(|line| println!("  {line}"));

    let shell = if is_root() { &["sh", "-c"][..] } else { &["sudo", "sh", "-c"] };
    if shell[0] == "sudo" && !have_versions(&["sudo"]) {
        return Err("sudo is missing; run those commands as root, and then try again".to_owned());
    }
    for line in &lines {
        let outcome = succeed(Command::new(shell[0]).args(&shell[1..]).arg(line), line);
        // One unreachable repository fails the update, but may not be needed. The caller reports
        // what is missing in the end.
        if let Err(message) = outcome {
            println!("{message}");
        }
    }
    Ok(())
}

/// The commands that turn off the services of `packages`, except those that the machine had before.
fn disable_new_services(packages: &[&str], is_installed: impl Fn(&str) -> bool) -> Vec<String> {
    SERVICES
        .iter()
        .filter(|(package, service)| packages.contains(package) && !is_installed(service))
        .map(|(_, service)| format!("invoke-rc.d {service} stop; systemctl disable {service}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_services_that_the_installation_adds_are_disabled() {
        let lines = disable_new_services(&["git", "krb5-admin-server"], |name| name == "krb5-kdc");
        let expected = "invoke-rc.d krb5-admin-server stop; systemctl disable krb5-admin-server";
        assert_eq!(lines, [expected]);
    }
}
