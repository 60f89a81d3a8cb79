//! A certificate that is replaced while its listener runs. If the new one is unusable, the previous one stays.

use std::fmt::Display;
use std::sync::{Mutex, PoisonError, RwLock};

/// The present certificate, in whatever form its listener needs.
#[derive(Debug)]
pub struct Renewable<C> {
    present: RwLock<C>,
    /// The error of the last attempt.
    failure: Mutex<Option<String>>,
}

impl<C: Clone> Renewable<C> {
    pub fn new(certificate: C) -> Self {
        Self { present: RwLock::new(certificate), failure: Mutex::default() }
    }

    pub fn get(&self) -> C {
        self.present.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Uses a certificate that was read again, and returns true. Logs an error only once, because callers keep trying.
    pub fn renew(&self, read: Result<C, impl Display>) -> bool {
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        match read.map_err(|error| error.to_string()) {
            Ok(certificate) => {
                *self.present.write().unwrap_or_else(PoisonError::into_inner) = certificate;
                *failure = None;
            }
            Err(error) if failure.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::warn!("there is no usable new certificate, so the previous one stays: {error}");
                *failure = Some(error);
            }
        }
        failure.is_none()
    }
}
