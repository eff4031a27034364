//! The server process and its line-based control protocol.

use std::io::{self, BufRead, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use base::Random;

use crate::disk::{Disk, FailureMode};
use crate::mount::Mounted;

/// Mounts an empty disk and executes commands from standard input until it closes. The arguments
/// are the mount point and the size in bytes. The mount and each command get one response line,
/// which starts with `ok` on success.
pub fn serve(arguments: &[String]) -> ExitCode {
    match run(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("faultfs: {message}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<(), String> {
    let [mount_point, size] = arguments else { return Err("usage: MOUNT_POINT BYTES".into()) };
    let size = size.parse().map_err(|error| format!("{size}: {error}"))?;
    let mut mounted = Mounted::new(Disk::new(size), Path::new(mount_point))
        .map_err(|error| format!("mounting at {mount_point}: {error}"))?;
    let mut out = io::stdout();
    let mut respond = |line: &str| {
        writeln!(out, "{line}").and_then(|()| out.flush()).map_err(|error| error.to_string())
    };
    respond("ok")?;
    for line in io::stdin().lock().lines() {
        let line = line.map_err(|error| error.to_string())?;
        match execute(&mut mounted, &line) {
            Ok(response) => respond(&response)?,
            Err(message) => respond(&format!("{line}: {message}"))?,
        }
    }
    Ok(())
}

fn execute(mounted: &mut Mounted, line: &str) -> Result<String, String> {
    let number = |text: &str| text.parse::<u64>().map_err(|error| error.to_string());
    let words: Vec<&str> = line.split(' ').collect();
    match words.as_slice() {
        ["freeze-after", changes] => mounted.freeze_after(number(changes)?),
        ["wait-until-frozen", milliseconds] => {
            let timeout = Duration::from_millis(number(milliseconds)?);
            return Ok(format!("ok {}", mounted.wait_until_frozen(timeout)));
        }
        ["power-off"] => mounted.power_off(),
        ["lose-power"] => remount(mounted, |disk| disk.lose_power(None))?,
        ["lose-power", seed] => {
            let mut random = Random::new(number(seed)?);
            remount(mounted, |disk| disk.lose_power(Some(&mut random)))?;
        }
        ["capacity", bytes] => {
            let bytes = number(bytes)?;
            mounted.with_disk(|disk| disk.set_capacity(bytes));
        }
        ["free", bytes] => {
            let bytes = number(bytes)?;
            mounted.with_disk(|disk| disk.set_free(bytes));
        }
        ["fail"] => fail(mounted, None)?,
        ["fail", mode, path] => {
            let mode = match *mode {
                "all" => FailureMode::All,
                "writes" => FailureMode::Writes,
                "syncs" => FailureMode::Syncs,
                _ => return Err("no such failure".into()),
            };
            fail(mounted, Some((path, mode)))?;
        }
        _ => return Err("no such command".into()),
    }
    Ok("ok".into())
}

fn remount(mounted: &mut Mounted, change: impl FnOnce(&mut Disk)) -> Result<(), String> {
    mounted.remount(change).map_err(|error| error.to_string())
}

fn fail(mounted: &mut Mounted, failure: Option<(&str, FailureMode)>) -> Result<(), String> {
    let set = mounted.with_disk(|disk| disk.set_failure(failure));
    set.map_err(|error| format!("error {}", i32::from(error)))
}
