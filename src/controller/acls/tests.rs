use acl::code::{ALL, ALLOW, ANY, LITERAL, MATCH, PREFIXED};

use super::*;

fn creation(name: &str, resource_pattern_type: i8) -> AclCreation {
    AclCreation {
        resource_type: Resource::Topic as i8,
        resource_name: name.into(),
        resource_pattern_type,
        principal: "User:a".into(),
        host: "*".into(),
        operation: ALL,
        permission_type: ALLOW,
        ..Default::default()
    }
}

fn create(image: &mut Image, creations: Vec<AclCreation>) -> Result<Vec<ErrorCode>, ApiError> {
    let request = CreateAclsRequest { creations, ..Default::default() };
    let (random, mut state) =
        (&mut Random::new(image.acls().len() as u64), AclCreations::default());
    let proposal = (0..).find_map(|_| state.advance(image, random, &request, 2)).unwrap()?;
    proposal.records.iter().for_each(|it| image.replay(&it.record).unwrap());
    Ok(proposal.response.results.iter().map(|it| it.error_code).collect())
}

/// The number of records for `count` equal filters.
fn delete(
    image: &Image,
    name: Option<&str>,
    pattern: i8,
    count: usize,
) -> Result<usize, ErrorCode> {
    let filter = DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: name.map(Into::into),
        pattern_type_filter: pattern,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let request = DeleteAclsRequest { filters: vec![filter; count], ..Default::default() };
    delete_acls(image, &request).map(|it| it.records.len()).map_err(|error| error.code)
}

#[test]
fn an_acl_is_stored_once_and_deleted_once() {
    let mut image = Image::default();
    let patterns =
        [("ab", LITERAL), ("ab", PREFIXED), ("a", PREFIXED), ("a", LITERAL), ("*", LITERAL)];
    for (name, pattern) in patterns.repeat(2) {
        let codes = create(&mut image, vec![creation(name, pattern); 2]);
        assert_eq!(codes.unwrap(), [ErrorCode::NONE; 2]);
    }
    assert_eq!(delete(&image, None, ANY, 2), Ok(5));
    for (pattern, expected) in [(LITERAL, 1), (PREFIXED, 1), (ANY, 2), (MATCH, 4)] {
        assert_eq!(delete(&image, Some("ab"), pattern, 2), Ok(expected), "{pattern}");
    }
}

#[test]
fn a_binding_exists_until_its_last_acl_is_removed() {
    let (mut image, acl) = (Image::default(), creation("a", LITERAL));
    let ids = [1, 2].map(|id| Uuid([id; 16]));
    ids.iter().for_each(|id| image.replay(&record(*id, &acl).record).unwrap());
    for id in ids {
        assert!(image.has_acl(binding(&acl)));
        image.replay(&RemoveAccessControlEntryRecord { id, ..Default::default() }.into()).unwrap();
    }
    assert!(!image.has_acl(binding(&acl)));
}

#[test]
fn an_old_metadata_version_has_no_subnets() {
    let subnet = AclCreation { host: "10.0.0.0/8".into(), ..creation("a", LITERAL) };
    let codes = create(&mut Image::default(), vec![subnet]);
    assert_eq!(codes.unwrap(), [ErrorCode::UNSUPPORTED_VERSION]);
}

#[test]
fn a_request_over_a_limit_changes_nothing() {
    let mut image = Image::default();
    let many = |count| (0..count).map(|it: usize| creation(&it.to_string(), LITERAL)).collect();
    assert_eq!(create(&mut image, many(10_001)), Err(too_many_records()));
    create(&mut image, many(10_000)).unwrap();
    assert_eq!(delete(&image, None, ANY, 1), Ok(10_000));
    create(&mut image, many(10_001)).unwrap();
    assert_eq!(delete(&image, None, ANY, 1), Err(ErrorCode::INVALID_REQUEST));
    assert_eq!(delete(&image, Some("7"), LITERAL, 1_000), Ok(1));
    assert_eq!(delete(&image, None, PREFIXED, 1_000), Err(ErrorCode::INVALID_REQUEST));
}

#[test]
fn a_filter_is_compared_only_with_the_acls_of_its_principal_or_host() {
    let (mut image, user) = (Image::default(), |number: usize| format!("User:{number}").into());
    let host = |number: usize| format!("10.0.{}.{}", number / 256, number % 256).into();
    // Comparing all with all would exceed the limit.
    let users = 0..COMPARISONS_MAX.isqrt() + 1;
    let acl = |it| AclCreation { principal: user(it), host: host(it), ..creation("t", LITERAL) };
    create(&mut image, users.clone().map(acl).collect()).unwrap();
    for by_host in [false, true] {
        let filters = users.clone().map(|number| DeleteAclsFilter {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: (!by_host).then(|| user(number)),
            host_filter: by_host.then(|| host(number)),
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        });
        let request = DeleteAclsRequest { filters: filters.collect(), ..Default::default() };
        assert_eq!(delete_acls(&image, &request).unwrap().records.len(), users.len());
    }
}

#[test]
fn a_match_filter_is_compared_only_with_its_name_its_prefixes_and_the_wildcard() {
    let (mut image, topics) = (Image::default(), 0..COMPARISONS_MAX.isqrt() + 1);
    let name = |number: usize| format!("é{number}.events");
    let mut acls = Vec::from_iter(topics.clone().map(|it| creation(&name(it), LITERAL)));
    let others = [("é7.", PREFIXED), ("é8.events", PREFIXED), ("x", PREFIXED), ("é9.", LITERAL)];
    acls.extend(others.map(|(name, pattern_type)| creation(name, pattern_type)));
    acls.push(creation("*", LITERAL));
    create(&mut image, acls).unwrap();
    let filters = topics.clone().map(|number| DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: Some(name(number).into()),
        pattern_type_filter: MATCH,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    });
    let request = DeleteAclsRequest { filters: filters.collect(), ..Default::default() };
    let proposal = delete_acls(&image, &request).unwrap();
    assert_eq!(proposal.records.len(), topics.len() + 3);
    let matches = proposal.response.filter_results[6..10].iter().map(|it| it.matching_acls.len());
    assert_eq!(Vec::from_iter(matches), [2, 3, 3, 2]);
}
