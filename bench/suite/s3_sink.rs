//! Accepts the uploads and deletions of the S3 API on a loopback port, and discards the data.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;

const BUFFER_BYTES: usize = 256 << 10;
/// Serves as the start of a multipart upload, as its completion, and as an empty list of uploads.
const DOCUMENT: &str = "<Result><UploadId>1</UploadId><ETag>1</ETag></Result>";

/// Serves until the process exits. Returns the port.
pub(super) fn start() -> io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            thread::spawn(move || serve(&socket));
        }
    });
    Ok(port)
}

fn serve(mut socket: &TcpStream) -> io::Result<()> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, socket);
    loop {
        let lines = (&mut input).lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let Some(request) = head.first() else { return Ok(()) };
        let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        io::copy(&mut (&mut input).take(length.unwrap_or(0)), &mut io::sink())?;
        let has_document = request.starts_with("POST") || request.starts_with("GET");
        let body = if has_document { DOCUMENT } else { "" };
        let head = format!("HTTP/1.1 200 OK\r\netag: 1\r\ncontent-length: {}\r\n\r\n", body.len());
        socket.write_all((head + body).as_bytes())?;
    }
}
