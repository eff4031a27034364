//! Builds the Debian package from `deploy/debian`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use super::elf::Elf;
use super::{Staged, copy, output, package_version, path_error, read, reset_modes, write};
use crate::workspace_root;

pub(super) fn build(Staged { tree, elf, version }: &Staged, file: &Path) -> Result<(), String> {
    let size = output(Command::new("du").args(["-sk", "--apparent-size", "."]).current_dir(tree))?;
    let directory = tree.join("DEBIAN");
    copy(&workspace_root().join("deploy/debian"), &directory)?;
    let control = read(&directory.join("control"))?
        .replace("@VERSION@", &package_version(version))
        .replace("@ARCHITECTURE@", elf.architecture.debian_name())
        .replace("@SIZE@", size.split_whitespace().next().unwrap_or_default())
        .replace("@LIBRARIES@", &dependencies(elf)?);
    write(&directory.join("control"), control)?;
    reset_modes(&directory)?;
    let executable = ["00755", ".", "postinst", "postrm", "prerm"];
    output(Command::new("chmod").args(executable).current_dir(&directory))?;
    let mut dpkg = Command::new("dpkg-deb");
    output(dpkg.args(["--root-owner-group", "-Zgzip", "-z6", "--build"]).arg(tree).arg(file))?;
    fs::remove_dir_all(&directory).map_err(path_error(&directory))
}

/// `dpkg-shlibdeps` knows only installed libraries, and so none of another architecture.
fn dependencies(elf: &Elf) -> Result<String, String> {
    let mut packages = BTreeSet::new();
    for library in elf.libraries.iter().filter(|it| !it.starts_with("ld-linux")) {
        packages.insert(match library.split_once(".so.").unwrap_or_default() {
            ("libc" | "libdl" | "libm" | "libpthread" | "librt", _) => {
                format!("libc6 (>= {})", elf.glibc())
            }
            ("libcrypto" | "libssl", abi) => {
                let version = elf.newest("OPENSSL_").unwrap_or(abi).replace('_', ".");
                format!("libssl{abi} (>= {version})")
            }
            ("libgcc_s", "1") => "libgcc-s1".to_owned(),
            ("libgssapi_krb5", "2") => "libgssapi-krb5-2".to_owned(),
            // Its symbols have no versions. The campaign `platforms` runs this release.
            ("libzstd", "1") => "libzstd1 (>= 1.4.8)".to_owned(),
            _ => return Err(format!("{} lacks the Debian package of {library}", file!())),
        });
    }
    Ok(Vec::from_iter(packages).join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_library_needs_a_known_package() {
        let report = "Machine: AArch64\nLOAD 0x10000\n0: Name: GLIBC_2.34\n0: Name: OPENSSL_3.0.0";
        let mut elf = Elf::parse(report).unwrap();
        let libraries = "libssl.so.3 libcrypto.so.3 libm.so.6 libc.so.6 ld-linux-aarch64.so.1";
        elf.libraries.extend(libraries.split(' ').map(str::to_owned));
        assert_eq!(dependencies(&elf).unwrap(), "libc6 (>= 2.34), libssl3 (>= 3.0.0)");
        elf.libraries.push("libother.so.1".to_owned());
        assert!(dependencies(&elf).is_err_and(|it| it.contains("libother")));
    }
}
