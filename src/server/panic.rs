//! A panic writes one log record and aborts the process.

use std::backtrace::Backtrace;
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::output;

/// How long the report may take. A node with a failed shard must end even if its log is stalled.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Replaces the standard hook, whose output is not JSON and overtakes the queued log lines.
pub(crate) fn install_hook() {
    static IS_REPORTING: AtomicBool = AtomicBool::new(false);
    std::panic::set_hook(Box::new(|panic| {
        if IS_REPORTING.swap(true, Ordering::Relaxed) {
            // The first panic is the cause, and its thread ends the process.
            abort_after_timeout();
        }
        let _ = std::thread::Builder::new().spawn(|| abort_after_timeout());
        report(panic);
        std::process::abort();
    }));
}

#[allow(clippy::disallowed_methods, reason = "the deadline of a process that is ending")]
fn abort_after_timeout() -> ! {
    std::thread::sleep(REPORT_TIMEOUT);
    std::process::abort()
}

fn report(panic: &PanicHookInfo<'_>) {
    let (thread, backtrace) = (std::thread::current(), Backtrace::force_capture());
    output::log_last(|| {
        tracing::error!(
            // A field is escaped, unlike the message, and the cause may quote a client's text.
            cause = panic.payload_as_str(),
            location = panic.location().map(tracing::field::display),
            version = crate::build_info::VERSION,
            commit = crate::build_info::COMMIT,
            thread = thread.name(),
            shard = runtime::current_shard().map(|shard| shard.0),
            backtrace = %format_args!("\n{backtrace}"),
            "aborting after a panic"
        );
    });
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the panic is observed from another process")]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Child, Command, Stdio};

    use io_api::{Effects, Event, Machine, Now};
    use runtime::{NodeSpec, Settings, ThreadSpec};
    use rustix::process::Signal;
    use serde_json::Value;

    /// More than a pipe holds, so that lines are still queued at the panic.
    const LINES: usize = 5000;

    struct Shard {
        panics: bool,
    }

    impl Machine for Shard {
        type Message = ();

        fn step(&mut self, _: Now, _: Event<()>, _: &mut Effects<()>) {
            if self.panics {
                (0..LINES).for_each(|number| tracing::info!(number, "queued"));
                panic!("a bug\n\x1b[2Jwith a client's text");
            }
        }
    }

    #[test]
    #[ignore = "the child process of the other tests"]
    fn child() {
        if std::env::var_os("PANIC_TEST_CHILD").is_none() {
            return;
        }
        let limit = rustix::process::Rlimit { current: Some(0), maximum: Some(0) };
        rustix::process::setrlimit(rustix::process::Resource::Core, limit).unwrap();
        super::install_hook();
        let _logging = crate::output::start_logging().unwrap();
        let thread = |id| ThreadSpec {
            name: "core-7".to_owned(),
            core: None,
            machine: Box::new(move || Box::new(Shard { panics: id == 1 })),
        };
        let spec =
            NodeSpec { threads: (0..3).map(thread).collect(), settings: Settings::default() };
        runtime::run(spec).unwrap();
    }

    fn start_child(format: &str, level: &str) -> Child {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "panic::tests::child", "--ignored", "--nocapture"]);
        command.env("PANIC_TEST_CHILD", "1").env("CORELANE_LOG_FORMAT", format);
        command.env("CORELANE_LOG", level).stdout(Stdio::null()).stderr(Stdio::piped());
        command.spawn().unwrap()
    }

    fn log_of_child(format: &str, level: &str) -> String {
        let output = start_child(format, level).wait_with_output().unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.signal(), Some(Signal::ABORT.as_raw()), "{log}");
        log
    }

    #[test]
    fn a_panic_is_one_json_record_after_the_queued_lines() {
        let log = log_of_child("json", "corelane=info");
        let records: Vec<Value> =
            log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let (last, queued) = records.split_last().unwrap();
        let numbers = queued.iter().map(|record| record["fields"]["number"].as_u64().unwrap());
        assert!(numbers.eq(0..LINES as u64));
        assert_eq!((&last["level"], &last["target"]), (&"ERROR".into(), &"corelane::panic".into()));
        let fields = &last["fields"];
        assert_eq!(fields["cause"], "a bug\n\x1b[2Jwith a client's text");
        assert_eq!(fields["version"], env!("CARGO_PKG_VERSION"));
        assert_eq!(fields["thread"], "core-7");
        assert_eq!(fields["shard"], 1);
        assert!(fields["location"].as_str().unwrap().starts_with("src/server/panic.rs:"));
        assert!(fields["backtrace"].as_str().unwrap().contains("tests::Shard"), "{fields}");
    }

    #[test]
    fn a_panic_is_logged_as_escaped_text_even_if_logging_is_off() {
        let log = log_of_child("text", "off");
        let (first, backtrace) = log.split_once('\n').unwrap();
        assert!(first.contains(r#"ERROR aborting after a panic cause="a bug\n\u{1b}[2J"#), "{log}");
        assert!(first.contains(r#"thread="core-7" shard=1 backtrace="#), "{log}");
        assert!(backtrace.contains("tests::Shard"), "{log}");
    }

    #[test]
    fn a_panic_aborts_the_process_even_if_the_log_is_stalled() {
        let mut child = start_child("text", "info");
        assert_eq!(child.wait().unwrap().signal(), Some(Signal::ABORT.as_raw()));
    }
}
