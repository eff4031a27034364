//! What was wrong with one node during a wait: a stall, its disk or its load.

use base::SortedSet;
use recording::{
    BusyClient, DiskOperation, Entry, Event, Load, Recording, SATURATED_PERCENT, SLOW_MIN,
    StallKind, whole_ms,
};

use crate::model::{CONTEXT_MS, Cause};
use crate::timeline::{RESOLUTION_MS, Timeline, covered_ms, covers, overlap_ms};
use crate::wording::{self, time};

/// A load below this shows what clients usually send.
const CALM_PERCENT: u8 = 50;
/// The last calm load can have the start of a flood, so several are compared.
const CALM_LOADS: usize = 3;
/// A partition that takes this much of a core makes its shard hot, whoever writes to it.
const HOT_PARTITION_PERCENT: u8 = 50;
/// Fewer requests or new connections per second are no flood.
const FLOOD_RATE_MIN: u32 = 500;
/// A flood exceeds the usual rate by this factor.
const FLOOD_FACTOR: u32 = 3;

/// A cause on a node.
pub(crate) struct Condition {
    pub(crate) cause: Cause,
    pub(crate) node: i32,
    pub(crate) client_id: Option<String>,
    /// Follows the node's name, as in "whose disk took 790 ms to sync".
    pub(crate) clause: String,
}

impl Condition {
    pub(crate) fn new(cause: Cause, node: i32, clause: String) -> Self {
        Self { cause, node, client_id: None, clause }
    }
}

/// The shards that a wait has depended on, if they are known.
pub(crate) type Shards = Option<[u16; 2]>;

/// One recording, by kind and time.
pub(crate) struct Node<'a> {
    pub(crate) recording: &'a Recording,
    pub(crate) requests: Timeline<'a>,
    pub(crate) restarts: Timeline<'a>,
    pub(crate) moves: Timeline<'a>,
    stalls: Timeline<'a>,
    disk_waits: Timeline<'a>,
    loads: Timeline<'a>,
    calm_loads: Timeline<'a>,
}

impl<'a> Node<'a> {
    pub(crate) fn new(recording: &'a Recording) -> Self {
        let select = |is_selected: fn(&Event) -> bool| {
            Timeline::new(recording.entries.iter().filter(|entry| is_selected(&entry.event)))
        };
        Self {
            recording,
            requests: select(|it| matches!(it, Event::Request(_))),
            restarts: select(|it| matches!(it, Event::Started | Event::Stopping)),
            moves: select(|it| matches!(it, Event::ShardMove { .. })),
            stalls: select(|it| matches!(it, Event::Stall { .. })),
            disk_waits: select(|it| matches!(it, Event::DiskWait { .. })),
            loads: select(|it| matches!(it, Event::Load(_))),
            calm_loads: select(|it| load(it).is_some_and(|it| it.busy_percent < CALM_PERCENT)),
        }
    }

    pub(crate) fn id(&self) -> i32 {
        self.recording.node
    }

    pub(crate) fn name(&self) -> String {
        let role = if self.recording.data_shards == 0 { "controller" } else { "broker" };
        format!("{role} {}", self.id())
    }

    /// Whether a request or stall of a few milliseconds is ordinary here. It is if most seconds of
    /// the minute before or after it have one of over half its length.
    pub(crate) fn is_usual(&self, delay: &Entry) -> bool {
        let similar = match delay.event {
            _ if delay.duration_ms >= whole_ms(SLOW_MIN) => return false,
            Event::Request(_) => &self.requests,
            _ => &self.stalls,
        };
        let at = delay.start_ms;
        let minutes = [(at.saturating_sub(CONTEXT_MS), at), (at, at.saturating_add(CONTEXT_MS))];
        minutes.into_iter().any(|(from, to)| {
            let long =
                similar.between(from, to).filter(|it| it.duration_ms > delay.duration_ms / 2);
            let seconds = SortedSet::from_iter(long.map(|it| it.start_ms / RESOLUTION_MS));
            2 * seconds.len() as i64 * RESOLUTION_MS > CONTEXT_MS
        })
    }

    /// The cause of the stalls that went on during most of the wait.
    pub(crate) fn stall(&self, wait: &Entry, shards: Shards) -> Option<Condition> {
        let stalls = || self.stalls.near(wait, 0).filter(|it| self.affects(it, shards));
        let main = stalls().max_by_key(|it| (overlap_ms(it, wait), it.duration_ms));
        self.cause_of(main.filter(|_| 2 * covered_ms(stalls(), wait) >= wait.duration_ms.into())?)
    }

