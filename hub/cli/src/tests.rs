//! Tests that run commands against a fake hub API on a loopback port.

mod agreement;
mod api;
mod commands;
mod failover;
mod forecasts;
mod helm;
mod migration;
mod notification_trials;
mod nouns;
mod offline;
mod operations;
mod pipelines;
mod render;
mod rollouts;
mod versions;

use std::{
    io::{self, Write},
    sync::{Arc, Mutex, PoisonError},
};

use crate::output::Output;

/// A writer that captures the output of stdout or stderr.
#[derive(Clone, Debug, Default)]
pub(crate) struct Captured(Arc<Mutex<Vec<u8>>>);

impl Captured {
    /// Returns everything that was written so far.
    pub(crate) fn text(&self) -> String {
        let bytes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns an [`Output`] for tests, with the captures of its stdout and stderr.
pub(crate) fn captured() -> (Output, Captured, Captured) {
    let (data, talk) = (Captured::default(), Captured::default());
    (Output::to(Box::new(data.clone()), Box::new(talk.clone())), data, talk)
}
