use super::*;

fn each_version(mut check: impl FnMut(&Schema, &MessageType, i16)) {
    for schema in schemas().expect("valid schemas") {
        let kind = MessageType::named(schema.name()).expect("every schema has a generated type");
        assert_eq!((kind.first, kind.last), (schema.versions.first, schema.versions.last));
        for version in kind.first..=kind.last {
            check(&schema, kind, version);
        }
    }
}

#[test]
fn every_sample_round_trips() {
    let mut random = Random::new(11);
    let mut samples = 0;
    each_version(|schema, kind, version| {
        for shape in Shape::ALL {
            for _ in 0..3 {
                let bytes = sample(&mut random, schema, version, shape);
                let reencoded = (kind.reencode)(Bytes::copy_from_slice(&bytes), version, version)
                    .unwrap_or_else(|error| panic!("{} {version} {shape:?}: {error}", kind.name));
                assert_eq!(reencoded.trailing_bytes, 0, "{} {version} {shape:?}", kind.name);
                let written = reencoded.written.expect("encoding in the same version");
                assert_eq!(written.as_ref(), bytes, "{} {version} {shape:?}", kind.name);
                samples += 1;
            }
        }
    });
    assert!(samples > 5_000, "{samples}");
}

#[test]
fn mutated_messages_are_rejected_or_round_trip() {
    let mut random = Random::new(12);
    let (mut read, mut rejected) = (0, 0);
    each_version(|schema, kind, version| {
        for round in 0..40 {
            let shape = Shape::ALL[usize::try_from(random.below(4)).expect("small")];
            let shape = if shape == Shape::Maximal { Shape::Mixed } else { shape };
            let mut bytes = sample(&mut random, schema, version, shape);
            if round < 5 {
                bytes = vec![0; usize::try_from(random.below(60)).expect("small")];
                random.fill(&mut bytes);
            }
            mutate(&mut random, &mut bytes);
            if decode(kind, version, &bytes) {
                read += 1;
            } else {
                rejected += 1;
            }
        }
    });
    assert!(read > 1_000 && rejected > 1_000, "{read} accepted, {rejected} rejected");
}

#[test]
fn decode_any_does_not_panic_on_random_bytes() {
    let mut random = Random::new(13);
    for _ in 0..20_000 {
        let mut data = vec![0; usize::try_from(random.below(80)).expect("small")];
        random.fill(&mut data);
        decode_any(&data);
    }
}
