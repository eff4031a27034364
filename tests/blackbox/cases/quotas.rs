//! Client quotas, connection limits and listeners that change at run time.

use std::time::{Duration, Instant};

use blackbox::connection::{self, assert_closed, ping};
use blackbox::{
    Broker, Certificates, Running, Target, WAIT_TIMEOUT, await_that, free_port, kcat, target,
};
use client::{Client, ConfigResource, ErrorKind, InFlight, requests};
use protocol::{ApiVersionsRequest, ErrorCode};

const SHARDS: (&str, &str) = ("corelane.shards", "3");

fn served(port: u16) -> Option<Client> {
    let mut client = connection::open(port).ok()?;
    ping(&mut client).ok().map(|_| client)
}

#[track_caller]
fn await_served(port: u16) -> Client {
    let mut client = None;
    await_that("a connection is served", || {
        client = served(port);
        client.is_some()
    });
    client.expect("a connection")
}

/// A connection whose request gets no response for a while, and that is not closed.
#[track_caller]
fn waiting(port: u16) -> (Client, InFlight<ApiVersionsRequest>) {
    let mut client = connection::open(port).expect("the listener accepts");
    let sent = client.send(0, &ApiVersionsRequest::default()).expect("the connection is open");
    client.socket().set_read_timeout(Some(Duration::from_millis(200))).expect("a valid timeout");
    assert_eq!(client.read_frame().expect_err("the request waits").kind(), ErrorKind::Timeout);
    client.socket().set_read_timeout(Some(WAIT_TIMEOUT)).expect("a valid timeout");
    (client, sent)
}

/// Sets dynamic configs of broker 1 without another connection.
fn set_configs(client: &mut Client, configs: &[(&str, &str)]) -> ErrorCode {
    let changes = Vec::from_iter(configs.iter().map(|&(name, value)| (name, Some(value))));
    let request = requests::alter_configs(ConfigResource::Broker(1), &changes);
    client.call_at(0, &request).expect("a response").responses[0].error_code
}

/// Restarts the broker with an unadvertised listener EXTERNAL. Returns the old `listeners`.
fn add_external_listener(broker: &mut Broker, port: u16) -> String {
    let plain = format!("PLAINTEXT://{}", broker.address());
    let listeners = format!("{plain},CONTROLLER://127.0.0.1:{}", broker.controller_port());
    broker.stop();
    broker.edit_properties(|file| {
        format!(
            "{file}advertised.listeners={plain}\n\
             listeners={listeners},EXTERNAL://127.0.0.1:{port}\n\
             listener.security.protocol.map={PROTOCOLS}\n"
        )
    });
    broker.start_and_wait();
    listeners
}

const PROTOCOLS: &str = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,NEW:PLAINTEXT";

/// A Java client's metric in the output of `--print-metrics`.
pub(crate) fn metric(output: &str, name: &str) -> f64 {
    let line = output.lines().find(|line| line.contains(name)).expect("the metric is printed");
    line.rsplit(' ').next().expect("a value").parse().expect("a number")
}

#[test]
fn java_and_librdkafka_clients_are_throttled_and_lose_nothing() {
    let broker = Broker::start(&[SHARDS, ("quota.window.num", "2")]);
    let rates = "producer_byte_rate=100000,consumer_byte_rate=100000";
    broker.kafka(&format!("configs --alter --user-defaults --add-config {rates}")).ok();
    broker.client().create_topic("limited", 1, &[]);
    let sent = broker.kafka(
        "producer-perf-test --topic limited --num-records 100 --record-size 5000 --throughput -1 \
         --print-metrics",
    );
    let sent = sent.ok().says("100 records sent");
    assert!(metric(&sent.stdout, "produce-throttle-time-max") > 0.0, "{sent}");

    let started = Instant::now();
    let line = "-C -t limited -c 100 -f %o\\n -X fetch.message.max.bytes=50000";
    let offsets: String = (0..100).map(|offset| format!("{offset}\n")).collect();
    Running::start(&mut kcat(&broker, line)).finish().ok().prints(&offsets);
    assert!(started.elapsed() > Duration::from_millis(1_500), "{:?}", started.elapsed());

    // Unlike librdkafka, the Java consumer has a fetch session, which must survive throttling.
    let read =
        broker.kafka("consumer-perf-test --topic limited --num-records 100 --print-metrics").ok();
    assert_eq!(read.stdout.lines().nth(1).unwrap().split(", ").nth(4), Some("100"), "{read}");
    assert!(metric(&read.stdout, "fetch-throttle-time-max") > 0.0, "{read}");
}

#[test]
fn request_and_connection_rate_quotas_apply() {
    let broker = Broker::start(&[SHARDS]);
    broker.kafka("configs --alter --client blackbox --add-config request_percentage=0.001").ok();
    let mut client = broker.connection();
    await_that("a response has a throttle time", || {
        client.call_at(1, &ApiVersionsRequest::default()).unwrap().throttle_time_ms != 0
    });
    broker.kafka("configs --alter --ip 127.0.0.1 --add-config connection_creation_rate=1").ok();
    await_that("a connection is rejected", || served(broker.port()).is_none());
}

