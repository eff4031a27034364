use super::*;

fn stored(text: &str) -> Pairs {
    [(format!("{KEY_PREFIX}p"), text.to_owned())].into()
}

#[test]
fn a_malformed_policy_is_refused_with_its_reason() {
    for (text, reason) in [
        ("", "topics=PATTERN is required"),
        ("topics=a", "neither bounds nor denies"),
        ("topics=a,; deny=trim", "'' is not a topic name"),
        ("topics=a deny=trim", "is not a topic name"),
        ("topics=.*; deny=trim", "not a regular expression"),
        ("topics=a; deny=write", "not 'write'"),
        ("topics=a; replicas>3", "lacks ="),
        ("topics=a; replicas=>3", "not a positive number"),
        ("topics=a; replicas=3,5", "takes one number"),
        ("topics=a; réplicas>=3", "or a topic config"),
        ("topics=a; retention.ms<=7d", "expected an integer"),
        ("topics=a; min.cleanable.dirty.ratio<=NaN", "takes one number"),
        ("topics=a; local.retention.ms>=-2", "stands for retention.ms"),
        ("topics=a; cleanup.policy>=delete", "is not a number"),
        ("topics=a; cleanup.policy=", "lacks a value"),
        ("topics=a; cleanup.policy=delete; cleanup.policy=compact", "contradicts"),
        ("topics=a; replicas<=2; min.insync.replicas=3", "contradicts replicas<=2"),
        ("topics=a; leader.replication.throttled.replicas=*", "reassignments set it"),
        (&format!("deny=trim; topics={}", "a".repeat(POLICY_BYTES_MAX)), "limited to"),
    ] {
        let error = check_changed(&Pairs::new(), &stored(text)).unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
        assert_eq!(check_changed(&stored(text), &stored(text)), Ok(()));
    }
}

#[test]
fn names_and_the_number_of_policies_are_limited() {
    let named = |name: &str| (format!("{KEY_PREFIX}{name}"), "topics=*; deny=trim".to_owned());
    for name in ["", "a b", &"a".repeat(NAME_BYTES_MAX + 1)] {
        assert!(check_changed(&Pairs::new(), &[named(name)].into()).is_err(), "{name}");
    }
    let many = |count: usize| Pairs::from_iter((0..count).map(|it| named(&it.to_string())));
    for (old, new, is_ok) in [(0, 100, true), (100, 101, false), (102, 101, true)] {
        assert_eq!(check_changed(&many(old), &many(new)).is_ok(), is_ok, "{old} to {new}");
    }
}

#[test]
fn patterns_select_the_topics_and_a_malformed_policy_denies() {
    for (text, topic, is_denied) in [
        ("topics=a; deny=delete", "a", true),
        ("topics=a; deny=delete", "ab", false),
        ("topics=a; deny=create,trim", "a", false),
        (" topics = b , a* ; deny = delete ; ", "a", true),
        ("topics=*; except=*-tmp; deny=delete", "a-tmp", false),
        ("topics=*; except=*-tmp; deny=delete", "a-tmp2", true),
        ("topics=a*a; deny=delete", "a", false),
        ("topics=a*b**c*d; deny=delete", "a.c.b.c.d", true),
        ("topics=a*b**c*d; deny=delete", "a.c.b.d", false),
        ("topics=a; deny=delte", "a", true),
        ("topics=a; deny=delte", "b", false),
        ("topic=a; deny=trim", "b", true),
    ] {
        let denials = Policies::read(&stored(text)).denials(topic, Action::Delete).count();
        assert_eq!(denials, usize::from(is_denied), "{text}: {topic}");
    }
}