    /// The cause of a longer stall beside the wait. It leaves a backlog, and can hide another.
    pub(crate) fn adjacent_stall(&self, wait: &Entry, shards: Shards) -> Option<Condition> {
        let stalls = self.stalls.near(wait, RESOLUTION_MS).filter(|it| self.affects(it, shards));
        let longest = stalls.max_by_key(|it| it.duration_ms);
        self.cause_of(longest.filter(|it| it.duration_ms >= wait.duration_ms)?)
    }

    /// An entry names only one of the shards that it counts.
    pub(crate) fn affects(&self, stall: &Entry, shards: Shards) -> bool {
        let Event::Stall { shard, .. } = stall.event else { return false };
        let data_shards = self.recording.data_shards;
        match shards {
            Some(shards) => {
                shards.contains(&shard) || stall.count > u32::from(data_shards / 2).max(1)
            }
            None => stall.count > 1 || shard < data_shards.max(1),
        }
    }

    /// The count of a short stall can also come from one shard that has stalled repeatedly.
    fn affects_all(&self, stall: &Entry) -> bool {
        let repeats = (RESOLUTION_MS / i64::from(stall.duration_ms.max(1))).max(1);
        i64::from(stall.count) / repeats > self.recording.data_shards.into()
    }

    /// A pause also prolongs the disk calls in progress, and a hung disk also blocks shards. Only a
    /// pause makes an idle shard wake up late.
    fn cause_of(&self, stall: &Entry) -> Option<Condition> {
        let Event::Stall { shard, kind } = stall.event else { return None };
        let length = time(stall.duration_ms);
        if kind == StallKind::Busy {
            let clause = format!("whose shard {shard} computed for {length} without a break");
            let saturation = self.saturation(stall, Some([shard; 2]));
            return saturation.or(Some(Condition::new(Cause::HotShard, self.id(), clause)));
        }
        let woke_late = self.stalls.near(stall, 0).any(|it| {
            matches!(it.event, Event::Stall { kind: StallKind::Paused, .. }) && covers(it, stall)
        });
        let call = self.disk_waits.near(stall, 0).filter(|it| covers(it, stall) && !woke_late);
        if let Some(call) = call.max_by_key(|it| it.duration_ms) {
            return self.slow_disk(call);
        }
        if woke_late || self.affects_all(stall) {
            let clause = format!("which was paused or got no CPU for {length}");
            return Some(Condition::new(Cause::PausedNode, self.id(), clause));
        }
        // A shard that never sleeps is preempted now and then.
        let is_brief = i64::from(stall.duration_ms) < RESOLUTION_MS / 2;
        let saturation = self.saturation(stall, Some([shard; 2])).filter(|_| is_brief);
        let state = if stall.is_short() { "busy, blocked" } else { "blocked" };
        let clause = format!("whose shard {shard} was {state} or preempted for {length}");
        saturation.or(Some(Condition::new(Cause::BlockedShard, self.id(), clause)))
    }

    /// A disk call that accounts for the wait. A write can queue behind others, so a third of the
    /// time is enough. An entry for several calls need not be that of the awaited one.
    pub(crate) fn disk(&self, wait: &Entry, operations: &[DiskOperation]) -> Option<Condition> {
        let calls = self.disk_waits.near(wait, RESOLUTION_MS).filter(|call| {
            let ms = if call.count > 1 { call.duration_ms.into() } else { overlap_ms(call, wait) };
            let Event::DiskWait { operation, .. } = &call.event else { return false };
            operations.contains(operation) && 3 * ms >= i64::from(wait.duration_ms)
        });
        let call = calls.max_by_key(|call| (overlap_ms(call, wait), call.duration_ms))?;
        // A stalled shard notices the end of a call late.
        self.stall(call, None).or_else(|| self.slow_disk(call))
    }

    fn slow_disk(&self, call: &Entry) -> Option<Condition> {
        let Event::DiskWait { directory, operation } = &call.event else { return None };
        let verb = match operation {
            DiskOperation::Sync => "sync",
            DiskOperation::Write => "write",
            DiskOperation::Read => "read",
            DiskOperation::Other => "respond",
        };
        let clause = format!("whose disk took {} to {verb} ({directory})", time(call.duration_ms));
        Some(Condition::new(Cause::SlowDisk, self.id(), clause))
    }

    /// Whether a saturation has lasted for more than this one entry.
    pub(crate) fn stays_saturated(&self, entry: &Entry) -> bool {
        let mut neighbours = self.loads.near(entry, RESOLUTION_MS / 2);
        self.is_saturated(entry) && neighbours.any(|it| !covers(it, entry) && self.is_saturated(it))
    }

