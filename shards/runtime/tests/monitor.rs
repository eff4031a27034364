//! Observing a node from another thread.

#![allow(clippy::disallowed_methods)] // These tests perform real I/O.

mod fixture;

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use fixture::{machine, next, start, stop};
use io_api::{Effect, Effects, Event, ShardId};
use runtime::{Monitor, Settings};

const STALL: Duration = Duration::from_millis(60);

#[test]
fn the_latest_report_stays_readable_while_its_core_stalls() {
    let ((sender, stalled), (resume, resumed)) = (channel(), channel());
    let reporter = machine(move |now, event, effects: &mut Effects<u64>| match event {
        Event::Started => {
            (1..=3_u32).for_each(|number| effects.push(Effect::Report(Arc::new(number))));
            effects.push(Effect::WakeAt(now.mono));
        }
        Event::WakeUp => {
            std::thread::sleep(STALL);
            sender.send(()).expect("the test waits");
            next::<()>(&resumed);
        }
        _ => {}
    });
    let monitor = Monitor::default();
    assert!(monitor.shards().is_empty());
    let settings = Settings { monitor: Some(monitor.clone()), ..Settings::default() };
    let node = start(vec![machine(|_, _, _: &mut Effects<u64>| {}), reporter], settings);
    next(&stalled);
    let shards = monitor.shards();
    assert!(shards[0].report.is_none());
    assert_eq!(shards[1].report.as_ref().and_then(|report| report.downcast_ref()), Some(&3_u32));
    assert!(shards[1].age >= STALL, "{shards:?}");
    resume.send(()).expect("the machine waits");
    stop(node);
    let thread = &monitor.threads()[1];
    assert_eq!(thread.shard, ShardId(1));
    assert!(thread.counters.stalls >= 1, "{thread:?}");
    assert!(Duration::from_nanos(thread.counters.stall_nanos) >= STALL, "{thread:?}");
}
