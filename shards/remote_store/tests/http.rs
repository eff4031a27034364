//! Responses that a working server does not give, from a script on the loopback interface.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::thread::JoinHandle;

use super::*;

const KEYS: &str = "storage.aws.access.key.id=id storage.aws.secret.access.key=hunter2";

/// Responds to requests on a single connection, and returns their heads.
fn serve(script: &[(u16, &str)]) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let responses = Vec::from_iter(script.iter().map(|(status, body)| {
        let length = body.len();
        format!("HTTP/1.1 {status} X\r\netag: e\r\ncontent-length: {length}\r\n\r\n{body}")
    }));
    let server = std::thread::spawn(move || {
        let mut socket = BufReader::new(listener.accept().unwrap().0);
        drop(listener);
        Vec::from_iter(responses.iter().map(|response| {
            let lines = (&mut socket).lines().map(Result::unwrap);
            let head = lines.take_while(|it| !it.is_empty()).collect::<Vec<_>>().join("\n");
            if head.contains("expect: 100-continue") {
                socket.get_mut().write_all(b"HTTP/1.1 100 Continue\r\n\r\n").unwrap();
            }
            let length = head.lines().find_map(|it| it.strip_prefix("content-length: "));
            socket.read_exact(&mut vec![0; length.map_or(0, |it| it.parse().unwrap())]).unwrap();
            socket.get_mut().write_all(response.as_bytes()).unwrap();
            head
        }))
    });
    (url, server)
}

fn s3(url: &str, settings: &str) -> Store {
    let bucket = "storage.s3.bucket.name=b storage.s3.region=r storage.s3.endpoint.url";
    open(&format!("{BACKEND}.s3.S3Storage {bucket}={url} {settings}")).unwrap()
}

fn error(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Token>hunter2</Token></Error>")
}

#[test]
fn errors_have_a_kind_and_the_code_but_not_the_body() {
    for (status, code, kind) in [
        (404, "NoSuchKey", NotFound),
        (404, "NoSuchBucket", Unavailable),
        (403, "SignatureDoesNotMatch", Denied),
        (400, "ExpiredToken", Denied),
    ] {
        let (url, _) = serve(&[(503, &error("SlowDown")), (status, &error(code))]);
        assert!(!fails(s3(&url, KEYS).describe(&segment(1)), kind, code).contains("hunter2"));
    }
}

#[test]
fn an_inspection_fails_if_the_credentials_may_neither_list_nor_read() {
    let denial = error("AccessDenied");
    let (url, _) = serve(&[(403, &denial), (404, &error("NoSuchKey"))]);
    assert_eq!(s3(&url, KEYS).inspect(), Ok(Inspection::ListingDenied));
    let (url, _) = serve(&[(403, &denial), (403, &denial)]);
    fails(s3(&url, KEYS).inspect(), Denied, "s3:ListBucket");
}

#[test]
fn a_request_outlasts_more_than_three_refusals() {
    let slow_down = error("SlowDown");
    let (url, _) = serve(&[&[(503, &*slow_down); 5][..], &[(404, "")]].concat());
    fails(s3(&url, KEYS).describe(&segment(1)), NotFound, "404");
}

#[test]
fn every_store_gets_a_checksum_and_a_damaged_upload_is_sent_again() {
    let azure = "azure.AzureBlobStorage storage.azure.container.name=b \
        storage.azure.connection.string=BlobEndpoint=URL;AccountName=a;AccountKey=AA==";
    let gcs = "gcs.GcsStorage storage.gcs.bucket.name=b storage.gcs.endpoint.url=URL \
        storage.gcs.credentials.default=false";
    let s3 = format!(
        "s3.S3Storage storage.s3.bucket.name=b storage.s3.region=r \
         storage.s3.endpoint.url=URL {KEYS}"
    );
    for (is_built, backend, code) in [
        (true, &*s3, "BadDigest"),
        (cfg!(feature = "gcs"), gcs, "BadDigest"),
        (cfg!(feature = "azure"), azure, "Md5Mismatch"),
    ] {
        if !is_built {
            continue;
        }
        let (url, server) = serve(&[(400, &error(code)), (200, ""), (200, ""), (200, "")]);
        let store = open(&format!("{BACKEND}.{}", backend.replace("URL", &url))).unwrap();
        store.upload(&segment(1), &upload(&Bytes::from_static(b"abc"))).unwrap();
        let heads = server.join().unwrap();
        // The digest of "abc" from RFC 1321.
        let digest = "content-md5: kAFQmDzST7DWlj99KOF/cg==";
        assert!(heads[..2].iter().all(|it| it.contains(digest)), "{heads:?}");
        assert!(heads.iter().all(|it| it.contains("content-md5: ")), "{heads:?}");
        let is_signed = heads.iter().all(|it| it.contains("SignedHeaders=content-md5;"));
        assert_eq!(is_signed, backend == s3, "{heads:?}");
    }
}

#[test]
fn an_upload_that_is_refused_before_its_body_is_reported_as_denied() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut socket in listener.incoming().take(100).map(Result::unwrap) {
            BufReader::new(&socket).lines().map(Result::unwrap).find(String::is_empty);
            socket.write_all(b"HTTP/1.1 403 X\r\ncontent-length: 0\r\n\r\n").unwrap();
        }
    });
    fails(s3(&url, KEYS).upload(&segment(1), &upload(&log(12 * MIB))), Denied, "403");
}

