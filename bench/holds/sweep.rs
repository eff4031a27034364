//! Measures one request after the other, and prints a row for each.

use std::cmp::Reverse;
use std::fmt::Debug;
use std::thread;
use std::time::Duration;

use client::{Client, ClientSettings};
use protocol::{ErrorCode, Request};

use super::bystander::Bystander;
use super::turns::Turns;
use crate::machine::pin_client;
use crate::servers::Server;

/// The work that a request leaves behind counts for its row, until the shards have had no long turn
/// for this time. Later work counts for the next row.
const QUIET_TIME: Duration = Duration::from_millis(150);
const LONG_TURN: Duration = Duration::from_millis(2);
const QUIET_ATTEMPTS_MAX: usize = 20;
const WORST_ROWS: usize = 5;
const HEADER: &str = "| Request | Data shard, ms | Quorum shard, ms | Bystander's p99, ms \
                      | Bystander's longest wait, ms |\n|---|--:|--:|--:|--:|";

pub(super) struct Sweep<'a> {
    pub(super) client: Client,
    /// The number of partitions, groups, tasks and users.
    pub(super) size: usize,
    /// The error that the next request must get, if any.
    pub(super) expected_error: Option<ErrorCode>,
    turns: Turns,
    bystander: Bystander,
    /// With the bystander's longest wait.
    rows: Vec<(Duration, String)>,
    print: &'a mut dyn FnMut(&str),
}

impl<'a> Sweep<'a> {
    pub(super) fn new(
        server: &Server,
        size: usize,
        print: &'a mut dyn FnMut(&str),
    ) -> Result<Self, String> {
        let address = &server.address().to_string();
        // Opening 10,000 logs can outlast the default timeout.
        let settings = &ClientSettings::default().with_timeout(Duration::from_secs(120));
        // Otherwise building a request would preempt the data shard, and delay the bystander.
        pin_client();
        let bystander = Bystander::start(Client::open(address, settings)?)?;
        let mut client = Client::open(address, settings)?;
        let turns = Turns::start(server, &mut client)?;
        // The shards adopt the log level within this time.
        thread::sleep(QUIET_TIME);
        print(HEADER);
        Ok(Self { client, size, expected_error: None, turns, bystander, rows: Vec::new(), print })
    }

    pub(super) fn measure<R: Request<Response: Debug>>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, String> {
        let response = self.call(version, request)?;
        self.report(&format!("{} v{version}", R::API_KEY))?;
        Ok(response)
    }

    /// Checks the error codes, because a refused request would be fast for the wrong reason.
    pub(super) fn call<R: Request<Response: Debug>>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, String> {
        let response = self.client.call_at(version, request)?;
        let expected = self.expected_error.take().map(|it| format!("{it:?}"));
        let (text, none) = (format!("{response:?}"), format!("{:?}", ErrorCode::NONE));
        let errors = || text.split("error_code: ").skip(1).filter(|it| !it.starts_with(&none));
        let is_expected = |it: &str| expected.as_ref().is_some_and(|code| it.starts_with(code));
        match (errors().find(|it| !is_expected(it)), &expected) {
            (Some(rest), _) => Err(format!("{} failed with {rest:.200}", R::API_KEY)),
            (None, Some(code)) if errors().next().is_none() => {
                Err(format!("{} did not fail with {code}", R::API_KEY))
            }
            (None, _) => Ok(response),
        }
    }

    /// Prints the longest turns and the bystander's waits since the previous row.
    pub(super) fn report(&mut self, label: &str) -> Result<(), String> {
        let (turns, waits) = self.await_quiet()?;
        let [data, quorum, p99, longest] = [turns[0], turns[1], waits[0], waits[1]].map(cell);
        let row = format!("| {label} | {data} | {quorum} | {p99} | {longest} |");
        (self.print)(&row);
        self.rows.push((waits[1], row));
        Ok(())
    }

    /// Sends the requests of `rows` on another connection.
    pub(super) fn through(
        &mut self,
        client: Client,
        rows: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let usual = std::mem::replace(&mut self.client, client);
        let result = rows(self);
        self.client = usual;
        result
    }

    /// Leaves what has happened since the previous row out of the next.
    pub(super) fn skip(&mut self) -> Result<(), String> {
        self.await_quiet().map(drop)
    }

    /// Prints the rows with the longest waits again.
    pub(super) fn summarize(&mut self) {
        self.rows.sort_by_key(|(wait, _)| Reverse(*wait));
        (self.print)(&format!("\nThe longest waits:\n\n{HEADER}"));
        self.rows.iter().take(WORST_ROWS).for_each(|(_, row)| (self.print)(row));
    }

    /// The longest turn of each shard, and the bystander's p99 and longest wait.
    fn await_quiet(&mut self) -> Result<([Duration; 2], [Duration; 2]), String> {
        let mut longest = [Duration::ZERO; 2];
        for _ in 0..QUIET_ATTEMPTS_MAX {
            thread::sleep(QUIET_TIME);
            let turns = self.turns.take_longest()?;
            longest = [0, 1].map(|shard| longest[shard].max(turns[shard]));
            if turns.iter().all(|it| *it < LONG_TURN) {
                break;
            }
        }
        Ok((longest, self.bystander.take_waits()?))
    }
}

fn cell(time: Duration) -> String {
    if time.is_zero() { "< 1".to_owned() } else { format!("{:.1}", time.as_secs_f64() * 1e3) }
}
