//! The binary. Its code is a library, which compiles while its dependencies are being optimised.

fn main() -> std::process::ExitCode {
    corelane::run()
}
