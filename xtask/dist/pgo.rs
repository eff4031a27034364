//! Builds the binary with profile-guided optimisation (decision 0039).

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{output, path_error};
use crate::process::succeed;

/// Arguments of `bench`. The first run makes the request paths hot. The others visit further
/// features, whose branches in those paths would otherwise count as never taken.
const TRAINING: [&str; 4] = [
    "suite --memory 2000 --warmup-max 0 --only sustained-peak,capacity,epoll,rf3-paced,commits",
    "suite --smoke --only rf3-bulk,synced,metrics,restart,txn-rf3-100,shards-wide",
    "cpu --smoke --only zstd,compacted,share-small,acls-small",
    "cpu --smoke --tls --only default-batches",
];

/// Builds an instrumented binary, benchmarks it, and builds again with the profile.
pub(super) fn build(root: &Path) -> Result<PathBuf, String> {
    let (work, rustc) = (root.join("target/pgo"), output(Command::new("rustc").arg("-vV"))?);
    let field = |name| rustc.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    let (host, llvm) = (field("host: "), field("LLVM version: "));
    let profdata = find_profdata(llvm)?;
    let (raw, profile) = (work.join("raw"), work.join("corelane.profdata"));
    if raw.exists() {
        fs::remove_dir_all(&raw).map_err(path_error(&raw))?;
    }
    // The benchmarks kill their nodes, so the counters must live in the file (`%c`).
    let flags = ["-Cprofile-generate", "-Cllvm-args=-runtime-counter-relocation"];
    let instrumented = compile(&work, host, &flags, "thin")?;
    for arguments in TRAINING {
        let mut suite = harness::cargo();
        suite.args(["run", "--release", "--package=bench", "--"]);
        suite.args(arguments.split(' ')).arg("--targets=corelane");
        suite.arg("--output").arg(work.join("training")).env("CORELANE_BIN", &instrumented);
        succeed(suite.env("LLVM_PROFILE_FILE", raw.join("%p%c.profraw")), "the training run")?;
    }
    // Functions that did not run get no profile, and nothing is optimised for size. So they are
    // compiled as in a plain `dist` build.
    output(Command::new(profdata).args(["merge", "--sparse", "-o"]).arg(&profile).arg(&raw))?;
    // Hot functions become neighbours, so a request touches few pages of code.
    let layout = "-Clink-arg=-Wl,-z,keep-text-section-prefix";
    let profile = format!("-Cprofile-use={}", profile.display());
    let flags = [&profile, "-Cllvm-args=-pgso=false", layout];
    // The next instrumented build overwrites the compiler's output.
    let (optimised, binary) = (compile(&work, host, &flags, "fat")?, harness::pgo_binary());
    fs::copy(optimised, &binary).map_err(path_error(&binary))?;
    Ok(binary)
}

/// With an explicit target, build scripts and procedural macros do not get the flags.
fn compile(work: &Path, host: &str, flags: &[&str], lto: &str) -> Result<PathBuf, String> {
    // Value profiles are written at exit, and a file that lacks them cannot be merged.
    let flags = [flags, &["-Cllvm-args=-disable-vp"]].concat();
    let mut build = harness::cargo();
    build.arg("rustc").args(harness::DIST_BUILD).args(["--target", host]);
    build.arg("--target-dir").arg(work).env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    // A change of the Cargo profile would rename the symbols, by which the counts are matched.
    succeed(build.arg("--").arg(format!("-Clto={lto}")), "cargo rustc")?;
    Ok(work.join(host).join("dist/corelane"))
}

/// The toolchain's `llvm-profdata`, or that on `PATH`. Raw profiles differ between LLVM releases.
fn find_profdata(llvm: &str) -> Result<PathBuf, String> {
    let libraries = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let own = Path::new(libraries.trim()).with_file_name("bin").join("llvm-profdata");
    let major = llvm.split('.').next().unwrap_or_default();
    let fits = |program: &PathBuf| {
        let version = output(Command::new(program).arg("--version"));
        version.is_ok_and(|text| text.contains(&format!("LLVM version {major}.")))
    };
    [own, "llvm-profdata".into()].into_iter().find(fits).ok_or_else(|| {
        format!("--pgo needs llvm-profdata of LLVM {major}; run `rustup component add llvm-tools`")
    })
}