#[cfg(feature = "azure")]
#[test]
fn azure_deletes_each_blob_with_a_request_of_its_own() {
    let missing = error("BlobNotFound");
    let (url, server) = serve(&[(202, ""), (404, &missing), (404, &error("ContainerNotFound"))]);
    let store = open(&format!(
        "{BACKEND}.azure.AzureBlobStorage storage.azure.container.name=b key.prefix=a+b/ \
         storage.azure.endpoint.url={url} storage.azure.sas.token=sig=hunter2"
    ));
    fails(store.unwrap().delete(&segment(1)), Unavailable, "ContainerNotFound");
    for (head, suffix) in server.join().unwrap().iter().zip([MANIFEST, INDEXES, LOG]) {
        let is_signed = head.contains(&format!("{suffix}?sig=hunter2 "));
        assert!(head.starts_with("DELETE /b/a%2Bb/a-topic-") && is_signed, "{head}");
    }
}

#[test]
fn a_deletion_that_a_policy_prevents_is_reported_as_denied() {
    let (url, _) = serve(&[(409, &error("ObjectLocked"))]);
    fails(s3(&url, KEYS).delete(&segment(1)), Denied, "ObjectLocked");
}

#[test]
fn a_silent_server_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let store = s3(&format!("http://{address}"), &format!("{KEYS} storage.s3.api.call.timeout=50"));
    fails(store.describe(&segment(1)), Unavailable, &format!("{address}: no answer in time"));
}

#[test]
fn https_to_a_server_without_tls_suggests_http() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().take(100).map(Result::unwrap) {
            socket.write_all(b"HTTP/1.1 400 X\r\n\r\n").unwrap();
            drop(std::io::copy(&mut socket, &mut std::io::sink()));
        }
    });
    let store = s3(&format!("https://{address}"), KEYS);
    let message = fails(store.describe(&segment(1)), Unavailable, "use http:// in its URL");
    assert!(message.contains(&format!("{address}: ")), "{message}");
}

#[test]
fn a_deletion_aborts_only_the_uploads_of_its_own_keys() {
    let stem = names::stem(&segment(1));
    let entry =
        |end, id| format!("<Upload><Key>{stem}{end}</Key><UploadId>{id}</UploadId></Upload>");
    let listing = format!("<List>{}{}</List>", entry(".log2", "other"), entry(LOG, "own"));
    let (done, forbidden) = ((204, ""), (403, ""));
    let (url, server) = serve(&[done, forbidden, done, (200, &listing), done, done]);
    s3(&url, KEYS).delete(&segment(1)).unwrap();
    let requests = server.join().unwrap();
    let prefix = format!("DELETE /b/{stem}");
    let deleted = requests.iter().filter_map(|it| it.strip_prefix(&prefix)?.split(' ').next());
    assert_eq!(Vec::from_iter(deleted), [MANIFEST, INDEXES, ".log?uploadId=own", LOG]);
}

#[test]
fn a_listing_follows_its_pages() {
    let id = segment(1).topic_id;
    let page = |topic, rest| {
        format!("<L><CommonPrefixes><Prefix>{topic}-{id}/</Prefix></CommonPrefixes>{rest}</L>")
    };
    let first = page("a", "<NextContinuationToken>next</NextContinuationToken>");
    let (url, server) = serve(&[(200, &first), (200, &page("b", ""))]);
    assert_eq!(s3(&url, KEYS).topics().unwrap(), [("a".into(), id), ("b".into(), id)]);
    assert!(server.join().unwrap()[1].contains("continuation-token=next"));
}

#[test]
fn a_credentials_file_is_reloaded_when_it_is_complete() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |id: &str| {
        let text = format!("aws.access.key.id={id}\nrsm.config.storage.aws.secret.access.key=s");
        fs::write(&file, text).unwrap();
    };
    write("first");
    let (url, server) = serve(&[(404, ""); 2]);
    let store = s3(&url, &format!("storage.aws.credentials.file={}", file.path().display()));
    for id in ["second", ""] {
        write(id);
        fails(store.describe(&segment(1)), NotFound, "404");
    }
    assert!(server.join().unwrap().iter().all(|it| it.contains("Credential=second/")));
}

#[test]
fn gcs_and_azure_send_their_credentials_or_name_their_feature() {
    let gcs = "gcs.GcsStorage storage.gcs.bucket.name=b storage.gcs.endpoint.url=URL \
        storage.gcs.credentials.json=";
    let azure = "azure.AzureBlobStorage storage.azure.container.name=b \
        storage.azure.connection.string=BlobEndpoint=URL;";
    for (is_built, backend, credentials, sent) in [
        (cfg!(feature = "gcs"), gcs, r#"{"access_token":"hunter2"}"#, "Bearer hunter2"),
        (cfg!(feature = "azure"), azure, "SharedAccessSignature=sig=hunter2", "?sig=hunter2"),
        (cfg!(feature = "azure"), azure, "AccountName=a;AccountKey=AA==", "SharedKey a:"),
    ] {
        let (url, server) = serve(&[(403, &error("Refused"))]);
        let store = open(&format!("{BACKEND}.{}{credentials}", backend.replace("URL", &url)));
        if !is_built {
            assert!(store.unwrap_err().contains(&format!("--features {}", &backend[..3])));
            continue;
        }
        let message = fails(store.unwrap().describe(&segment(1)), Denied, "Refused");
        let request = server.join().unwrap().remove(0);
        assert!(request.starts_with("GET /b/a") && request.contains(sent), "{request}");
        assert!(!message.contains("hunter2"));
    }
}
