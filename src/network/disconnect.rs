//! Which buffered requests still run after their client has disconnected.

use bytes::Bytes;
use protocol::{
    ApiKey, ConsumerGroupHeartbeatRequest, ProduceRequest, RequestFrame,
    ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest,
};

/// Whether a request runs although nobody reads its response. `index` is its place in the buffer.
///
/// A producer with `acks=0` and a consumer that closes in a hurry do not wait for responses. Kafka
/// handles one request after those in flight. More commits than that could overwrite the newer
/// ones of the client's next connection.
pub(crate) fn outlives_connection(index: usize, frame: &Bytes) -> bool {
    let Ok(frame) = RequestFrame::decode(frame.clone()) else { return false };
    match frame.api_key {
        Some(ApiKey::Produce) => frame.body::<ProduceRequest>().is_ok_and(|it| it.acks == 0),
        Some(ApiKey::OffsetCommit) => index == 0,
        Some(ApiKey::LeaveGroup) => true,
        // A negative epoch leaves the group.
        Some(ApiKey::ConsumerGroupHeartbeat) => {
            frame.body::<ConsumerGroupHeartbeatRequest>().is_ok_and(|it| it.member_epoch < 0)
        }
        Some(ApiKey::ShareGroupHeartbeat) => {
            frame.body::<ShareGroupHeartbeatRequest>().is_ok_and(|it| it.member_epoch < 0)
        }
        Some(ApiKey::StreamsGroupHeartbeat) => {
            frame.body::<StreamsGroupHeartbeatRequest>().is_ok_and(|it| it.member_epoch < 0)
        }
        _ => false,
    }
}

/// Whether a request that has started, but not yet taken effect, continues after a disconnect.
pub(crate) fn continues_after_disconnect(api: ApiKey) -> bool {
    matches!(api, ApiKey::Produce | ApiKey::OffsetCommit | ApiKey::LeaveGroup)
}

#[cfg(test)]
mod tests {
    use protocol::{JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest, Request};

    use super::*;

    fn frame<R: Request>(request: &R) -> Bytes {
        let frame = RequestFrame::of(1, None, *R::VERSIONS.end(), request);
        frame.expect("it encodes").to_bytes()
    }

    /// Whether it is kept as the first buffered request, and as a later one.
    fn kept<R: Request>(request: &R) -> [bool; 2] {
        [0, 1].map(|index| outlives_connection(index, &frame(request)))
    }

    #[test]
    fn unacknowledged_records_leaves_and_the_next_commit_are_kept() {
        for (acks, is_kept) in [(0, true), (1, false), (-1, false)] {
            assert_eq!(kept(&ProduceRequest { acks, ..Default::default() }), [is_kept; 2]);
        }
        for (member_epoch, is_kept) in [(-2, true), (-1, true), (0, false), (5, false)] {
            let all = [
                kept(&ConsumerGroupHeartbeatRequest { member_epoch, ..Default::default() }),
                kept(&ShareGroupHeartbeatRequest { member_epoch, ..Default::default() }),
                kept(&StreamsGroupHeartbeatRequest { member_epoch, ..Default::default() }),
            ];
            assert_eq!(all, [[is_kept; 2]; 3], "epoch {member_epoch}");
        }
        assert_eq!(kept(&LeaveGroupRequest::default()), [true; 2]);
        assert_eq!(kept(&OffsetCommitRequest::default()), [true, false]);
        assert_eq!(kept(&JoinGroupRequest::default()), [false; 2]);
        assert!(!outlives_connection(0, &Bytes::from_static(&[0, 13, 0])));
    }
}
