//! The process of `tests/blackbox/java/MixedLoad.java`. Requests and responses are files.

use std::fs;

use tempfile::TempDir;

use crate::{Running, quick_java};

#[derive(Debug)]
pub(super) struct Clients {
    process: Option<Running>,
    directory: TempDir,
}

impl Clients {
    /// `credentials` are the client properties of the administrator and of the application.
    pub(super) fn start(addresses: &str, kinds: &str, credentials: [String; 2]) -> Self {
        let directory = TempDir::with_prefix("mixed-load-").expect("a temporary directory");
        for (name, text) in ["admin.properties", "app.properties"].into_iter().zip(credentials) {
            let text = format!("bootstrap.servers={addresses}\n{text}");
            fs::write(directory.path().join(name), text).expect("writing client properties");
        }
        let process = Running::start(quick_java("MixedLoad").arg(directory.path()).arg(kinds));
        Self { process: Some(process), directory }
    }

    pub(super) fn send(&self, line: &str) {
        let partial = self.directory.path().join("request.partial");
        fs::write(&partial, line).expect("writing a request");
        fs::rename(partial, self.directory.path().join("request")).expect("renaming a request");
    }

    /// Takes the response to the last request, if it is complete. Panics if the process failed.
    pub(super) fn response(&mut self) -> Option<String> {
        if let Some(process) = self.process.take_if(Running::has_exited) {
            let finished = process.finish();
            let log: Vec<&str> = finished.stderr.lines().collect();
            let log = log[log.len().saturating_sub(40)..].join("\n");
            panic!("the clients failed: {}\n--- end of their log\n{log}", finished.stdout);
        }
        let path = self.directory.path().join("response");
        let response = fs::read_to_string(&path).ok()?;
        fs::remove_file(path).expect("removing a response");
        Some(response)
    }
}
