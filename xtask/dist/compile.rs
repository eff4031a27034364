//! Compiles the binary of the packages, for this machine or for another architecture.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Architecture, Options, debian, output, path_error, pgo, write};
use crate::process::succeed;
use crate::{prerequisites, workspace_root};

/// Debian's recent compiler, with those of its libraries that a minimal system lacks.
const DEBIAN_RUSTC: &str =
    "rustc-web --only rustc libstd-rust libllvm libz3 libedit libxml2 libicu libbsd";

pub(super) fn build(architecture: Architecture, options: &Options) -> Result<PathBuf, String> {
    let profile = options.profile.as_deref().unwrap_or("dist");
    let (mut cargo, mut directory) = (harness::cargo(), workspace_root().join("target"));
    cargo.arg("build").args(harness::DIST_BUILD.iter().filter(|it| !it.starts_with("--profile")));
    cargo.args(["--profile", profile, "--target-dir"]).arg(&directory);
    if architecture.is_native() {
        prerequisites::SYSTEM_LIBRARIES.require()?;
        if options.pgo {
            return pgo::build(&workspace_root());
        }
    } else {
        let target = format!("{}-unknown-linux-gnu", architecture.name());
        configure_cross(&mut cargo, architecture, &target)?;
        directory.push(target);
    }
    succeed(&mut cargo, "cargo build")?;
    Ok(directory.join(if profile == "dev" { "debug" } else { profile }).join("corelane"))
}

fn configure_cross(
    cargo: &mut Command,
    architecture: Architecture,
    target: &str,
) -> Result<(), String> {
    let (libraries, multiarch) = (debian::libraries(architecture)?, architecture.multiarch());
    let linker = format!("--config=target.{target}.linker='{}'", architecture.tool("gcc"));
    cargo.args(["--target", target, &linker]).env("TARGET_CC", architecture.tool("gcc"));
    cargo.env("PKG_CONFIG_SYSROOT_DIR", &libraries).env_remove("PKG_CONFIG_PATH");
    cargo.env("PKG_CONFIG_LIBDIR", libraries.join(format!("usr/lib/{multiarch}/pkgconfig")));
    // pkg-config does not name the directory of `opensslconf.h`.
    let headers = format!("-I'{}/usr/include/{multiarch}'", libraries.display());
    cargo.env("TARGET_CFLAGS", headers).env("CC_SHELL_ESCAPED_FLAGS", "1");

    let mut rustc = harness::in_workspace(Command::new("rustc"));
    let standard_library = output(rustc.args(["--print=target-libdir", "--target", target]))?;
    if !Path::new(standard_library.trim_end()).exists() {
        let rustc = debian_rustc(architecture, target)?;
        eprintln!(
            "warning: using Debian's {}; for the pinned version, run `rustup target add {target}`",
            output(Command::new(&rustc).arg("--version"))?.trim_end()
        );
        cargo.env("RUSTC", rustc);
    }
    Ok(())
}

/// For a machine that reaches a Debian mirror but not rustup's server. A standard library works
/// only with the compiler that built it, so both come from Debian.
fn debian_rustc(architecture: Architecture, target: &str) -> Result<PathBuf, String> {
    let native = Architecture::native()?;
    let compiler = debian::unpack("rustc", native, DEBIAN_RUSTC)?;
    let library =
        debian::unpack("rust-std", architecture, "libstd-rust-web-dev --only libstd-rust")?;
    let place = format!("usr/lib/rustlib/{target}");
    let (link, launcher) = (compiler.join(&place), compiler.join("rustc"));
    if link.is_symlink() {
        fs::remove_file(&link).map_err(path_error(&link))?;
    }
    symlink(library.join(&place), &link).map_err(path_error(&link))?;
    let script = format!(
        "#!/bin/sh\nprefix=${{0%/*}}/usr\nexport LD_LIBRARY_PATH=\"$prefix/lib/{}\"\n\
         exec \"$prefix/bin/rustc\" --sysroot=\"$prefix\" \"$@\"\n",
        native.multiarch()
    );
    write(&launcher, script)?;
    let mode = fs::Permissions::from_mode(0o755);
    fs::set_permissions(&launcher, mode).map_err(path_error(&launcher))?;
    Ok(launcher)
}
