//! The Prometheus endpoint of hubs and agents. Only this crate uses `prometheus-client`.
//!
//! A process implements [`Exporter`], which writes its metrics during each scrape. The text is streamed to the client while it
//! is written, so a scrape needs neither a registry of all series nor a buffer for the response. Events that are not part of
//! any state are recorded in [`Counters`], [`Gauges`], [`Histograms`] and [`Peak`].

mod exposition;
mod families;
mod listener;
mod process;
mod scrapers;

pub use self::{
    exposition::{Exporter, Exposition, LimitUse, Samples, Value, encode},
    families::{Counters, GaugeGuard, Gauges, Histograms, Peak},
    listener::MetricsListener,
};
