//! Fetches that wait for more than one byte.

use base::{Instant, Token};
use io_api::SocketId;
use shard_messages::{
    FetchDelay, FetchParams, FetchSource, Message, ReadCause, SessionFetch, SessionPartition,
    SessionSlot, Tally,
};

use super::*;

const PARTITIONS: i32 = 20;

impl Fixture {
    /// Has a batch in each partition, and a consumer that waits for more.
    fn waiting(has_session: bool, tally: &Tally) -> Self {
        let mut test = Self::new(PARTITIONS);
        (0..PARTITIONS).for_each(|index| test.produce(index, 0, batch(b"a")));
        test.run();
        let (bytes_min, tally) = (tally.bytes_min(), Some(tally.clone()));
        let (mut params, until) = (fetch_params(PARTITIONS), Instant::FAR_FUTURE);
        params.mode.source = FetchSource::Leader;
        let changes = params.partitions.iter().zip(0..).map(|(&part, rank)| {
            (SessionSlot::new(rank), Some(SessionPartition { part, rank, known: None }))
        });
        let request = if has_session {
            Request::Session(SessionFetch {
                session: 1,
                changes: changes.collect(),
                mode: params.mode,
                cause: ReadCause::Arrival,
                bytes_min,
                tally,
                is_shared: true,
                stays_open: false,
                until,
            })
        } else {
            let (request, connection) = (Token::NONE, SocketId(Token::NONE));
            let delay = Some(FetchDelay { request, connection, tally, until });
            Request::Fetch(FetchParams { delay, ..params })
        };
        test.request(1, request);
        assert_eq!(test.updated_batches(), None);
        test
    }

    /// The batches in the update since the last call, if there was one.
    fn updated_batches(&mut self) -> Option<u32> {
        // The checks of `run` visit every log.
        for _ in 0..3 {
            self.replicas.end_of_turn(&mut self.shard.cx());
            self.finish_io();
        }
        let updates = std::iter::from_fn(|| self.shard.mail.next_local()).filter_map(|it| {
            Some(match it {
                Message::Reply { body: Reply::SessionUpdate(report), .. } => {
                    report.partitions.iter().map(|(_, it)| it.bytes).sum::<u32>()
                }
                Message::Request { body: Request::PartitionUpdates(updates), .. } => {
                    updates[0].partitions.iter().map(|it| it.bytes).sum()
                }
                _ => return None,
            })
        });
        updates.last().map(|bytes| bytes / batch_bytes())
    }
}

fn batch_bytes() -> u32 {
    batch(b"a").len() as u32
}

#[test]
fn an_append_visits_only_its_partition_until_all_owners_together_have_enough() {
    for (has_session, elsewhere) in [(false, 0), (true, 0), (false, 4), (true, 4)] {
        let tally = Tally::for_minimum(30 * batch_bytes()).unwrap();
        let mut test = Fixture::waiting(has_session, &tally);
        tally.add(u64::from(elsewhere * batch_bytes()));
        test.replicas.take_visits();
        for index in 1..10 - elsewhere {
            test.produce(index as i32 % 2, 0, batch(b"a"));
            assert_eq!((test.updated_batches(), test.replicas.take_visits()), (None, 1));
        }
        for expected in [Some(30 - elsewhere), None] {
            test.produce(0, 0, batch(b"a"));
            assert_eq!(test.updated_batches(), expected, "{has_session} {elsewhere}");
        }
    }
}

#[test]
fn an_error_ends_the_wait() {
    for has_session in [false, true] {
        let mut test =
            Fixture::waiting(has_session, &Tally::for_minimum(30 * batch_bytes()).unwrap());
        test.set_leader(&[1, 2], 2, 1);
        assert_eq!(test.updated_batches(), Some(PARTITIONS as u32 - 1), "{has_session}");
    }
}
