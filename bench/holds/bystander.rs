//! A producer of small batches to a topic of its own, which sends one request at a time.

use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use admin_client::ClientAdmin;
use base::Offset;
use bytes::Bytes;
use client::Client;
use records::{BatchBuilder, Compression, NewRecord};

const TOPIC: &str = "bystander";
/// The pause after each response.
const INTERVAL: Duration = Duration::from_millis(2);

/// Its thread ends when it is dropped.
pub(super) struct Bystander {
    waits: Receiver<Result<Duration, String>>,
}

impl Bystander {
    pub(super) fn start(mut client: Client) -> Result<Self, String> {
        client.create_topic(TOPIC, 1, &[])?;
        let (batch, (sender, waits)) = (batch()?, mpsc::channel());
        thread::spawn(move || {
            loop {
                let start = Instant::now();
                let wait = client.produce(TOPIC, 0, batch.clone()).map(|_| start.elapsed());
                if sender.send(wait.map_err(|it| format!("the bystander failed: {it}"))).is_err() {
                    return;
                }
                thread::sleep(INTERVAL);
            }
        });
        Ok(Self { waits })
    }

    /// The p99 and the longest of the waits since the last call, including the one in progress.
    pub(super) fn take_waits(&mut self) -> Result<[Duration; 2], String> {
        let mut waits = self.waits.try_iter().collect::<Result<Vec<_>, _>>()?;
        waits.push(self.waits.recv().map_err(|error| error.to_string())??);
        waits.sort();
        Ok([99, 100].map(|percent| waits[(waits.len() * percent).div_ceil(100) - 1]))
    }
}

/// It is compressed, so that it shares the shard's budget for validation with other topics.
pub(super) fn batch() -> Result<Bytes, String> {
    let mut batch = BatchBuilder::new(Offset(0), Compression::Lz4);
    batch.append(&NewRecord { timestamp: now_ms()?, value: Some(&[0; 100]), ..Default::default() });
    Ok(batch.build().bytes().clone())
}

pub(super) fn now_ms() -> Result<i64, String> {
    Ok(UNIX_EPOCH.elapsed().map_err(|error| error.to_string())?.as_millis() as i64)
}
