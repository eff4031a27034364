//! A replica that moves between two replica managers.

use base::{Duration, Token};
use commitlog::ReadRequest;
use shard_messages::{Message, Progress};

use super::*;
use crate::mail::Requester;
use crate::replicas::Mobility;

fn move_replica(source: &mut Fixture, target: &mut Fixture) {
    let cx = &mut source.shard.cx();
    assert_eq!(source.replicas.mobility(cx, key(0)), Mobility::Free);
    let adopt = |_: &mut Context<'_>, it| target.replicas.adopt(&mut target.shard.cx(), it);
    source.replicas.release(cx, key(0), ME, adopt);
}

/// Runs some sweeps of both shards, but no I/O. Returns the source's replies to the home shard.
fn exchange(source: &mut Fixture, target: &mut Fixture) -> Vec<Reply> {
    let mut replies = Vec::new();
    for _ in 0..4 {
        for it in [&mut *source, &mut *target] {
            it.shard.now.mono = it.shard.now.mono + Duration::from_millis(50);
            it.replicas.on_time(&mut it.shard.cx());
        }
        while let Some(message) = source.shard.mail.next_local() {
            match message {
                Message::Request { id, body } => {
                    let from = Requester { shard: ME, id };
                    target.replicas.handle_request(&mut target.shard.cx(), from, body);
                }
                Message::Reply { body: Reply::Progress(Progress::Append(_)), .. } => {}
                Message::Reply { body, .. } => replies.push(body),
                other => panic!("{other:?}"),
            }
        }
        while let Some((id, reply)) = target.shard.reply() {
            source.replicas.on_forwarded_reply(&mut source.shard.cx(), Token::from_bits(id), reply);
        }
    }
    replies
}

#[test]
fn a_forwarded_append_keeps_its_memory_until_it_is_stored_and_can_then_time_out() {
    let (source, target) = (&mut Fixture::new(1), &mut Fixture::new(0));
    source.set_leader(&[1, 2], 1, 1);
    source.run();
    move_replica(source, target);
    source.produce(0, 1, batch(b"forwarded"));
    let replies = exchange(source, target);
    assert!(replies.is_empty(), "{replies:?}");

    target.run();
    let replies = exchange(source, target);
    let [Reply::Progress(Progress::Parked { released_bytes })] = replies[..] else {
        panic!("{replies:?}")
    };
    assert_eq!(released_bytes, batch(b"forwarded").len());

    source.request(1, Request::Expire);
    let replies = exchange(source, target);
    let [Reply::Append(result)] = &replies[..] else { panic!("{replies:?}") };
    assert_eq!(result.partitions[0].error, ErrorCode::REQUEST_TIMED_OUT);
    assert_eq!([source, target].map(|it| it.replicas.parked_requests()), [0, 0]);
}

#[test]
fn the_reads_of_a_share_partition_and_of_the_log_itself_count_as_its_work() {
    let mut test = Fixture::with_bombs(2);
    let token = test.replicas.logs().find(key(0)).unwrap();
    let worked =
        |test: &Fixture| Vec::from_iter(test.replicas.take_work(0..usize::MAX).map(|it| it.0));
    assert_eq!(test.replicas.take_work(1..test.replicas.slot_count()).count(), 1);
    assert_eq!((worked(&test), worked(&test)), (vec![token], vec![]));

    // A search reads the log as a compaction does.
    test.search(1, 1);
    test.run();
    assert_eq!(worked(&test), [token]);

    let request =
        ReadRequest { offset: Offset(0), up_to: Offset(1), bytes_max: 1, at_least_one: true };
    test.replicas.share_logs().read(&mut test.shard.cx(), token, request).unwrap();
    assert_eq!(worked(&test), [token]);
}