#[test]
fn an_allow_list_limits_broker_and_controller_listeners() {
    const OVERRIDES: &str = "max.connections.per.ip.overrides";
    let broker =
        Broker::start(&[SHARDS, ("max.connections.per.ip", "0"), (OVERRIDES, "localhost:8")]);
    let mut open: Vec<_> = (0..8).map(|_| await_served(broker.port())).collect();
    // Closing a connection frees its slot, on whichever shard it was.
    for _ in 0..3 {
        assert!(served(broker.port()).is_none());
        open.remove(0);
        open.push(await_served(broker.port()));
    }
    assert_eq!(set_configs(&mut open[0], &[(OVERRIDES, "127.0.0.1:9")]), ErrorCode::NONE);
    open.push(await_served(broker.port()));
    assert!(served(broker.controller_port()).is_some());
    assert_eq!(set_configs(&mut open[0], &[(OVERRIDES, "127.0.0.2:9")]), ErrorCode::NONE);
    await_that("the controller rejects it too", || served(broker.controller_port()).is_none());
    ping(&mut open[0]).expect("open connections stay");
}

#[test]
fn clients_wait_at_the_limits_and_make_room_for_brokers() {
    let limits =
        [SHARDS, ("max.connections", "8"), ("listener.name.external.max.connections", "2")];
    let (mut broker, external) = (Broker::start(&limits), free_port());
    add_external_listener(&mut broker, external);
    let (first, mut second) = (await_served(external), await_served(external));
    let (mut third, sent) = waiting(external);
    drop(first);
    third.receive(sent).expect("the waiting connection gets the free slot");

    let internal: Vec<_> =
        (0..12).map(|_| served(broker.port()).expect("brokers are exempt")).collect();
    assert_closed(&mut second);
    assert_closed(&mut third);
    let (mut fourth, sent) = waiting(external);
    drop(internal);
    fourth.receive(sent).expect("the node has room again");
}

// Tests configs (broker, dynamic): listeners
#[test]
fn listeners_are_added_and_removed_at_run_time() {
    let (mut broker, external, new) = (Broker::start(&[SHARDS]), free_port(), free_port());
    let listeners = add_external_listener(&mut broker, external);
    let old: Vec<_> = (0..4).map(|_| await_served(external)).collect();
    let change = format!("listeners=[{listeners},NEW://localhost:{new}]");
    broker.kafka(&format!("configs --alter --broker 1 --add-config {change}")).ok();
    old.into_iter().for_each(|mut client| assert_closed(&mut client));
    await_served(new);

    broker.stop();
    broker.start_and_wait();
    let added: Vec<_> = (0..4).map(|_| await_served(new)).collect();
    await_that("the file's listener is closed", || connection::open(external).is_err());
    let admin = &mut broker.connection();
    let (_, without_advertised) = listeners.split_once(',').unwrap();
    assert_eq!(
        set_configs(admin, &[("listeners", without_advertised)]),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(set_configs(admin, &[("listeners", &listeners)]), ErrorCode::NONE);
    added.into_iter().for_each(|mut client| assert_closed(&mut client));
    await_that("the added listener is closed", || connection::open(new).is_err());
}

// Tests configs (dynamic): listener.security.protocol.map
#[test]
fn a_listener_added_at_run_time_is_secured_or_stays_closed() {
    let (mut broker, files, port) =
        (Broker::start(&[SHARDS]), Certificates::generate(), free_port());
    let listeners = add_external_listener(&mut broker, free_port());
    files.issue("node", "ca");
    let add = |password: &str| {
        let own = format!(
            "{}sasl.enabled.mechanisms=PLAIN\nplain.sasl.jaas.config=org.apache.kafka.common.\
             security.plain.PlainLoginModule required user_app=\"{password}\";",
            files.properties("node")
        );
        let mut lines: Vec<_> = own.lines().map(|it| format!("listener.name.safe.{it}")).collect();
        lines.push(format!("listeners={listeners},SAFE://127.0.0.1:{port}"));
        lines.push(format!("listener.security.protocol.map={PROTOCOLS},SAFE:SASL_SSL"));
        let configs: Vec<_> = lines.iter().filter_map(|line| line.split_once('=')).collect();
        set_configs(&mut broker.connection(), &configs)
    };
    if target() == Target::Corelane {
        assert_eq!(add("${env:PASSWORD}"), ErrorCode::NONE);
        broker.await_log("cannot add the listener");
        assert!(connection::open(port).is_err());
        assert_eq!(add("app-secret"), ErrorCode::INVALID_REQUEST);
        assert_eq!(
            set_configs(&mut broker.connection(), &[("listeners", &listeners)]),
            ErrorCode::NONE
        );
    }
    // The broker may validate against the metadata from before the removal.
    await_that("the listener is added", || add("app-secret") == ErrorCode::NONE);
    await_that("the listener serves TLS", || files.is_served("node", port));
    broker.client().create_topic("visible", 1, &[]);
    let list = |options: &str| {
        let trust = files.path("ca.crt");
        let line = format!("-L -b 127.0.0.1:{port} -X ssl.ca.location={trust} {options}");
        Running::start(&mut kcat(&broker, &line)).finish()
    };
    let login = "-X security.protocol=SASL_SSL -X sasl.mechanism=PLAIN -X sasl.username=app";
    list(&format!("{login} -X sasl.password=app-secret")).ok().says("visible");
    list("-m 1 -X security.protocol=SSL").fails();
    assert!(served(port).is_none());
}

#[test]
fn limits_that_cannot_be_honoured_stop_the_start() {
    let broker = Broker::prepare(&[]);
    for (key, value) in [
        ("client.quota.callback.class", "com.example.Quotas"),
        ("client.quota.callback.class", "org.apache.kafka.example.Quotas"),
        ("listener.name.plaintext.max.connections", "many"),
    ] {
        Broker::fails_to_start(&broker, &[(key, value)]).says(key).says(value);
    }
}
