//! `corelane produce`. One thread turns input into batches while another sends them.

mod batcher;
mod input;
mod lines;
mod sender;

use std::io::{self, IsTerminal};
use std::sync::mpsc;
use std::thread;

use base::{ProducerEpoch, ProducerId};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use client::Result;
use protocol::{InitProducerIdRequest, Str};
use records::Codec;

use self::batcher::{Batcher, Partitioner};
use self::input::LineFormat;
use self::sender::Sender;
use crate::error::{check, fatal};
use crate::report::{Report, counted};
use crate::session::{Route, Session};
use crate::{configs, parse, terminal};

const BATCH_BYTES_DEFAULT: usize = 512 << 10;
const QUEUED_ROUNDS_MAX: usize = 2;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The topic, which must exist.
    topic: String,
    #[command(flatten)]
    format: LineFormat,
    /// Write to this partition [default: by the key's hash, as the Java client does].
    #[arg(short, long, value_name = "INDEX")]
    partition: Option<i32>,
    /// Compress batches.
    #[arg(short = 'z', long, default_value = "none", value_name = "CODEC")]
    #[arg(value_parser = PossibleValuesParser::new(["none", "gzip", "snappy", "lz4", "zstd"])
        .try_map(|name| Codec::from_name(&name).ok_or("unknown codec")))]
    compression: Codec,
    /// Wait for all in-sync replicas, or only for the leader, which disables idempotence.
    #[arg(long, default_value = "all", value_parser = ["all", "1"])]
    acks: String,
    /// Do not use a producer id. A retry can then duplicate records.
    #[arg(long)]
    no_idempotence: bool,
    /// Largest batch before compression [default: 524288, or less to fit max.message.bytes].
    #[arg(long, value_name = "BYTES", value_parser = client::units::bytes_in(1..=64 << 20))]
    batch_size: Option<u32>,
}

impl Options {
    pub(crate) fn run(&self, session: &mut Session) -> Result<Report> {
        let topic = Str::from(&*self.topic);
        session.select(Some(&topic), self.partition.as_slice())?;
        let acks = if self.acks == "all" { -1 } else { 1 };
        let is_idempotent = acks == -1 && !self.no_idempotence;
        let producer = is_idempotent.then(|| init_producer(session)).transpose()?;
        let batch_bytes = self.batch_bytes(session, &topic)?;
        let partitions = &session.metadata.topic(&topic)?.partitions;
        let online = Vec::from_iter(partitions.iter().map(|it| it.leader_id >= 0));
        let count = online.len();
        let partitioner = Partitioner::new(online, self.partition, parse::now_ms() as usize);
        let (queue, rounds) = mpsc::sync_channel(QUEUED_ROUNDS_MAX);
        let (format, codec) = (self.format.clone(), self.compression);
        if io::stdin().is_terminal() {
            terminal::note("Type one record per line. Ctrl-D ends the input.");
        }
        let reader = thread::spawn(move || {
            let mut batcher = Batcher::new(partitioner, producer, codec, batch_bytes, queue);
            let result = input::read(&format, &mut batcher);
            batcher.flush();
            result
        });
        let mut sender = Sender::new(session, topic, count, acks, is_idempotent);
        // After a failed send the reader may be blocked on its input, so it is not joined.
        let result = sender.run(&rounds).and_then(|()| reader.join().expect("a panic aborts"));
        let records = counted(sender.acknowledged(), "record");
        let mut report = Report::default();
        report.is_json_only = true;
        report.field("topic", &*self.topic);
        report.field("acknowledged", sender.acknowledged());
        match result {
            Err(error) if error.is_retriable() => {
                report.fail(fatal(format!(
                    "{error}; {records} acknowledged, and others may still appear"
                )));
            }
            Err(error) => report.fail(fatal(format!("{error}; {records} acknowledged"))),
            Ok(()) if io::stderr().is_terminal() => {
                terminal::note(&format!("Produced {records} to {}.", self.topic));
            }
            Ok(()) => {}
        }
        Ok(report)
    }

    fn batch_bytes(&self, session: &mut Session, topic: &Str) -> Result<usize> {
        if let Some(bytes) = self.batch_size {
            return Ok(bytes as usize);
        }
        let limits = configs::of_topics(session, std::slice::from_ref(topic), "max.message.bytes")?;
        // Compression can enlarge a batch slightly.
        let limit = limits.get(topic).map_or(usize::MAX, |limit| limit - limit / 8);
        Ok(limit.min(BATCH_BYTES_DEFAULT))
    }
}

fn init_producer(session: &mut Session) -> Result<(ProducerId, ProducerEpoch)> {
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    session.write(Route::Any, &request, &|response, _| {
        check(response.error_code, &None).map_err(|it| it.context("cannot get a producer id"))?;
        Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
    })
}
