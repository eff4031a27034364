//! Compares the direct decoders of Produce and Fetch with the generated ones.

use std::sync::LazyLock;

use base::Random;
use broker_codecs::{Fetch, Produce, ReplicaResponse};
use protocol::{
    ApiKey, FetchResponse, Message, ProduceRequest, Reader, RequestFrame, RequestHeader,
};
use schema::Schema;

use crate::mutate;
use crate::sample::{Shape, sample, schemas};

pub(crate) fn fuzz_message(random: &mut Random) -> bool {
    match random.below(3) {
        0 => {
            let (frame, mut flat) = (request(random, ApiKey::Produce), Produce::default());
            let expected = frame.body::<ProduceRequest>().map(Produce::from);
            assert_eq!(flat.decode(&frame).map(|()| flat), expected);
            expected.is_ok()
        }
        1 => {
            let (frame, mut flat) = (request(random, ApiKey::Fetch), Fetch::default());
            let expected = frame.body().map(|request| Fetch::of(&request, frame.version));
            assert_eq!(flat.decode(&frame).map(|()| flat), expected);
            expected.is_ok()
        }
        _ => {
            let (version, bytes) = body(random, ApiKey::Fetch, "Response");
            let (body, mut flat) = (Reader::new(bytes.into()), ReplicaResponse::default());
            let expected = FetchResponse::decode(&mut body.clone(), version).map(Into::into);
            assert_eq!(flat.decode(&body, version).map(|()| flat), expected);
            expected.is_ok()
        }
    }
}

fn request(random: &mut Random, key: ApiKey) -> RequestFrame {
    let (version, body) = body(random, key, "Request");
    let header = RequestHeader {
        request_api_key: key.code(),
        request_api_version: version,
        ..Default::default()
    };
    let header = header.to_bytes(key.request_header_version(version)).expect("a valid header");
    RequestFrame::decode([&header[..], &body].concat().into()).expect("the header is intact")
}

fn body(random: &mut Random, key: ApiKey, suffix: &str) -> (i16, Vec<u8>) {
    static SCHEMAS: LazyLock<Vec<Schema>> = LazyLock::new(|| schemas().expect("valid schemas"));
    let name = format!("{key}{suffix}");
    let schema = SCHEMAS.iter().find(|it| it.name() == name).expect("every API has schemas");
    let (first, last) = key.versions().expect("the API exists");
    let version = first + random.below((last - first + 1) as u64) as i16;
    let mut bytes = sample(random, schema, version, Shape::Mixed);
    if random.chance(80) {
        mutate(random, &mut bytes);
    }
    (version, bytes)
}
