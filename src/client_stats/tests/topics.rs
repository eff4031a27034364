//! The clients of topics.

use base::TopicId;

use super::*;
use crate::shard_topics::PENDING_MAX;
use crate::topic_table::{CLIENTS_PER_STRIPE, STRIPES, TOPIC_CLIENTS_MAX, TOPIC_CLIENTS_MIN};

fn topic(number: usize) -> TopicId {
    base::Uuid((number as u128 + 1).to_be_bytes())
}

fn write(table: &TopicTable, seconds: u64, topic: TopicId, id: &str) {
    table.add(at(seconds), topic, (&Arc::new(name("a", id, 1)), false), [Some(1), None]);
}

/// Reads a table as a client does.
fn read(
    table: &TopicTable,
    seconds: u64,
    topic: Option<TopicId>,
    id: Option<&str>,
) -> TopicClients {
    let (rows, is_incomplete) = table.clients(at(seconds), topic, id);
    let (clients, mut tags) = (rows.into_iter().map(|it| it.1).collect(), UnknownTags::default());
    TopicClients { clients, is_incomplete }.write(&mut tags);
    TopicClients::read(&tags).unwrap()
}

fn flush(shard: &mut ShardClients, seconds: u64) {
    let mut now = at(seconds);
    while let Some(next) = shard.on_time(now, 64) {
        now = next;
    }
}

#[test]
fn writes_and_reads_are_summed_over_connections_and_brokers() {
    let brokers = [["app-1", "app-1"], ["app-2", "tool-7"]].map(|ids| {
        let table = ClientTable::default();
        let mut shard = ShardClients::new(table.clone(), 16, 1);
        for (id, access) in ids.into_iter().zip([TopicAccess::Write, TopicAccess::Read]) {
            shard.count_topic(at(0), &handle(name("a", id, 1)), (topic(0), access, 1_000));
        }
        shard.count_topic(at(0), &Handle::default(), (topic(1), TopicAccess::Read, 1));
        flush(&mut shard, 0);
        assert_eq!(table.topics().used_at(topic(1)), [None; 2], "a broker is no client");
        assert_eq!(read(table.topics(), 10, None, Some("app-*")).clients.len(), 1);
        let quiet = read(table.topics(), 200, Some(topic(0)), None).clients[0].clone();
        assert_eq!(quiet.write.or(quiet.read).unwrap().bytes_per_second, 0);
        read(table.topics(), 10, Some(topic(0)), None)
    });
    let flow = |bytes_per_second| Some(Flow { since_ms: 9_000, bytes_per_second });
    let sum = TopicClients::sum(brokers.into()).clients;
    assert_eq!(
        Vec::from_iter(sum.iter().map(|it| (&*it.client_id, it.write, it.read))),
        [("app-*", flow(200), flow(100)), ("tool-7", None, flow(100))]
    );
}

#[test]
fn a_shard_loses_no_topic_at_ten_times_its_limit() {
    let table = ClientTable::default();
    let (mut shard, client) = (ShardClients::new(table.clone(), 16, 1), handle(name("a", "b", 1)));
    let topics = Vec::from_iter((0..10 * PENDING_MAX).map(topic));
    topics.iter().for_each(|it| shard.count_topic(at(0), &client, (*it, TopicAccess::Read, 0)));
    flush(&mut shard, 0);
    assert!(topics.iter().all(|it| matches!(table.topics().used_at(*it), [None, Some(_)])));
    assert!(read(table.topics(), 1, None, Some("b")).is_incomplete, "a response is limited");
    (0..STRIPES).for_each(|_| table.topics().prune(|id| id == topics[0]));
    assert_eq!(read(table.topics(), 2, None, None).clients.len(), 1);
}

#[test]
fn a_crowd_is_bounded_and_hides_no_other_topic() {
    let table = TopicTable::default();
    let count = |seconds, topic| read(&table, seconds, Some(topic), None).clients.len();
    let crowded =
        Vec::from_iter((0..10 * STRIPES * CLIENTS_PER_STRIPE / TOPIC_CLIENTS_MAX).map(topic));
    let names =
        Vec::from_iter((0..=TOPIC_CLIENTS_MAX as u32).map(|it| Arc::new(name("a", "b", it))));
    for topic in &crowded {
        names.iter().for_each(|it| table.add(at(0), *topic, (it, false), [Some(1), None]));
    }
    let counts = Vec::from_iter(crowded.iter().map(|it| count(0, *it)));
    assert_eq!((counts[0], counts.last()), (TOPIC_CLIENTS_MAX, Some(&TOPIC_CLIENTS_MIN)));
    let limit = STRIPES * CLIENTS_PER_STRIPE + crowded.len() * TOPIC_CLIENTS_MIN;
    assert!(counts.iter().sum::<usize>() <= limit);

    // A client without a place still counts as use, and gets the place of an idle one later.
    write(&table, 30, crowded[0], "late");
    assert!(read(&table, 30, Some(crowded[0]), None).is_incomplete);
    assert_eq!(table.used_at(crowded[0]), [Some(at(30)), None]);
    write(&table, 91, crowded[0], "late");
    let late = read(&table, 91, Some(crowded[0]), Some("late"));
    assert_eq!((late.clients.len(), late.is_incomplete), (1, false));
    assert_eq!(count(91, crowded[0]), TOPIC_CLIENTS_MAX);
}