    /// A shard also counts as busy while it is blocked, be it once or by many writes.
    fn is_saturated(&self, entry: &Entry) -> bool {
        let is_off_cpu = |it: &Entry| {
            !it.is_short() && !matches!(it.event, Event::Stall { kind: StallKind::Busy, .. })
        };
        let is_in_writes = |stall: &Entry| {
            self.disk_waits.near(stall, 0).any(|it| {
                matches!(it.event, Event::DiskWait { operation: DiskOperation::Write, .. })
                    && it.count.saturating_mul(it.duration_ms) >= entry.duration_ms / 2
            })
        };
        load(&entry.event).is_some_and(|it| it.busy_percent >= SATURATED_PERCENT)
            && !self
                .stalls
                .near(entry, 0)
                .any(|it| is_off_cpu(it) && (covers(it, entry) || is_in_writes(it)))
    }

    /// What has saturated one of the shards during the wait.
    pub(crate) fn saturation(&self, wait: &Entry, shards: Shards) -> Option<Condition> {
        let entries = self.loads.near(wait, RESOLUTION_MS).filter(|it| self.is_saturated(it));
        let loads = entries.filter_map(|it| Some((it, load(&it.event)?))).filter(|(_, load)| {
            load.others_busy_percent >= SATURATED_PERCENT
                || shards.is_none_or(|shards| shards.contains(&load.shard))
        });
        let (entry, load) = loads.max_by_key(|(entry, _)| overlap_ms(entry, wait))?;
        let Load { shard, busy_percent: busy, others_busy_percent: others, .. } = load;
        let mut clause = format!("whose shard {shard} was {busy}% busy");
        let hot = load.hottest.as_ref().filter(|(_, percent)| *percent >= HOT_PARTITION_PERCENT);
        if let Some((partition, _)) = hot {
            clause += &format!(", mostly with {}", wording::partition(partition));
        } else if let Some((client_id, source)) = self.flood(entry, load) {
            let clause = format!("{clause} while {source}");
            return Some(Condition { cause: Cause::Flood, node: self.id(), client_id, clause });
        }
        if self.recording.data_shards > 1 {
            clause += &format!(", while its other shards averaged {others}%");
        }
        let cause = if *others >= SATURATED_PERCENT { Cause::Overload } else { Cause::HotShard };
        Some(Condition::new(cause, self.id(), clause))
    }

    /// The busiest client is to blame only if it stands out from the others and from its own past.
    fn flood(&self, entry: &Entry, now: &Load) -> Option<(Option<String>, String)> {
        let has_surged = |rate: &dyn Fn(&Load) -> u32| {
            let calm = self.calm_loads.between(i64::MIN, entry.start_ms).rev().take(CALM_LOADS);
            let usual = calm.filter_map(|it| load(&it.event)).map(rate).min().unwrap_or(0);
            rate(now) >= FLOOD_RATE_MIN.max(usual.saturating_mul(FLOOD_FACTOR))
        };
        if let Some(BusyClient { client, api, requests_per_second: rate }) = now.clients.first() {
            let next = now.clients.get(1).map_or(0, |it| it.requests_per_second);
            let own_rate = |load: &Load| {
                let own =
                    load.clients.iter().find(|it| letters(&it.client.id).eq(letters(&client.id)));
                own.map_or(0, |it| it.requests_per_second)
            };
            let stands_out =
                rate / FLOOD_FACTOR >= next || *rate >= now.requests_per_second / FLOOD_FACTOR;
            if stands_out && has_surged(&own_rate) {
                let name = wording::client(client);
                let source = format!("{name} sent {rate} requests/s, mostly {api}");
                return Some((Some(client.id.to_string()), source));
            }
        }
        let source = format!("clients opened {} connections/s", now.connections_per_second);
        has_surged(&|load| load.connections_per_second).then_some((None, source))
    }

    /// A move of the request's partition.
    pub(crate) fn shard_move(&self, wait: &Entry) -> Option<Condition> {
        let Event::Request(request) = &wait.event else { return None };
        self.moves.near(wait, RESOLUTION_MS / 10).find_map(|entry| {
            let Event::ShardMove { partition, from, to } = &entry.event else { return None };
            let name =
                wording::partition(request.partition.as_ref().filter(|it| *it == partition)?);
            let clause = format!("which moved {name} from shard {from} to shard {to}");
            Some(Condition::new(Cause::ShardMove, self.id(), clause))
        })
    }
}

/// A node adds up the clients whose ids differ only by numbers, and records any one of the ids.
fn letters(id: &str) -> impl Iterator<Item = char> {
    id.chars().filter(|it| !it.is_ascii_hexdigit())
}

fn load(event: &Event) -> Option<&Load> {
    if let Event::Load(load) = event { Some(load) } else { None }
}
