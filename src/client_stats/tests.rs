mod topics;

use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, Instant, Principal};
use protocol::{ApiKey, ErrorCode, UnknownTags};

use super::*;

const ALL_NAMES: [Dimension; 3] = [Dimension::Principal, Dimension::ClientId, Dimension::Host];
const BY_REQUESTS: Order = Order::Most(Counter::Requests);

fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

fn name(user: &str, id: &str, host: u32) -> ClientName {
    ClientName::new(&Principal::user(user), id, IpAddr::from(host.to_be_bytes()))
}

fn handle(name: ClientName) -> Handle {
    let mut handle = Handle::default();
    handle.set_name(name);
    handle
}

/// A distinct id that has no number.
fn word(number: u32) -> String {
    number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'k')).collect()
}

fn counts(values: &[(Counter, u64)]) -> Counts {
    let mut counts = Counts::default();
    values.iter().for_each(|(counter, value)| counts[*counter] = *value);
    counts
}

fn add(table: &ClientTable, seconds: u64, name: ClientName, values: &[(Counter, u64)]) {
    table.start(at(seconds));
    table.add(at(seconds), &Arc::new(name), None, &counts(values));
}

/// Reads a table as a client does.
fn pages(table: &ClientTable, seconds: u64, window: Window) -> Vec<Page> {
    let page = |cursor| {
        let tags = table.page(at(seconds), PageRequest { window, cursor }).tags();
        assert!(tags.0[0].1.len() < 256 << 10);
        Page::read(&tags).unwrap()
    };
    std::iter::successors(Some(page(0)), |it| (it.next > 0).then(|| page(it.next))).collect()
}

fn groups(pages: Vec<Page>, by: &[Dimension], order: Order) -> Vec<ClientGroup> {
    let selection = Selection { by: by.to_vec(), order, filter: String::new() };
    Summary::new(&selection, vec![(1, pages)]).groups
}

fn total(table: &ClientTable, counter: Counter) -> u64 {
    pages(table, 0, Window::All).iter().flat_map(|it| &it.rows).map(|it| it.counts[counter]).sum()
}

#[test]
fn ids_that_differ_only_by_numbers_have_one_pattern() {
    for (id, expected) in [
        ("", ""),
        ("checkout", "checkout"),
        ("producer-17", "producer-*"),
        ("é1é22", "é*é*"),
        ("consumer-billing-3", "consumer-billing-*"),
        ("app-0f8fad5b-d9cb-469f-a165-70867728950e-StreamThread-2", "app-*-StreamThread-*"),
        ("web@7d9f8b6c5e1a", "web@*"),
        ("db2-facade", "db*-facade"),
        ("deadbeefsteak", "deadbeefsteak"),
    ] {
        assert_eq!(crate::name::pattern(id), expected);
    }
    let long = name(&"é".repeat(9_000), &"é".repeat(9_000), 1);
    assert_eq!([long.principal, long.client_id, long.pattern].map(|it| it.len()), [144, 111, 111]);
}

#[test]
fn each_window_has_the_rate_of_its_own_time() {
    let table = ClientTable::default();
    for second in 1_000..3_000 {
        let requests = if second < 2_980 { 1 } else { 100 };
        add(&table, second, name("ann", "app", 1), &[(Counter::Requests, requests)]);
    }
    let rates = |seconds| {
        Window::NAMED.map(|(_, window)| {
            let found = groups(pages(&table, seconds, window), &[], BY_REQUESTS);
            found.first().map(|it| it.rate(Counter::Requests))
        })
    };
    assert_eq!(rates(3_000), [100.0, 2_040.0 / 60.0, 3_180.0 / 1_200.0, 1.99].map(Some));
    assert_eq!(rates(3_010).map(|it| it.is_some()), [false, true, true, true]);
    assert_eq!(rates(9_000), [None, None, None, Some(3_980.0 / 8_000.0)]);
}

#[test]
fn heavy_clients_and_the_source_of_a_flood_of_ids_are_found() {
    const IDS: u32 = 24_000;
    let heavy = [
        (Counter::Requests, 20),
        (Counter::BytesOut, 1 << 20),
        (Counter::ProducerIds, 2),
        (Counter::Connections, 2),
        (Counter::Errors, 20),
        (Counter::ThrottledMicros, 20_000),
    ];
    let table = ClientTable::default();
    for number in 0..IDS {
        let host = if number % 2 == 0 { 0 } else { number };
        add(&table, 0, name("eve", &word(number), host), &[(Counter::Requests, 1)]);
        // They arrive when the table is full, and pause for longer than it takes to refill.
        for it in heavy.iter().filter(|_| number == IDS / 3 || number == IDS / 3 * 2) {
            add(&table, 0, name("ann", &format!("{:?}", it.0), 2), &[*it]);
        }
    }
    let pages = pages(&table, 0, Window::Minute);
    assert_eq!(pages.iter().map(|it| it.rows.len()).sum::<usize>(), 4_096);
    assert_eq!(total(&table, Counter::Requests), u64::from(IDS) + 40);
    let by_id = groups(pages.clone(), &[Dimension::ClientId], BY_REQUESTS);
    for (counter, value) in heavy {
        let found = by_id.iter().find(|it| it.client_id == Some(format!("{counter:?}")));
        assert_eq!(found.map(|it| it.counts[counter]), Some(2 * value), "{counter:?}");
    }
    let source = &groups(pages, &[Dimension::Principal, Dimension::Host], BY_REQUESTS)[0];
    assert_eq!(source.names(), [Some("User:eve"), None, Some("0.0.0.0")]);
    assert!(source.counts[Counter::Requests] > u64::from(IDS) * 49 / 100);
}

