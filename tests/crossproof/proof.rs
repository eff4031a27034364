//! Runs the codec comparison with a fixed seed.

#[test]
fn message_encodings_match_kafka() {
    let report = crossproof::compare_codecs(44).unwrap_or_else(|error| panic!("{error}"));
    let mismatches = report.mismatches.iter().take(20).cloned().collect::<Vec<_>>().join("\n");
    assert!(report.mismatches.is_empty(), "{} differences:\n{mismatches}", report.mismatches.len());
    assert!(report.ours > 5_000 && report.theirs > 5_000 && report.rejected > 100, "{report:?}");
    println!("{} of ours, {} of theirs, {} rejected", report.ours, report.theirs, report.rejected);
}
