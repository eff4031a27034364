//! A real S3 server on the loopback interface.

use harness::{Bucket, Link, S3Server};

use super::*;

fn start() -> (Bucket, S3Server) {
    let bucket = Bucket::create(&std::env::temp_dir()).unwrap();
    let server = S3Server::start(&bucket).unwrap();
    (bucket, server)
}

fn store(server: &S3Server, settings: &str) -> Store {
    let (bucket, url) = (Bucket::NAME, server.endpoint());
    let (id, secret) = (S3Server::ACCESS_KEY, S3Server::SECRET_KEY);
    let common = format!(
        "{BACKEND}.s3.S3Storage storage.s3.bucket.name={bucket} storage.s3.region=us-east-1 \
         storage.s3.endpoint.url={url} storage.s3.multipart.upload.part.size=5242880 \
         storage.aws.access.key.id={id} storage.aws.secret.access.key={secret}"
    );
    open(&format!("{common} {settings}")).unwrap()
}

#[test]
#[ignore = "needs rclone; `cargo xtask test` runs it"]
fn segments_round_trip_in_one_part_or_several() {
    let ((bucket, server), keys) = (start(), tempfile::tempdir().unwrap());
    for (settings, size) in [
        ("key.prefix=a=1/b- storage.s3.storage.class=STANDARD_IA", 61),
        ("key.prefix=whole/", 5 * MIB),
        ("key.prefix=zstd/ compression.enabled=true storage.aws.checksum.check.enabled=true", MIB),
        (&encryption(keys.path(), "k", 0), 10 * MIB + 1),
    ] {
        check_life_cycle(&store(&server, settings), size);
        assert!(bucket.objects("").is_empty());
    }
}

#[test]
#[ignore = "needs rclone; `cargo xtask test` runs it"]
fn failures_name_their_cause() {
    let (bucket, server) = start();
    write_damaged(&bucket.path());
    let objects = bucket.objects("");
    let wrong = |setting| store(&server, setting).inspect();
    fails(wrong("storage.aws.secret.access.key=wrong"), Denied, "SignatureDoesNotMatch");
    fails(wrong("storage.s3.bucket.name=other"), Unavailable, "NoSuchBucket");
    let (store, log) = (store(&server, ""), log(6 * MIB));
    let short = store.upload_from(&segment(2), &upload(&log), 7 << 20, &mut &log[..]);
    fails(short, NotFound, "cannot read the source");
    assert_eq!(bucket.objects(""), objects);
    server.set_link(Link::Down);
    let limited = self::store(&server, "storage.s3.api.call.timeout=500");
    fails(limited.delete(&segment(2)), Unavailable, "cannot delete s3://tiered/a-topic");
    server.set_link(Link::Up);
    check_damaged(&store);
}
