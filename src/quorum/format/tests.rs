use super::*;
use crate::format;
use crate::testing::{CLUSTER, dynamic_config, format_request, node_config};

#[test]
fn invalid_options_are_rejected() {
    let (dynamic, fixed) =
        (dynamic_config(), node_config(&[("controller.quorum.voters", "1@127.0.0.1:9093")]));
    let level = |name: &str, level| [(name.to_owned(), level)];
    let rejected = |request: FormatRequest<'_>| {
        format::plan(&request, &mut Random::new(1)).expect_err("formatting fails").0
    };
    let standalone = || format_request(&dynamic, Controllers::Standalone);
    assert!(
        rejected(format_request(&dynamic, Controllers::Configured))
            .starts_with("This controller has no initial voters.")
    );
    assert!(
        rejected(format_request(&fixed, Controllers::Standalone))
            .starts_with("controller.quorum.voters defines a static quorum")
    );
    let unknown = FormatRequest { release_version: Some("9.9"), ..standalone() };
    assert!(
        rejected(unknown).starts_with("--release-version: \"9.9\" is not one of 3.3-IV3, 3.4-IV0,")
    );
    let features = [
        (
            level("nope", 1),
            "--feature: \"nope\" is not one of eligible.leader.replicas.version, group.version, \
             kraft.version, share.version, streams.version, transaction.version.",
        ),
        (level("group.version", 7), "--feature: group.version has levels 0 to 1, not 7."),
        (
            level("metadata.version", 25),
            "--feature cannot set metadata.version; pass --release-version.",
        ),
    ];
    for (features, message) in features {
        assert_eq!(rejected(FormatRequest { features: &features, ..standalone() }), message);
    }
    let properties = commitlog::MetaProperties {
        cluster_id: CLUSTER.to_owned(),
        node_id: NodeId(1),
        directory_id: None,
    };
    let formatted = [(PathBuf::from("/data"), properties)];
    let again = FormatRequest { formatted: &formatted, ..standalone() };
    assert_eq!(
        rejected(again.clone()),
        "/data is already formatted. Pass --ignore-formatted to skip it."
    );
    let prefix = format!(
        "/data/meta.properties has cluster.id {CLUSTER}, not AAAAAAAAAAAAAAAAAAAAAw: the \
         directory is already formatted"
    );
    let other = FormatRequest { cluster_id: "AAAAAAAAAAAAAAAAAAAAAw", ..again.clone() };
    assert!(rejected(other).starts_with(&prefix));
    let ignored = FormatRequest { ignore_formatted: true, ..again };
    let plan = format::plan(&ignored, &mut Random::new(1)).expect("there is nothing to do");
    assert_eq!(plan.messages, ["Nothing to do: every directory is already formatted."]);
    assert_eq!(plan.files, []);
}

#[test]
fn the_plan_has_kafkas_files_and_output() {
    let dynamic = dynamic_config();
    let of_4_0 = FormatRequest {
        release_version: Some("4.0"),
        ..format_request(&dynamic, Controllers::Standalone)
    };
    let plan = format::plan(&of_4_0, &mut Random::new(1)).expect("valid options");
    assert_eq!(
        plan.messages,
        [
            "Bootstrap metadata: BootstrapMetadata(records=[ApiMessageAndVersion(\
             FeatureLevelRecord(name='metadata.version', featureLevel=25) at version 0), \
             ApiMessageAndVersion(FeatureLevelRecord(name='group.version', featureLevel=1) at \
             version 0), ApiMessageAndVersion(FeatureLevelRecord(name='transaction.version', \
             featureLevel=2) at version 0)], metadataVersionLevel=25, source=format command)",
            "Formatting dynamic metadata voter directory /data with metadata.version 4.0-IV3.",
        ]
    );
    let names: Vec<&Path> = plan.files.iter().map(|file| file.path.as_path()).collect();
    let snapshot = "/data/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
    assert_eq!(names, [Path::new(snapshot), Path::new("/data/meta.properties")]);
    let voters =
        format::parse_initial_controllers("1@127.0.0.1:29493:4rrYtq7BToiZRRu0fVVEog").expect("one");
    let initial = format_request(&dynamic, Controllers::Initial(voters));
    let plan = format::plan(&initial, &mut Random::new(1)).expect("valid options");
    let properties = String::from_utf8(plan.files[1].contents.to_vec()).expect("valid UTF-8");
    assert!(properties.contains("directory.id=4rrYtq7BToiZRRu0fVVEog\n"), "{properties}");
    for wrong in
        ["", "1", "1@:1:4rrYtq7BToiZRRu0fVVEog", "x@h:1:4rrYtq7BToiZRRu0fVVEog", "1@h:1:no"]
    {
        assert!(format::parse_initial_controllers(wrong).is_err(), "{wrong}");
    }
}