#[test]
fn past_clients_make_room_for_present_ones() {
    let table = ClientTable::default();
    for (user, count, second, weight) in [("old", 5_000, 0, 1_000), ("new", 1_000, 3_600, 1)] {
        for host in 0..count {
            let requests = weight * u64::from(1 + host);
            add(&table, second, name(user, "app", host), &[(Counter::Requests, requests)]);
        }
    }
    let present = groups(pages(&table, 3_600, Window::Minute), &ALL_NAMES, BY_REQUESTS);
    assert_eq!(present.iter().filter(|it| it.client_id.is_some()).count(), 1_000);
}

#[test]
fn sixty_three_shards_and_their_table_take_less_than_30_mb() {
    /// With the allocator's rounding, and the counts of an `Arc`.
    fn allocated(bytes: usize) -> usize {
        (bytes + 16).next_multiple_of(32)
    }
    let (table, long) = (ClientTable::default(), "x".repeat(1_000));
    let ClientName { principal, client_id, pattern, .. } = name(&long, &long, 0);
    let sizes = [size_of::<ClientName>(), principal.len(), client_id.len(), pattern.len()];
    let name_bytes = sizes.map(allocated).iter().sum();
    let software_bytes = allocated(software(&long, &long).unwrap().len());
    let mut shard = ShardClients::new(table.clone(), ShardClients::NODE_TALLIES as usize, 63);
    for host in 0..12_000 {
        let mut handle = handle(name("eve", "app", host));
        shard.counts(at(0), &mut handle).unwrap().add_request(ApiKey::Metadata, 1);
    }
    let bytes =
        table.bytes(name_bytes, software_bytes) + 63 * shard.bytes(name_bytes, software_bytes);
    // The rest is for the recent usage in the meters of quotas.
    assert!(bytes < 27_000_000, "{bytes}");
}

#[test]
fn a_shard_closes_an_interval_in_slices_and_then_sets_no_timer() {
    let table = ClientTable::default();
    let mut shard = ShardClients::new(table.clone(), 8, 1);
    for number in 0..100 {
        let is_flood = number >= 40 && number % 2 == 0;
        let id = if is_flood { format!("flood-{number}") } else { word(number) };
        let handle = &mut handle(name("ann", &id, number));
        shard.counts(at(5), handle).unwrap().add_request(ApiKey::Metadata, 10);
        let delay = Duration::from_millis(number.into());
        shard.throttled(at(5), handle, "request_percentage", at(4)..at(4) + delay);
    }
    assert!(shard.needs_timer());
    assert_eq!(shard.on_time(at(5), 3), Some(at(6)));
    let slices =
        [(); 3].map(|()| (shard.on_time(at(6), 3).is_some(), total(&table, Counter::Requests)));
    assert_eq!(slices, [(true, 95), (true, 98), (false, 100)]);
    let interval = shard.take_interval().unwrap();
    assert_eq!((interval.start, interval.end, interval.requests), (at(5), at(6), 100));
    let BusyClient { name, api, requests, .. } = &interval.busiest[0];
    assert_eq!((&*name.pattern, *api, *requests), ("flood-*", ApiKey::Metadata, 30));
    let delays = Vec::from_iter(interval.throttled.iter().map(|it| it.longest.as_millis()));
    assert_eq!((interval.busiest.len(), delays), (3, vec![99, 98, 97]));
    assert!(!shard.needs_timer());
}

#[test]
fn a_flood_of_ids_is_one_busy_client() {
    let mut shard = ShardClients::new(ClientTable::default(), 8, 1);
    for number in 0..1_000 {
        let name = match number % 10 {
            0 | 1 => name("eve", "steady", 1),
            2 => name("ann", &word(number), number),
            _ => name("eve", &word(number), 1),
        };
        shard.counts(at(5), &mut handle(name)).unwrap().add_request(ApiKey::Metadata, 10);
    }
    assert_eq!([5, 6].map(|it| shard.on_time(at(it), 8)), [Some(at(6)), None]);
    let busiest = shard.take_interval().unwrap().busiest;
    let BusyClient { name, api, requests, .. } = &busiest[0];
    assert_eq!((&*name.client_id, &*name.principal, *api), ("*", "User:eve", ApiKey::Metadata));
    assert!((685..=700).contains(requests), "{requests}");
    assert_eq!((&*busiest[1].name.client_id, busiest[1].requests), ("steady", 200));
}

