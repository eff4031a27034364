//! `corelane produce` and `corelane consume`.

use blackbox::{Running, kcat};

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
