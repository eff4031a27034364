//! Keeps using temporary credentials while their renewal fails.
//!
//! `object_store` renews them at least four minutes before they expire, and fails every request
//! if that fails.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use object_store::CredentialProvider;

use super::errors::Failure;

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// How long credentials remain valid after the provider has last returned them.
const VALIDITY_MIN: Duration = Duration::from_secs(240);
/// A failing renewal delays every request, so it is repeated only this often.
const RENEWAL_PAUSE: Duration = Duration::from_secs(30);

#[derive(derive_more::Debug)]
#[debug("{provider:?}")]
pub(super) struct CredentialFallback<T> {
    provider: Provider<T>,
    last: Mutex<Option<Last<T>>>,
}

struct Last<T> {
    credential: Arc<T>,
    valid_until: Instant,
    renew_at: Instant,
}

impl<T: Send + Sync + 'static> CredentialFallback<T> {
    pub(super) fn around(provider: &Provider<T>) -> Provider<T> {
        Arc::new(Self { provider: Arc::clone(provider), last: Mutex::default() })
    }
}

#[async_trait]
impl<T: Send + Sync> CredentialProvider for CredentialFallback<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let lock = || self.last.lock().expect("not poisoned");
        let started = Instant::now();
        if let Some(last) = lock().as_mut().filter(|it| started < it.valid_until) {
            if started < last.renew_at {
                return Ok(Arc::clone(&last.credential));
            }
            // Other threads would queue behind this one, and then each try in turn.
            last.renew_at = last.valid_until;
        }
        let result = self.provider.get_credential().await;
        let (mut last, now) = (lock(), Instant::now());
        match (result, last.as_mut().filter(|it| now < it.valid_until)) {
            (Ok(credential), _) => {
                let (valid_until, renew_at) = (started + VALIDITY_MIN, started);
                *last = Some(Last { credential: Arc::clone(&credential), valid_until, renew_at });
                Ok(credential)
            }
            (Err(error), Some(last)) => {
                last.renew_at = now + RENEWAL_PAUSE;
                let error = Failure::of(&error).error;
                tracing::warn!(%error, "cannot renew the credentials of the object store");
                Ok(Arc::clone(&last.credential))
            }
            (Err(error), None) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::task::{Context, Waker};

    use super::*;
    use crate::cloud::signed::generic;
    use crate::cloud::wait;

    /// Only its second call succeeds.
    #[derive(Debug, Default)]
    struct Service(AtomicU32);

    #[async_trait]
    impl CredentialProvider for Service {
        type Credential = u32;

        async fn get_credential(&self) -> object_store::Result<Arc<u32>> {
            let call = self.0.fetch_add(1, Ordering::Relaxed) + 1;
            if call == 2 { Ok(Arc::new(call)) } else { Err(generic("down")) }
        }
    }

    #[derive(Debug)]
    struct Silent;

    #[async_trait]
    impl CredentialProvider for Silent {
        type Credential = u32;

        async fn get_credential(&self) -> object_store::Result<Arc<u32>> {
            std::future::pending().await
        }
    }

    #[test]
    fn only_one_request_waits_for_a_renewal() {
        let (now, provider) = (Instant::now(), Arc::new(Silent));
        let last = Last { credential: Arc::new(1), valid_until: now + VALIDITY_MIN, renew_at: now };
        let fallback = CredentialFallback { provider, last: Mutex::new(Some(last)) };
        let context = &mut Context::from_waker(Waker::noop());
        let mut requests = [fallback.get_credential(), fallback.get_credential()];
        assert_eq!(
            requests.each_mut().map(|it| it.as_mut().poll(context).is_ready()),
            [false, true]
        );
    }

    #[test]
    fn a_failed_renewal_keeps_the_credentials_while_they_are_valid() {
        let service = Arc::new(Service::default());
        let fallback = CredentialFallback { provider: service.clone(), last: Mutex::default() };
        let get = || wait(fallback.get_credential()).ok().map(|it| *it);
        assert_eq!([get(), get(), get(), get()], [None, Some(2), Some(2), Some(2)]);
        assert_eq!(service.0.load(Ordering::Relaxed), 3, "the last request did not wait for it");
        fallback.last.lock().unwrap().as_mut().unwrap().valid_until = Instant::now();
        assert_eq!(get(), None);
    }
}
