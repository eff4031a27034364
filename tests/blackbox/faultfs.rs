//! The FUSE server process of the tests: see [`faultfs::serve`].

use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    faultfs::serve(&arguments)
}
