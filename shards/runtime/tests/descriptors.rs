//! Slices sent by a process with few file descriptors, and slices whose file goes away.

#![allow(clippy::disallowed_methods)] // These tests perform real I/O.

mod fixture;

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use bytes::Bytes;
use fixture::{listener, machine, next, start, stop, with_few_descriptors};
use io_api::{Event, FileRef, FileSlice, Part, SocketEffect};
use runtime::{Node, Settings};

/// More than the socket buffers of both sides take.
const RESPONSE_BYTES: usize = 30 << 20;

/// Writes `count` files that make up one response. Returns them and their joined content.
fn write_files(directory: &Path, count: usize) -> (Vec<FileRef>, Vec<u8>) {
    let mut all = Vec::new();
    let write = |index: usize| {
        let path = directory.join(index.to_string());
        let content = vec![index as u8; RESPONSE_BYTES / count];
        fs::write(&path, &content).expect("writes");
        all.extend_from_slice(&content);
        FileRef::new(path)
    };
    ((0..count).map(write).collect(), all)
}

/// Two cores that echo a request. To the request `F` they add all files and close the connection.
fn server(files: &[FileRef]) -> (Node, SocketAddr) {
    let length = (RESPONSE_BYTES / files.len()) as u32;
    let slice = |file: &FileRef| Part::File(FileSlice { file: file.clone(), position: 0, length });
    let slices: Vec<Part> = files.iter().map(slice).collect();
    let serve = move |event: &Event<u64>, effects: &mut io_api::Effects<u64>| {
        fixture::echo(event, effects);
        if let Event::Received { socket, bytes } = event
            && *bytes == Bytes::from_static(b"F")
        {
            effects.socket(SocketEffect::Send { socket: *socket, parts: slices.clone() });
            effects.socket(SocketEffect::Close { socket: *socket, flush: true });
        }
    };
    let (mut listen, address) = listener(2);
    let second_serve = serve.clone();
    let first = machine(move |now, event, effects| {
        serve(&event, effects);
        listen(now, event, effects);
    });
    let second = machine(move |_, event, effects| second_serve(&event, effects));
    (start(vec![first, second], Settings::default()), next(&address))
}

/// Returns once the response is queued.
fn request(mut stream: &TcpStream, request: u8) {
    stream.write_all(&[request]).expect("writes");
    stream.read_exact(&mut [0]).expect("the echo");
}

fn connect(address: SocketAddr, first_request: u8) -> TcpStream {
    let stream = fixture::connect(address);
    request(&stream, first_request);
    stream
}

fn response(mut stream: &TcpStream) -> Vec<u8> {
    let mut received = Vec::new();
    stream.read_to_end(&mut received).expect("reads");
    received
}

#[test]
fn a_response_may_span_more_files_than_the_process_can_open() {
    with_few_descriptors("many_files");
}

#[test]
#[ignore = "run with few descriptors by the test above"]
fn many_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let (files, content) = write_files(directory.path(), 300);
    let (node, address) = server(&files);
    let unread: Vec<_> = (0..10).map(|_| connect(address, b'F')).collect();
    assert!(response(&connect(address, b'F')) == content, "beside unread responses");
    assert!(response(&unread[0]) == content, "after its files were closed");

    let last = &files[299];
    last.revoke();
    last.close();
    fs::remove_file(last.path()).expect("removes");
    fs::write(last.path(), vec![0; RESPONSE_BYTES / 300]).expect("writes");
    let before_last = &content[..RESPONSE_BYTES / 300 * 299];
    assert!(response(&unread[1]) == before_last, "nothing of a file that reuses the name");
    stop(node);
}

#[test]
fn a_send_waits_for_a_descriptor() {
    with_few_descriptors("no_descriptor");
}

#[test]
#[ignore = "run with few descriptors by the test above"]
fn no_descriptor() {
    let directory = tempfile::tempdir().expect("a directory");
    let (files, content) = write_files(directory.path(), 2);
    let (node, address) = server(&files);
    let [waiting, _other_core, same_core] = [(); 3].map(|()| connect(address, b'E'));
    let taken: Vec<_> = std::iter::from_fn(|| fs::File::open("/dev/null").ok()).collect();
    request(&waiting, b'F');
    // This echo comes from a later turn than the first attempt to open the file.
    request(&same_core, b'E');
    drop(taken);
    assert!(response(&waiting) == content);
    stop(node);
}

#[test]
fn a_queued_slice_survives_the_removal_of_its_open_file_while_descriptors_are_plentiful() {
    let directory = tempfile::tempdir().expect("a directory");
    let (files, content) = write_files(directory.path(), 2);
    let (node, address) = server(&files);
    assert!(response(&connect(address, b'F')) == content, "this opens the files");
    let stream = connect(address, b'F');
    for file in &files {
        file.revoke();
        file.close();
        fs::remove_file(file.path()).expect("removes");
    }
    assert!(response(&stream) == content);
    stop(node);
}
