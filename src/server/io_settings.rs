//! The configs that choose the I/O backend, size buffers and pace cold reads.

use config::BrokerConfig;
use runtime::{Backend, SocketBuffers};

/// Kafka's value for leaving a buffer to the kernel.
const KERNEL_DEFAULT: i32 = -1;
/// The budget for receive chunks grows by this much per data shard, up to the limit below.
const RECEIVE_BYTES_PER_SHARD: usize = 15 << 20;
const RECEIVE_BYTES_MAX: usize = 128 << 20;

/// The node's budget for receive chunks.
pub(crate) fn receive_bytes_max(data_shards: usize) -> usize {
    (RECEIVE_BYTES_PER_SHARD * data_shards.max(1)).min(RECEIVE_BYTES_MAX)
}

/// `corelane.io.backend`, or `None` for `auto`, which [`runtime::probe`] resolves.
pub(crate) fn backend(config: &BrokerConfig) -> Option<Backend> {
    config.simple.corelane_io_backend.as_deref().and_then(Backend::from_name)
}

/// The sizes that are configured explicitly. Kafka's default of 100 KiB does not apply: any fixed
/// size turns off the kernel's autotuning, and caps a connection at a buffer per round trip.
pub(crate) fn socket_buffers(config: &BrokerConfig) -> SocketBuffers {
    let size = |key: &str, bytes: i32| {
        if bytes == KERNEL_DEFAULT || !config.is_set(key) {
            return None;
        }
        let size = usize::try_from(bytes).ok().filter(|bytes| *bytes > 0);
        if size.is_some() {
            tracing::info!("{key}={bytes} turns off TCP autotuning; -1 allows more throughput");
        } else {
            tracing::warn!("ignoring {key}={bytes}: expected a positive size or -1");
        }
        size
    };
    let simple = &config.simple;
    SocketBuffers {
        send_bytes: size("socket.send.buffer.bytes", simple.socket_send_buffer_bytes),
        receive_bytes: size("socket.receive.buffer.bytes", simple.socket_receive_buffer_bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<BrokerConfig, config::ConfigError> {
        let file = format!(
            "process.roles=controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
             listeners=CONTROLLER://127.0.0.1:2\ncontroller.quorum.voters=1@127.0.0.1:2\n{text}"
        );
        BrokerConfig::parse(file.as_bytes())
    }

    #[test]
    fn every_backend_can_be_named() {
        let named = |name: &str| parse(&format!("corelane.io.backend={name}"));
        for expected in Backend::ALL {
            assert_eq!(backend(&named(expected.name()).unwrap()), Some(expected));
        }
        assert_eq!(backend(&named("auto").unwrap()), None);
        assert_eq!(backend(&parse("").unwrap()), None);
        let error = named("uring").unwrap_err().to_string();
        assert!(error.contains("corelane.io.backend") && error.contains("io_uring"), "{error}");
    }

    #[test]
    fn only_explicit_positive_sizes_turn_off_autotuning() {
        for (text, send_bytes, receive_bytes) in [
            ("", None, None),
            ("socket.send.buffer.bytes=102400", Some(102_400), None),
            ("socket.send.buffer.bytes=-1\nsocket.receive.buffer.bytes=9000", None, Some(9_000)),
            ("socket.send.buffer.bytes=0\nsocket.receive.buffer.bytes=-2", None, None),
        ] {
            let expected = SocketBuffers { send_bytes, receive_bytes };
            assert_eq!(socket_buffers(&parse(text).unwrap()), expected, "{text}");
        }
    }
}
