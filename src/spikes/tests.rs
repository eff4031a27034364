//! Runs the table in `cases.txt`.

use recording::{
    BusyClient, Client, DiskOperation, Entry, Event, Load, Missing, Partition, Recording,
    Recordings, Request, StallKind,
};

use crate::{Query, THRESHOLD_MS, explain};

const ALL: Query = Query { range: 0..i64::MAX, threshold_ms: THRESHOLD_MS, spikes_max: 100 };

fn cases() -> impl Iterator<Item = &'static str> {
    include_str!("cases.txt").split("\n\n").skip(1)
}

#[test]
fn each_case_has_its_causes_nodes_and_sentences() {
    let mut failures = String::new();
    for case in cases() {
        let spikes = explain(&recordings(case), &ALL).spikes.into_iter();
        let found = spikes.map(|it| format!("= {} {}: {}", it.cause.name(), it.node, it.sentence));
        let (found, text) = (Vec::from_iter(found), case.replace("\n  ", " "));
        let expected = Vec::from_iter(text.lines().filter(|line| line.starts_with('=')));
        let agrees = |(found, expected): (&String, &&str)| {
            found == expected || found.starts_with(&format!("{expected}:"))
        };
        if found.len() != expected.len() || !found.iter().zip(&expected).all(agrees) {
            failures += &format!("\n{case}\nbut found\n{}\n", found.join("\n"));
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn a_query_selects_by_time_and_delay_and_keeps_the_worst() {
    let all = recordings("1 0 200 throttle a\n1 9000 150 throttle a\n1 20000 900 throttle a");
    let select = |query| {
        let found = explain(&all, &query);
        (Vec::from_iter(found.spikes.iter().filter_map(|it| it.delay_ms)), found.omitted)
    };
    assert_eq!(select(Query { spikes_max: 2, ..ALL }), (vec![200, 900], 1));
    assert_eq!(select(Query { threshold_ms: 201, ..ALL }), (vec![900], 0));
    assert_eq!(select(Query { range: 9_100..20_000, ..ALL }), (vec![150], 0));
}

#[test]
fn a_short_delay_is_a_spike_if_it_is_twice_as_long_as_usual() {
    let find = |usual_ms: u32, events: &str| {
        let usual = (0..120).map(|at| format!("1 {at}500 {usual_ms} Produce replication 3\n"));
        let all = recordings(&(String::from_iter(usual) + events));
        let spikes = explain(&all, &Query { threshold_ms: 2, ..ALL }).spikes.into_iter();
        Vec::from_iter(spikes.map(|it| it.sentence))
    };
    let wait = "1 60000 8 Produce replication 2\n";
    assert_eq!(find(5, wait), [""; 0]);
    let late = "Produce waited 8 ms on broker 1, where a shard was busy or got no CPU.";
    assert_eq!(find(3, "1 60000 8 Produce cross_shard"), [late]);
    for (evidence, clause) in [
        ("2 60001 6 blocked 4", "whose shard 4 was busy, blocked or preempted for 6 ms"),
        ("2 60001 6 paused 4", "which was paused or got no CPU for 6 ms"),
        ("2 60001 6 write", "whose disk took 6 ms to write (/data)"),
        (
            "2 60001 90 sync",
            "which recorded nothing that explains it, so check its network and host",
        ),
    ] {
        let expected = format!("Produce waited 8 ms for broker 2, {clause}.");
        assert_eq!(find(3, &format!("{wait}{evidence}")), [expected]);
    }
}

#[test]
fn missing_evidence_is_reported_and_clears_no_follower() {
    let mut all = recordings("1 0 200 Produce replication 2");
    (all.nodes[1].complete_since_ms, all.nodes[1].read_ms) = (5_000, 9_000);
    all.missing = vec![(4, Missing::Unsupported), (5, Missing::Unreachable("timed out".into()))];
    let found = explain(&all, &ALL);
    assert!(found.spikes[0].sentence.ends_with("the reason is unknown."), "{found:?}");
    let expected = [
        "The recording of node 2 covers only the last 4.0 s.",
        "Node 4 gave no recording: it runs Kafka or a release before 0.4.0.",
        "Node 5 gave no recording: timed out.",
    ];
    assert_eq!(Vec::from_iter(found.gaps.iter().map(|it| &*it.sentence)), expected);
}

#[test]
fn a_restart_is_a_gap_and_a_first_start_is_none() {
    let mut all = recordings(
        "1 0 0 started\n1 1000 50 sync\n1 29050 0 started\n2 0 0 started\n2 10 0 started\n\
         2 2000 0 stopping\n2 9000 0 started\n3 0 0 started\n3 1000 50 sync",
    );
    all.nodes.iter_mut().for_each(|it| it.read_ms = 40_050);
    let gaps = |range| {
        Vec::from_iter(
            explain(&all, &Query { range, ..ALL }).gaps.into_iter().map(|it| it.sentence),
        )
    };
    let crash = "Node 1 was down for up to 28.0 s after a crash, until 11.0 s ago.";
    assert_eq!(gaps(10_000..20_000), [crash]);
    assert!(gaps(30_000..40_000).is_empty());
    let [_, stop] = &gaps(0..40_000)[..] else { panic!("two nodes have restarted") };
    assert!(stop.contains("7.0 s after a shutdown") && stop.ends_with("2 times."), "{stop}");
    // A shutdown may have preceded the entries that were read.
    let late = recordings("1 1000 50 sync\n1 29050 0 started");
    let found = explain(&late, &Query { range: 10_000..20_000, ..ALL }).gaps;
    assert!(found[0].sentence.starts_with("Node 1 was down for up to 28.0 s, until"), "{found:?}");
}

#[test]
fn extreme_numbers_in_a_saved_recording_overflow_nothing() {
    let mut random = base::Random::new(1);
    for case in cases().flat_map(|case| [case; 20]) {
        let mut all = recordings(case);
        for entry in all.nodes.iter_mut().flat_map(|it| &mut it.entries) {
            entry.start_ms = [i64::MIN, entry.start_ms, i64::MAX - 1][random.below(3) as usize];
            entry.duration_ms = [0, entry.duration_ms, u32::MAX][random.below(3) as usize];
        }
        let spikes = explain(&all, &Query { range: i64::MIN..i64::MAX, ..ALL }).spikes;
        assert!(spikes.iter().all(|it| it.start_ms <= it.end_ms));
    }
}

#[test]
fn the_manual_has_an_action_for_each_cause() {
    let manual = include_str!("../../docs/troubleshooting.md");
    for spike in cases().flat_map(|case| explain(&recordings(case), &ALL).spikes) {
        assert!(manual.contains(&format!("`{}`", spike.cause.name())), "{:?}", spike.cause);
    }
}

fn recordings(case: &str) -> Recordings {
    let mut nodes = [1, 2, 3].map(|node| Recording { node, data_shards: 63, ..Default::default() });
    for line in case.lines().filter(|line| line.starts_with(['1', '2', '3'])) {
        let (line, count) = line.split_once(" x").unwrap_or((line, "1"));
        let words = Vec::from_iter(line.split(' '));
        let (start_ms, duration_ms) = (number(words[1]), number(words[2]));
        let event = event(&words[3..], duration_ms);
        let entries = &mut nodes[number::<usize>(words[0]) - 1].entries;
        entries.push(Entry { start_ms, duration_ms, count: number(count), event });
        entries.sort_by_key(|it| it.start_ms);
    }
    Recordings { nodes: nodes.into(), missing: Vec::new() }
}

fn event(words: &[&str], ms: u32) -> Event {
    let partition = partition();
    let disk = |operation| Event::DiskWait { directory: "/data".into(), operation };
    match *words {
        ["paused", shard] => Event::Stall { shard: number(shard), kind: StallKind::Paused },
        ["blocked", shard] => Event::Stall { shard: number(shard), kind: StallKind::Blocked },
        ["busy", shard] => Event::Stall { shard: number(shard), kind: StallKind::Busy },
        ["sync"] => disk(DiskOperation::Sync),
        ["write"] => disk(DiskOperation::Write),
        ["read"] => disk(DiskOperation::Read),
        ["throttle", id] => Event::Throttle { client: client(id), quota: "byte_rate".into() },
        ["load", shard, busy, others, ref details @ ..] => load(shard, busy, others, details),
        ["leader", from, to] => {
            Event::LeaderChange { partition, from: number(from), to: number(to) }
        }
        ["left", id] => Event::IsrChange { partition, broker: number(id), has_joined: false },
        ["joined", id] => Event::IsrChange { partition, broker: number(id), has_joined: true },
        ["created"] => Event::TopicChange { partition, is_created: true },
        ["deleted"] => Event::TopicChange { partition, is_created: false },
        ["controller", id] => Event::ControllerChange { leader: number(id) },
        ["fenced", id] => Event::Fencing { broker: number(id), is_fenced: true },
        ["demoted", id, why] => Event::Demotion { broker: number(id), reason: Some(why.into()) },
        ["moved"] => Event::ShardMove { partition, from: 1, to: 2 },
        ["started"] => Event::Started,
        ["stopping"] => Event::Stopping,
        _ => request(words, ms),
    }
}

fn request(words: &[&str], ms: u32) -> Event {
    let mut request = Request {
        api: words[0].into(),
        client: client("app"),
        is_from_node: words[0] == "FetchFollower",
        partition: (words[0] == "Produce").then(partition),
        owner_shard: (words[0] == "Produce").then_some(1),
        follower: words.get(2).map(|id| number(id)),
        ..Request::default()
    };
    match words[1] {
        "queue" => request.stages.queue = ms,
        "cross_shard" => request.stages.cross_shard = ms,
        "append" => request.stages.append = ms,
        "sync" => request.stages.sync = ms,
        "replication" => request.stages.replication = ms,
        "process" => request.stages.process = ms,
        "send" => request.stages.send = ms,
        other => panic!("no stage {other}"),
    }
    Event::Request(request.into())
}

fn load(shard: &str, busy: &str, others: &str, details: &[&str]) -> Event {
    let mut load = Load {
        shard: number(shard),
        busy_percent: number(busy),
        others_busy_percent: number(others),
        requests_per_second: 200_000,
        ..Load::default()
    };
    for detail in details {
        match detail.split_once('=').unwrap() {
            ("hottest", percent) => load.hottest = Some((partition(), number(percent))),
            ("connections", rate) => load.connections_per_second = number(rate),
            (id, rate) => load.clients.push(BusyClient {
                client: client(id),
                api: "Metadata".into(),
                requests_per_second: number(rate),
            }),
        }
    }
    Event::Load(load.into())
}

fn client(id: &str) -> Client {
    Client { id: id.into(), principal: "User:ann".into(), host: "::1".into() }
}

fn partition() -> Partition {
    Partition { topic: "orders".into(), index: 7 }
}

fn number<T: std::str::FromStr>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| panic!("{text} is no number"))
}
