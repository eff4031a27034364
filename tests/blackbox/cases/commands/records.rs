//! `corelane produce` and `corelane consume`.

use blackbox::{Running, kcat};
use serde_json::json;

use super::fixture::Fixture;

pub(super) fn round_trips(it: &Fixture) {
    it.ok("topic create codecs copy");
    let codecs = ["none", "gzip", "snappy", "lz4", "zstd"];
    for codec in codecs {
        it.run(&format!("produce codecs -K : -H h=1 -z {codec}"), &format!("k:{codec}"))
            .ok()
            .prints("");
    }
    assert_eq!(it.client.read_values("codecs", 0), codecs);
    let lines = codecs.map(|codec| format!("h=1\tk\t{codec}")).join("\n");
    it.ok("consume codecs -e -f headers,key,value").prints(&lines);
    let tool = "console-consumer --topic codecs --partition 0 --offset 0 --max-messages 5 \
                --formatter-property print.key=true --formatter-property print.headers=true";
    if let Some(theirs) = it.kafka_tool(tool, "") {
        theirs.prints(&lines.replace('=', ":"));
    }

    it.client.produce("codecs", 0, &[b"\xff\n\0"]);
    it.run("produce codecs -k gone --null-marker NULL --acks 1", "NULL\n").ok();
    let json =
        it.ok("consume codecs --from-beginning -n 7 --json").says(r#""value_base64":"/woA""#);
    it.run("produce copy --from-json --json", &json.stdout).ok().says(r#""acknowledged":7"#);
    let copy = it.client.read("copy", 0);
    assert_eq!((&copy, &copy[6].value), (&it.client.read("codecs", 0), &None));

    if it.kafka_tool("topics --create --topic theirs --partitions 7", "").is_some() {
        it.kafka_tool(
            "console-producer --topic theirs --reader-property parse.key=true",
            &keyed_lines(),
        );
        assert_same_partitions(it);
    }
}

pub(super) fn positions(it: &Fixture) {
    it.ok("topic create days -c retention.ms=-1");
    let record = |day: i64| format!("{{\"value\":\"{day}\",\"timestamp\":{}}}\n", day * 86_400_000);
    it.run("produce days --from-json", &String::from_iter((0..5).map(record))).ok();
    it.ok("consume days -o 1 -n 2").prints("1\n2");
    it.ok("consume days -o -2 -e").prints("3\n4");
    it.ok("consume days --from-time 1970-01-03 -e").prints("2\n3\n4");
    it.ok("consume days --from-time 1h -e").prints("");
    it.fails("consume days -o 6", "offset 6 is beyond the end offset, 5");
    it.fails("consume days -p 1", "has no partition 1");
    it.ok("topic trim days --before-time 1970-01-04T12:00:00Z --yes");
    it.ok("consume days -e").prints("4");
}

pub(super) fn searches(it: &Fixture) {
    it.ok("topic create events -p 3 -c retention.ms=-1");
    let record = |(index, day): (usize, i64)| {
        let (key, value) = (format!("User-{index}"), format!(r#"{{"day":{day},"tags":[]}}"#));
        let headers = [json!({ "key": "parity", "value": (["even", "odd"][index % 2]) })];
        let timestamp = day * 86_400_000;
        format!(
            "{}\n",
            json!({ "key": key, "value": value, "headers": headers, "timestamp": timestamp })
        )
    };
    // A record from the future and a very late one share their partitions with the others.
    let days = [900, 1, 2, 3, 4, 5, 6, 7, 8, 9, 2, 0];
    it.run("produce events --from-json", &String::from_iter((0..).zip(days).map(record))).ok();
    for (options, keys) in [
        ("--from-time 1970-01-03 --until-time 1970-01-05", &["User-2", "User-3", "User-10"][..]),
        ("--until-time 1970-01-02 --unordered", &["User-11"]),
        ("-e --key User-1", &["User-1", "User-10", "User-11"]),
        ("-e -k user-1 --exact -i", &["User-1"]),
        ("-e --value :9 -H parity=odd", &["User-9"]),
        ("-e -H missing", &[]),
    ] {
        it.ok(&format!("consume events -f key {options}")).prints_in_any_order(keys);
    }
    it.ok("consume events -e -k User-5 --pretty").prints("{\n  \"day\": 5,\n  \"tags\": []\n}");
    let pretty = "consume events -e -k User-5 --pretty";
    assert_eq!(it.rows(pretty, "", "{key} {value_json}"), [r#"User-5 {"day":5,"tags":[]}"#]);
    it.fails("consume events -e -k none --max-bytes 1", "stopped at --max-bytes with ");
    it.fails("consume events --from-beginning -k none --max-bytes 1", "stopped at --max-bytes");
    it.fails("consume events --from-time 1h --until-time 2h", "must be later than the start");
    it.fails("consume events -H =text", "NAME or NAME=TEXT");
    it.ok("consume events --from-beginning --max-bytes 1");
    it.ok("consume events --max-time 1ms").prints("");

    let mut tail = Running::start(&mut it.command("consume events -o -1 -k User-11 -n 2 -f key"));
    tail.wait_for("User-11");
    it.run("produce events -K :", "other:1\nUser-111:2\n").ok();
    tail.finish().ok().prints("User-11\nUser-111");
}

pub(super) fn rejections(it: &Fixture) {
    it.fails("produce missing", "does not exist");
    it.fails("consume missing", "does not exist");
    it.ok("topic create small -c max.message.bytes=1000");
    it.run("produce small", &"a line\n".repeat(500)).ok();
    it.run("produce small", &"x".repeat(300_000)).fails().says("(MESSAGE_TOO_LARGE); 0 records");
    let cause = "line 2: the key separator is missing; 1 record acknowledged";
    it.run("produce small -K :", "a:b\nc\nd:e\n").fails().says(cause);
    it.run("produce small --from-json", r#"{"value":"","timestamp":-5}"#).fails().says("1970");
    assert_eq!(it.client.end_offset("small", 0), 501);
}

#[test]
fn keys_match_other_clients_and_output_suits_terminals_and_pipes() {
    let mut it = Fixture::plain();
    it.ok("topic create theirs -p 7");
    let mut producer = kcat(it.cluster.node(1), "-P -t theirs -K \\t -X partitioner=murmur2");
    Running::start_with_input(&mut producer, &keyed_lines()).finish().ok();
    assert_same_partitions(&it);

    let hostile = "\x1b]0;title\x07\u{9b}";
    it.ok("topic create text");
    it.run("produce text", hostile).ok();
    it.ok(&format!("consume text -e -g {hostile}")).prints(hostile);
    for line in ["consume text -e", "consume text -e --json", "group list", "group list --json"] {
        let shown =
            it.on_terminal(&format!("\"$CORELANE\" {line} 2>/dev/null"), "").ok().says("title");
        assert!(!shown.stdout.contains(['\x1b', '\x07', '\u{9b}']), "{shown}");
    }
    // The pipe closes first while the consumer is idle, and then while it writes.
    let pipeline =
        "(\"$CORELANE\" consume text --from-beginning; echo $? >&2) | head -1 >/dev/null";
    it.on_terminal(pipeline, "").prints("0");
    it.run("produce text", &"a line of text\n".repeat(50_000)).ok();
    it.on_terminal(pipeline, "").prints("0");
    it.on_terminal("\"$CORELANE\" consume text -e >/dev/full", "").fails().says("No space left");
}

fn keyed_lines() -> String {
    (0..100).map(|number| format!("{number}{}\tvalue\n", "é".repeat(number % 5))).collect()
}

/// Another client has written [`keyed_lines`] to the topic `theirs`.
fn assert_same_partitions(it: &Fixture) {
    it.ok("topic create ours -p 7");
    it.run("produce ours -K \\t", &keyed_lines()).ok();
    let theirs = it.ok("consume theirs -e -f partition,key").stdout;
    assert_eq!(theirs.lines().count(), 100);
    it.ok("consume ours -e -f partition,key").prints_in_any_order(&Vec::from_iter(theirs.lines()));
}