#[test]
fn a_config_passes_if_it_is_allowed_or_no_worse() {
    const EITHER: &str = "deny=trim; cleanup.policy=delete,compact";
    const COMPACTED: &str = "cleanup.policy=compact retention.ms=1";
    for (clause, old, new, offending) in [
        ("retention.ms<=10", "", "retention.ms=10", None),
        ("retention.ms<=10", "", "retention.ms=11", Some("11")),
        ("retention.ms<=10", "retention.ms=99", "retention.ms=-1", Some("no limit")),
        ("retention.ms<=10", "retention.ms=-1", "retention.ms=99", None),
        ("retention.ms>=10", "", "retention.ms=-1", None),
        ("retention.ms=10", "retention.ms=5", "retention.ms=11", Some("11")),
        ("retention.ms=10", "retention.ms=5", "retention.ms=4", Some("4")),
        ("retention.bytes=-1", "", "retention.bytes=-7", None),
        ("compression.zstd.level<=3", "", "compression.zstd.level=-1", None),
        ("local.retention.ms<=10", "", "local.retention.ms=-2 retention.ms=11", Some("11")),
        ("segment.bytes>=2000000", "", "segment.bytes=2000000 internal.segment.bytes=9", Some("9")),
        ("min.cleanable.dirty.ratio>=.5", "", "min.cleanable.dirty.ratio=NaN", Some("NaN")),
        ("remote.storage.enable=False", "", "remote.storage.enable=FALSE", None),
        ("compression.type=lz4,zstd", "", "compression.type=gzip", Some("gzip")),
        ("cleanup.policy=compact", "", "cleanup.policy=compact,delete", Some("compact,delete")),
        ("cleanup.policy=compact", "cleanup.policy=delete", "cleanup.policy=compact,delete", None),
        ("cleanup.policy=compact", "", "cleanup.policy=", Some("none")),
        ("deny=trim", "retention.ms=9", "retention.ms=8", Some("8")),
        ("deny=trim", "retention.ms=9", "retention.ms=10", None),
        ("deny=trim", "retention.ms=9", "retention.ms=8 cleanup.policy=", None),
        ("deny=trim", "retention.bytes=-1", "retention.bytes=8", Some("8")),
        ("deny=trim", "cleanup.policy=compact", "cleanup.policy=delete", Some("delete")),
        ("deny=trim", "cleanup.policy=compact,delete", "cleanup.policy=compact", None),
        ("deny=trim", "remote.storage.enable=true", "remote.storage.enable=false", Some("false")),
        ("deny=trim; retention.ms>=5", "retention.ms=9", "retention.ms=5", None),
        ("deny=trim; retention.ms<=9", "retention.ms=9", "retention.ms=5", Some("5")),
        ("deny=delete", "retention.ms=9", "retention.ms=8", None),
        ("deny=trim", "min.compaction.lag.ms=9", "min.compaction.lag.ms=8", Some("8")),
        ("deny=trim", "delete.retention.ms=9", "delete.retention.ms=8", Some("8")),
        ("deny=trim", "delete.retention.ms=9", "delete.retention.ms=8 cleanup.policy=", None),
        (EITHER, COMPACTED, "cleanup.policy=delete retention.ms=1", Some("1")),
        (EITHER, COMPACTED, "cleanup.policy=delete retention.ms=-1", None),
        (
            EITHER,
            "cleanup.policy=delete",
            "cleanup.policy=compact min.compaction.lag.ms=0",
            Some("0"),
        ),
        (&format!("{EITHER}; retention.ms>=5"), COMPACTED, "retention.ms=1", Some("1")),
        (&format!("{EITHER}; retention.ms>=5"), COMPACTED, "retention.ms=5", None),
    ] {
        let policies = Policies::read(&stored(&format!("topics=t; {clause}")));
        assert_eq!(policies.errors().next(), None);
        let lookups = [old, new].map(|text| {
            let pairs = crate::parse_properties(text.replace(' ', "\n").as_bytes()).unwrap();
            move |key: &str| pairs.get(key).cloned()
        });
        let [before, after] =
            lookups.each_ref().map(|it| TopicState { configs: Some(it), ..Default::default() });
        let found = policies.violations("t", before, after).next().and_then(|it| it.value);
        assert_eq!(found.as_deref(), offending, "{clause}: {old} to {new}");
    }
}

/// The definition of a pattern, in exponential time.
fn matches_slowly(pattern: &str, topic: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == topic };
    let Some(topic) = topic.strip_prefix(prefix) else { return false };
    (0..=topic.len()).any(|skipped| matches_slowly(rest, &topic[skipped..]))
}

proptest::proptest! {
    #[test]
    fn a_pattern_matches_as_defined(pattern in r"a?(\*[ab]){0,3}\*?", topic in "[ab]{0,6}") {
        assert_eq!(matches(&pattern, &topic), matches_slowly(&pattern, &topic));
    }

    #[test]
    fn no_further_clause_lifts_a_denial(
        clauses in "((topics|deny|replicas|retention\\.ms|é)[<> ]?=?[-0-9a*,é]{0,3};?){0,4}",
    ) {
        let policies = Policies::read(&stored(&format!("topics=t; {clauses}; deny=delete")));
        assert_eq!(policies.denials("t", Action::Delete).count(), 1);
    }
}