#[test]
fn only_a_flood_of_probes_is_counted_on_any_number_of_shards() {
    let table = ClientTable::default();
    let probe = |second| {
        let mut shard = ShardClients::new(table.clone(), 8, 1);
        shard.count_probe(at(second), &mut handle(name("ANONYMOUS", "", 1)));
        let needs_timer = shard.needs_timer();
        while shard.on_time(at(second), 8).is_some() {}
        (needs_timer, total(&table, Counter::Connections))
    };
    for second in [3, 4] {
        (0..table::PROBES_MAX).for_each(|_| assert_eq!(probe(second), (false, 0)));
    }
    assert_eq!([4, 4, 5].map(probe), [(true, 1), (true, 2), (false, 2)]);
}

#[test]
fn brokers_are_summed_grouped_filtered_and_sorted() {
    use Counter::{Batches, Records, Requests};
    let [one, two] = [(); 2].map(|()| ClientTable::default());
    add(&one, 0, name("ann", "web-1", 1), &[(Requests, 40), (Batches, 2), (Records, 20)]);
    add(&one, 0, name("bob", "job-7", 1), &[(Requests, 10), (Batches, 3), (Records, 3)]);
    add(&two, 5, name("ann", "web-2", 2), &[(Requests, 10)]);
    add(&two, 5, name("ann", "web-3", 2), &[(Requests, 5)]);
    let by_id = &[Dimension::ClientId][..];
    for (by, order, filter, expected) in [
        (&ALL_NAMES[1..], BY_REQUESTS, "", "web-1 0.0.0.1 4, web-* 0.0.0.2 3, job-7 0.0.0.1 1"),
        (&[Dimension::Principal], BY_REQUESTS, "", "User:ann 7, User:bob 1"),
        (&[Dimension::Host], Order::SmallestBatches, "", "0.0.0.1 5, 0.0.0.2 3"),
        (by_id, Order::Name, "", "job-7 1, web-* 7"),
        (by_id, Order::SmallestBatches, "", "job-7 1, web-* 7"),
        (by_id, Order::Most(Batches), "", "job-7 1, web-* 7"),
        (by_id, BY_REQUESTS, "bob", "job-7 1"),
        (by_id, BY_REQUESTS, "web-3", "web-* 3"),
    ] {
        let brokers = [(1, &one), (2, &two)].map(|(id, it)| (id, pages(it, 10, Window::Minute)));
        let selection = Selection { by: by.to_vec(), order, filter: filter.to_owned() };
        let lines = Summary::new(&selection, brokers.into()).groups.into_iter().map(|it| {
            let names = Vec::from_iter(it.names().into_iter().flatten());
            format!("{} {}", names.join(" "), it.rate(Requests))
        });
        assert_eq!(Vec::from_iter(lines).join(", "), expected);
    }
}

#[test]
fn a_frequent_api_displaces_a_rare_one() {
    let mut group = ClientGroup::default();
    let apis = ApiKey::all().take(15).chain([ApiKey::DescribeConfigs; 9]);
    apis.for_each(|api| group.counts.add_request(api, 0));
    let apis = group.apis();
    assert_eq!((apis[0], &apis[12..]), (("DescribeConfigs", 9), &[("other", 4)][..]));
}

#[test]
fn requests_and_pages_match_their_stored_bytes() {
    let field = |bytes: &[u8]| UnknownTags(vec![(10_412, bytes.to_vec().into())]);
    let request = PageRequest { window: Window::QuarterHour, cursor: 5 };
    assert_eq!(request.tags(), field(&[2, 5]));
    assert_eq!([2, 4].map(|it| PageRequest::read(&field(&[it, 5]))), [Some(request), None]);
    let mut counts = counts(&[
        (Counter::BytesOut, 3),
        (Counter::Batches, 4),
        (Counter::Records, 5),
        (Counter::Connections, 6),
        (Counter::ProducerIds, 7),
        (Counter::Errors, 7),
        (Counter::ThrottledMicros, 9),
        (Counter::CrossRackBytes, 10),
        (Counter::UnknownRackBytes, 11),
    ]);
    counts.add_request(ApiKey::Metadata, 2);
    counts.add_error(ErrorCode(29), 1);
    let [principal, host, example_id] = ["p", "h", "x"].map(|it| Some(it.to_owned()));
    let (pattern, software) = (None, vec!["s".to_owned()]);
    let row = Row { principal, pattern, host, example_id, has_several_ids: true, software, counts };
    let page = Page { span: Duration::from_millis(9), next: 7, rows: vec![row] };
    let bytes = [
        &b"\0\0\0\0\0\0\0\x09\x07\x02\x02p\0\x02h\x02x\x01\x02\x02s\x0c"[..],
        &Vec::from_iter((1..=11).flat_map(i64::to_be_bytes)),
        b"\x02\0\x03\0\0\0\0\0\0\0\x01\x02\0\x1d\0\0\0\0\0\0\0\x01",
    ]
    .concat();
    assert_eq!(page.tags(), field(&bytes));
    assert_eq!(Page::read(&field(&bytes)), Some(page));
    assert!((0..bytes.len()).all(|length| Page::read(&field(&bytes[..length])).is_none()));
}
