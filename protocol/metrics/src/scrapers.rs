//! Remembers the previous scrape of each Prometheus server, so that a counter that is new to it can start at zero.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use http::{HeaderMap, header::USER_AGENT};

/// The maximum number of remembered servers. The one that has not scraped for the longest time is forgotten first.
const SCRAPERS_MAX: usize = 16;
/// The time after which a server that has stopped scraping is forgotten. It is twice Prometheus' staleness period.
const SCRAPER_AGE_MAX: Duration = Duration::from_secs(600);
/// The header that Prometheus and compatible scrapers send. Other clients, such as curl, always get the current values.
const SCRAPE_HEADER: &str = "x-prometheus-scrape-timeout-seconds";

/// The address and `User-Agent` of a Prometheus server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScraperId(IpAddr, Vec<u8>);

impl ScraperId {
    /// Returns the identity of a request's client, or `None` if the client is not a Prometheus server.
    pub(crate) fn of(address: IpAddr, headers: &HeaderMap) -> Option<Self> {
        let agent = || headers.get(USER_AGENT).map(|agent| agent.as_bytes().to_vec()).unwrap_or_default();
        headers.contains_key(SCRAPE_HEADER).then(|| Self(address, agent()))
    }
}

/// The start time of each server's last complete scrape, with the exporter's memory.
#[derive(Debug, Default)]
pub(crate) struct Scrapers<M>(BTreeMap<ScraperId, (Instant, M)>);

impl<M: Clone> Scrapers<M> {
    pub(crate) fn previous(&mut self, id: Option<&ScraperId>, now: Instant) -> Option<(Instant, M)> {
        self.0.retain(|_, (at, _)| now.saturating_duration_since(*at) < SCRAPER_AGE_MAX);
        self.0.get(id?).cloned()
    }

    pub(crate) fn record(&mut self, id: ScraperId, started: Instant, memory: M) {
        self.0.insert(id, (started, memory));
        let oldest = self.0.iter().min_by_key(|(_, (at, _))| *at).map(|(id, _)| id.clone());
        if let Some(oldest) = oldest.filter(|_| self.0.len() > SCRAPERS_MAX) {
            self.0.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_and_the_idle_servers_are_forgotten() {
        let (mut scrapers, start) = (Scrapers::default(), Instant::now());
        let id = |number: u8| ScraperId([127, 0, 0, number].into(), Vec::new());
        let last = u8::try_from(SCRAPERS_MAX).unwrap();
        (0..=last).for_each(|number| scrapers.record(id(number), start + Duration::from_secs(number.into()), number));
        let mut memory = |number, now| scrapers.previous(Some(&id(number)), now).map(|(_, memory)| memory);
        assert_eq!(
            [memory(0, start), memory(1, start), memory(last, start + SCRAPER_AGE_MAX * 2)],
            [None, Some(1), None]
        );
    }
}
