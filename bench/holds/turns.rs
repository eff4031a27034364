//! Reads the CPU time of long turns from a node's log. Other load on the machine hardly counts.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::time::Duration;

use client::{Client, succeeded};
use protocol::IncrementalAlterConfigsRequest;

use crate::servers::Server;

const BROKER_LOGGER: i8 = 8;

pub(super) struct Turns {
    log: BufReader<File>,
    /// The last line, until it is complete.
    line: String,
}

impl Turns {
    /// Makes the node log its long turns.
    pub(super) fn start(server: &Server, client: &mut Client) -> Result<Self, String> {
        let request = &mut IncrementalAlterConfigsRequest::default();
        set!(request, resources[it in ["1"]] {
            resource_type = BROKER_LOGGER; resource_name = it.into();
            configs[it in ["runtime"]] { name = it.into(); value = Some("TRACE".into()); }
        });
        for result in client.call_at(1, &*request)?.responses {
            succeeded("IncrementalAlterConfigs", result.error_code)?;
        }
        let log = File::open(server.log_file()).map_err(|it| format!("opening the log: {it}"))?;
        Ok(Self { log: BufReader::new(log), line: String::new() })
    }

    /// The longest turns of the data shard and of the quorum shard since the last call. The node
    /// logs none of under a millisecond.
    pub(super) fn take_longest(&mut self) -> Result<[Duration; 2], String> {
        let mut longest = [Duration::ZERO; 2];
        loop {
            self.log.read_line(&mut self.line).map_err(|it| format!("reading the log: {it}"))?;
            if !self.line.ends_with('\n') {
                return Ok(longest);
            }
            let line = std::mem::take(&mut self.line);
            if line.contains("log lines were dropped") {
                return Err("the node has dropped log lines".to_owned());
            }
            if let Some((_, fields)) = line.trim_end().split_once("long turn ") {
                let (shard, time) =
                    parse(fields).ok_or("the log has a malformed line about a long turn")?;
                longest[shard] = longest[shard].max(time);
            }
        }
    }
}

fn parse(fields: &str) -> Option<(usize, Duration)> {
    let (shard, micros) = fields.strip_prefix("shard=")?.split_once(" cpu_micros=")?;
    Some((shard.parse().ok()?, Duration::from_micros(micros.parse().ok()?)))
}
