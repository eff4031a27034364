//! Client properties, and the plain or encrypted streams that they describe.

use std::io::{self, IoSlice, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use config::Pairs;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use sasl::ClientMechanism;

use crate::error::{Error, ErrorKind, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// How to connect to brokers. The default is PLAINTEXT.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("{}", self.protocol())]
pub struct ClientSettings {
    tls: Option<Arc<ClientConfig>>,
    sasl: Option<Arc<dyn ClientMechanism>>,
    client_id: Option<String>,
    timeout: Option<Duration>,
    pub(crate) is_strict: bool,
}

impl ClientSettings {
    /// Reads `security.protocol`, `ssl.*`, `sasl.*` and `client.id`. With GSSAPI this re-executes
    /// the process, so call it early.
    pub fn from_properties(properties: &Pairs) -> Result<Self> {
        let protocol = properties.get("security.protocol").map_or("PLAINTEXT", |it| it.trim());
        let tls = match protocol.to_ascii_uppercase().as_str() {
            "PLAINTEXT" | "SASL_PLAINTEXT" => None,
            "SSL" | "SASL_SSL" => Some(tls::client_config(properties).map_err(invalid)?),
            _ => return Err(invalid(format!("unknown security.protocol {protocol:?}"))),
        };
        let sasl = login::client(properties).map_err(|cause| {
            match properties.get("sasl.mechanism").is_none_or(|it| it.trim().is_empty()) {
                true => invalid(cause).hint("sasl.mechanism is not set, and defaults to GSSAPI"),
                false => invalid(cause),
            }
        })?;
        Ok(Self { tls, sasl, client_id: properties.get("client.id").cloned(), ..Self::default() })
    }

    /// Uses credentials that are already loaded, such as those of a node.
    pub fn with_security(
        tls: Option<Arc<ClientConfig>>,
        sasl: Option<Arc<dyn ClientMechanism>>,
    ) -> Self {
        Self { tls, sasl, ..Self::default() }
    }

    /// Sets the request timeout, which must not be zero.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Rejects a response with bytes after its last field, which Kafka's clients ignore.
    pub fn strict(self) -> Self {
        Self { is_strict: true, ..self }
    }

    /// Sets the client id, unless the properties have one.
    pub fn with_default_client_id(self, id: &str) -> Self {
        Self { client_id: self.client_id.or_else(|| Some(id.to_owned())), ..self }
    }

    /// The request timeout.
    pub fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(DEFAULT_TIMEOUT)
    }

    /// The value of `security.protocol`.
    pub fn protocol(&self) -> &'static str {
        match (&self.sasl, &self.tls) {
            (None, None) => "PLAINTEXT",
            (None, Some(_)) => "SSL",
            (Some(_), None) => "SASL_PLAINTEXT",
            (Some(_), Some(_)) => "SASL_SSL",
        }
    }

    /// The trust and key stores, if the protocol has TLS.
    pub fn tls(&self) -> Option<Arc<ClientConfig>> {
        self.tls.clone()
    }

    pub(crate) fn sasl(&self) -> Option<&dyn ClientMechanism> {
        self.sasl.as_deref()
    }

    /// The configured client id.
    pub fn client_id(&self) -> Option<&str> {
        self.client_id.as_deref()
    }

    /// Opens a blocking stream and completes its TLS handshake.
    pub(crate) fn connect(&self, address: &str) -> Result<Stream> {
        let mut socket = self.connect_socket(address)?;
        let Some(config) = &self.tls else { return Ok(Stream::Plain(socket)) };
        let name = ServerName::try_from(host(address).to_owned()).map_err(invalid)?;
        let mut session = ClientConnection::new(Arc::clone(config), name).map_err(invalid)?;
        while session.is_handshaking() {
            let progress = session.complete_io(&mut socket);
            progress.map_err(|error| Error::from(error).context("TLS handshake"))?;
        }
        Ok(Stream::Tls(Box::new(StreamOwned::new(session, socket))))
    }

    fn connect_socket(&self, address: &str) -> io::Result<TcpStream> {
        let timeout = self.timeout().min(CONNECT_TIMEOUT);
        let mut socket = Err(io::Error::other("the host has no address"));
        for address in address.to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, timeout));
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(self.timeout()))?;
        socket.set_write_timeout(Some(self.timeout()))?;
        Ok(socket)
    }
}

/// `HOST:PORT`, with brackets around an IPv6 address.
pub fn join_address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The host of `HOST:PORT`, without the brackets of an IPv6 address.
pub(crate) fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

fn invalid(cause: impl ToString) -> Error {
    Error::new(ErrorKind::Settings, cause.to_string())
}

/// A plain or encrypted byte stream.
#[derive(Debug)]
pub enum Stream {
    /// PLAINTEXT or SASL_PLAINTEXT.
    Plain(TcpStream),
    /// SSL or SASL_SSL.
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => &stream.sock,
        }
    }

    /// Reads exactly `length` bytes. A socket fills the buffer without its being zeroed first.
    pub(crate) fn read_bytes(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(length);
        let read = match self {
            Self::Plain(socket) => socket.take(length as u64).read_to_end(&mut bytes)?,
            Self::Tls(_) => self.take(length as u64).read_to_end(&mut bytes)?,
        };
        if read == length { Ok(bytes) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read(buffer),
            // `StreamOwned` would write first, so a full send buffer would delay responses.
            Self::Tls(stream) => {
                while stream.conn.wants_read() && stream.conn.read_tls(&mut stream.sock)? > 0 {
                    stream.conn.process_new_packets().map_err(io::Error::other)?;
                }
                stream.conn.reader().read(buffer)
            }
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match self {
            Self::Plain(socket) => socket.write(bytes),
            Self::Tls(stream) => stream.conn.writer().write(bytes),
        }
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        match self {
            Self::Plain(socket) => socket.write_vectored(parts),
            Self::Tls(stream) => stream.conn.writer().write_vectored(parts),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Self::Tls(stream) = self {
            while stream.conn.wants_write() {
                stream.conn.write_tls(&mut stream.sock)?;
            }
        }
        Ok(())
    }
}
