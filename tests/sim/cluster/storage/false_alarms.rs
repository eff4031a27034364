//! Checks that no node reports damage or lost records unless a step has damaged a disk.
//!
//! The counters are reported once a second by some nodes, so a crash can hide an increase. The log
//! messages of all nodes are therefore watched too.

use std::fmt::{self, Write};
use std::sync::{Arc, OnceLock};

use node::Message;
use sim_driver::World;
use telemetry::NodeReport;
use tracing::field::Field;
use tracing::subscriber::DefaultGuard;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::script::BROKERS;
use crate::violation::{Violation, ensure};

/// The messages that `docs/recovery.md` tells an operator to act on.
const MESSAGES: [&str; 2] = ["the log is damaged", "no replica has these records"];
/// A check can meet a failed disk before a write does. Its report is then true.
const READ_ERROR: &str = "Input/output error";

/// Watches the messages of the current thread until it is dropped.
#[derive(Debug)]
pub(super) struct FalseAlarms {
    first_message: Arc<OnceLock<String>>,
    has_unreadable_file: Arc<OnceLock<()>>,
    /// Whether a step has destroyed or replaced files, so that reports are justified.
    pub(super) is_damage_injected: bool,
    _subscription: DefaultGuard,
}

struct Watcher {
    first_message: Arc<OnceLock<String>>,
    has_unreadable_file: Arc<OnceLock<()>>,
    /// The subscriber that prints the messages for `--log`.
    printer: Dispatch,
}

impl FalseAlarms {
    pub(super) fn watch() -> Self {
        let first_message = Arc::new(OnceLock::new());
        let printer = tracing::dispatcher::get_default(Dispatch::clone);
        let has_unreadable_file = Arc::new(OnceLock::new());
        let watcher = Watcher {
            first_message: Arc::clone(&first_message),
            has_unreadable_file: Arc::clone(&has_unreadable_file),
            printer,
        };
        let subscriber = tracing_subscriber::registry().with(watcher);
        let _subscription = tracing::subscriber::set_default(subscriber);
        Self { first_message, has_unreadable_file, is_damage_injected: false, _subscription }
    }

    pub(super) fn check(&self, world: &World<Message>) -> Result<(), Violation> {
        if self.is_damage_injected {
            return Ok(());
        } else if let Some(message) = self.first_message.get() {
            return Err(Violation(format!("false alarm:{message}")));
        } else if self.has_unreadable_file.get().is_some() {
            return Ok(());
        }
        (0..BROKERS).try_for_each(|node| {
            let it = NodeReport::new(world.reports(node)).replicas();
            let counts = [it.damaged, it.damages, it.lost_offsets];
            ensure(counts == [0; 3], || {
                format!(
                    "false alarm: n{node} counts {counts:?} damaged replicas, damages and losses"
                )
            })
        })
    }
}

impl<S: Subscriber> Layer<S> for Watcher {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        *metadata.level() <= Level::WARN || self.printer.enabled(metadata)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if self.printer.enabled(event.metadata()) {
            self.printer.event(event);
        }
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            write!(text, " {field}={value:?}").expect("a string takes any text");
        });
        if text.contains(MESSAGES[0]) && text.contains(READ_ERROR) {
            self.has_unreadable_file.get_or_init(|| ());
        } else if MESSAGES.iter().any(|it| text.contains(it)) {
            self.first_message.get_or_init(|| text);
        }
    }
}
