//! Counts the error codes of responses.

use bytes::Bytes;
use protocol::{ApiKey, ErrorCode, Request};

use crate::peer_response::PeerResponse;

macro_rules! decoders {
    ($($request:ty,)*) => {
        &[$((<$request>::API_KEY, decode::<$request>)),*]
    };
}

const DECODERS: &[(ApiKey, Decoder)] = protocol::every_request!(decoders);

type Decoder = fn(&PeerResponse, &mut dyn FnMut(ErrorCode));

/// Visits the error codes of a response that exists only in its encoded form.
pub(crate) fn visit_encoded(response: &PeerResponse, visit: &mut dyn FnMut(ErrorCode)) {
    if let Some((_, decode)) = DECODERS.iter().find(|(key, _)| *key == response.api_key) {
        decode(response, visit);
    }
}

/// How often a response has each error. Any thread can count that.
#[derive(Debug, Default)]
pub struct ErrorTally(pub(crate) Vec<(ErrorCode, u64)>);

impl ErrorTally {
    /// The errors of a response.
    pub fn of<R: Request>(response: &R::Response) -> Self {
        let mut tally = Self::default();
        R::visit_error_codes(response, &mut |code| tally.add(code));
        tally
    }

    /// The errors of a length-prefixed response, which it decodes.
    pub fn of_frame(api: ApiKey, version: i16, frame: &Bytes) -> Self {
        let mut tally = Self::default();
        if let Ok(response) = PeerResponse::of_frame(api, version, frame) {
            visit_encoded(&response, &mut |code| tally.add(code));
        }
        tally
    }

    fn add(&mut self, code: ErrorCode) {
        match self.0.iter_mut().find(|(other, _)| *other == code) {
            Some((_, times)) => *times += 1,
            None => self.0.extend(code.is_error().then_some((code, 1))),
        }
    }
}

impl FromIterator<ErrorCode> for ErrorTally {
    fn from_iter<I: IntoIterator<Item = ErrorCode>>(codes: I) -> Self {
        let mut tally = Self::default();
        codes.into_iter().for_each(|code| tally.add(code));
        tally
    }
}

fn decode<R: Request>(response: &PeerResponse, mut visit: &mut dyn FnMut(ErrorCode)) {
    if let Ok(response) = response.decode::<R>() {
        R::visit_error_codes(&response, &mut visit);
    }
}
