//! Responses that a working server does not give, from a script on the loopback interface.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread::JoinHandle;

use super::*;

const KEYS: &str = "storage.aws.access.key.id=id storage.aws.secret.access.key=hunter2";

/// Answers requests without a body on a single connection, and returns their heads.
fn serve(script: &[(u16, &str)]) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let responses = Vec::from_iter(script.iter().map(|(status, body)| {
        format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    }));
    let server = std::thread::spawn(move || {
        let mut socket = BufReader::new(listener.accept().unwrap().0);
        drop(listener);
        Vec::from_iter(responses.iter().map(|response| {
            let lines = (&mut socket).lines().map(Result::unwrap);
            let head = lines.take_while(|it| !it.is_empty()).collect::<Vec<_>>().join("\n");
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
    let (url, _) = serve(&[(403, &error("AccessDenied"))]);
    assert_eq!(s3(&url, KEYS).inspect(), Ok(Inspection::ListingDenied));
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
