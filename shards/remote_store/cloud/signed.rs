//! Sends the requests without a body that `object_store` lacks.

use http::{Method, StatusCode};
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};

use super::errors::Failure;
use super::wait;
use crate::backend::unavailable;

/// Adds the credentials to a request.
pub(super) type Sign = Box<dyn Fn(&mut HttpRequest) -> Result<(), Failure> + Send + Sync>;

pub(super) struct SignedClient {
    pub(super) http: HttpClient,
    pub(super) bucket_url: String,
    pub(super) sign: Sign,
}

impl SignedClient {
    /// `rest` follows the bucket's URL. Returns the status and the body of any response.
    pub(super) fn send(&self, method: Method, rest: &str) -> Result<(StatusCode, String), Failure> {
        let request = http::Request::builder().method(method).uri(self.bucket_url.clone() + rest);
        let request = request.body(HttpRequestBody::empty());
        let mut request = request.map_err(|error| Failure::of(&generic(error)))?;
        (self.sign)(&mut request)?;
        wait(async {
            let response = self.http.execute(request).await.map_err(generic)?;
            let status = response.status();
            let body = response.into_body().bytes().await.map_err(generic)?;
            Ok((status, String::from_utf8_lossy(&body).into_owned()))
        })
    }

    /// Deletes an object, if it exists.
    pub(super) fn delete(&self, key: &str) -> Result<(), Failure> {
        let path = String::from_iter(key.split('/').map(|name| format!("/{}", encode(name))));
        let (status, body) = self.send(Method::DELETE, &path)?;
        let failure = Failure::of_response(status, &body);
        if status.is_success() || failure.is_missing_object() { Ok(()) } else { Err(failure) }
    }
}

/// Escapes a name in a path, or a value in a query.
pub(super) fn encode(text: &str) -> String {
    String::from_iter(form_urlencoded::byte_serialize(text.as_bytes())).replace('+', "%20")
}

pub(super) fn generic(cause: impl ToString) -> object_store::Error {
    object_store::Error::Generic { store: "bucket", source: Box::new(unavailable(cause)) }
}
