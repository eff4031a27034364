//! ApiVersions, in a random version.

use base::Random;
use bytes::Bytes;
use protocol::{ApiVersionsRequest, ErrorCode};

use super::{decode_response, frame, version};
use crate::violation::{Violation, ensure};

#[derive(Clone, Debug)]
pub(crate) struct ApiVersions {
    version: i16,
}

impl ApiVersions {
    pub(crate) fn sample(random: &mut Random) -> Self {
        Self { version: version(random, 0..=4) }
    }

    pub(crate) fn build(&self, correlation_id: i32) -> Bytes {
        let request = ApiVersionsRequest {
            client_software_name: "sim".into(),
            client_software_version: "1".into(),
            ..ApiVersionsRequest::default()
        };
        frame(correlation_id, self.version, &request)
    }

    pub(crate) fn classify(&self, bytes: &Bytes) -> Result<(), Violation> {
        let response = decode_response::<ApiVersionsRequest>(bytes, self.version)?;
        ensure(response.error_code == ErrorCode::NONE && !response.api_keys.is_empty(), || {
            format!("ApiVersions returned {response:?}")
        })
    }
}
