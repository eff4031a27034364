//! Requests that the controller answers. Those of clients are passed on whole, and so are the
//! answers; others are the node's own, for the sake of a client's call.

use base::Token;
use bytes::Bytes;
use intercom::{QuorumReply, QuorumRequest, Reply, Request};
use network::Answer;
use protocol::{DecodeError, RequestFrame};

use crate::shard::{Io, Shard};

pub(crate) fn start(
    shard: &mut Shard,
    io: &mut Io<'_>,
    call: Token,
    frame: &RequestFrame,
) -> Result<(), DecodeError> {
    let request = QuorumRequest::Api(frame.clone(), shard.address_of(call));
    shard.ask_quorum(io, call, request, |shard, io, call, reply| match said(reply) {
        Ok(frame) => shard.answer_forwarded(io, call, frame),
        Err(sentence) => shard.refuse(io, call, &sentence),
    });
    Ok(())
}

/// Asks the controller for the sake of a call, which waits. [`response`] reads what comes back.
pub(crate) fn ask(shard: &mut Shard, io: &mut Io<'_>, call: Token, request: RequestFrame) {
    let request = QuorumRequest::Api(request, shard.address_of(call));
    let to = shard.setup.quorum;
    shard.ask(io, call, to, Request::Quorum(Box::new(request)));
}

/// What the controller responds to a request of this version.
///
/// # Errors
/// A sentence on why there is no response.
pub(crate) fn response<R: protocol::Request>(
    reply: Reply,
    version: i16,
) -> Result<R::Response, String> {
    let Reply::Quorum(reply) = reply else { unreachable!("answered by {reply:?}") };
    let answer = Answer::of_frame(R::API_KEY, version, &said(*reply)?);
    answer.and_then(|answer| answer.decode::<R>()).map_err(|error| error.to_string())
}

fn said(reply: QuorumReply) -> Result<Bytes, String> {
    let QuorumReply::Api(answer) = reply else {
        unreachable!("a request for the controller was answered by {reply:?}");
    };
    answer
}
