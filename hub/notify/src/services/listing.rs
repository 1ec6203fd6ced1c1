//! Asks a service which incidents of one installation are open, for hubs that have lost their own records.
//!
//! Templates can choose the key and the labels of an incident. Each incident therefore also carries its origin,
//! `INSTALLATION/RECIPIENT/KEY`, as a detail or an annotation that no template controls.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::percent;

use super::{
    exchange::{Failure, Request, STATE_BYTES_MAX, Transport},
    message::Message,
    settings::{Service, Settings},
};
use crate::INSTALLATION;

/// The name of the detail or the annotation with the origin.
pub(super) const ORIGIN: &str = "windlass_incident";
/// The number of items in one page, which is the most that PagerDuty and Opsgenie allow.
const PAGE_ITEMS: usize = 100;
/// The maximum number of pages of one list. PagerDuty allows no more.
const PAGES_MAX: usize = 100;
/// The maximum number of incidents in one listing. A later listing returns the others.
const FOUND_MAX: usize = 20_000;
/// The longest origin that is read. The names in a real one are shorter.
const ORIGIN_BYTES_MAX: usize = 2 << 10;

/// An incident that a service lists as open.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenIncident {
    pub recipient: String,
    /// The key of the problem, without the installation.
    pub key: String,
    /// The labels, deduplication key or alias that resolves the incident.
    pub identity: String,
}

/// The question to a service, and the part of the answer that has arrived.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    installation: String,
    /// The recipients and identities of the incidents that the hubs watch, which are left out.
    watched: BTreeSet<(String, String)>,
    found: BTreeSet<OpenIncident>,
}

impl Listing {
    #[must_use]
    pub fn new(installation: &str, watched: BTreeSet<(String, String)>) -> Self {
        Self { installation: installation.to_owned(), watched, found: BTreeSet::new() }
    }

    #[must_use]
    pub fn into_found(self) -> BTreeSet<OpenIncident> {
        self.found
    }

    pub(super) fn watches(&self, recipient: &str, identity: &str) -> bool {
        self.watched.contains(&(recipient.to_owned(), identity.to_owned()))
    }

    /// Adds an incident if its origin names this installation.
    pub(super) fn add(&mut self, origin: &str, identity: &str) {
        let own = origin.strip_prefix(&format!("{}/", percent::encode(&self.installation)));
        let Some((recipient, key)) = own.and_then(|rest| rest.split_once('/')) else { return };
        let recipient = percent::decode(recipient);
        let is_valid = origin.len() <= ORIGIN_BYTES_MAX && (1..=STATE_BYTES_MAX).contains(&identity.len());
        if is_valid && self.found.len() < FOUND_MAX && !self.watches(&recipient, identity) {
            self.found.insert(OpenIncident { recipient, key: key.to_owned(), identity: identity.to_owned() });
        }
    }
}

/// Returns the origin of the incident that a message is about.
pub(super) fn origin(message: &Message, recipient: &str) -> Option<String> {
    let (installation, key) = (message.labels.get(INSTALLATION)?, &message.incident.as_ref()?.key);
    Some(format!("{}/{}/{key}", percent::encode(installation), percent::encode(recipient)))
}

/// Adds the open incidents of a service to `listing`.
///
/// # Errors
/// Fails if the service may have further incidents. The reason contains no credentials.
pub async fn list_incidents(
    service: &Service,
    listing: &mut Listing,
    transport: &mut impl Transport,
) -> Result<(), Failure> {
    let listed = match &service.settings {
        Settings::Alertmanager(alertmanager) => alertmanager.list(listing, transport).await,
        Settings::Opsgenie(opsgenie) => opsgenie.list(listing, transport).await,
        Settings::PagerDuty(pagerduty) => pagerduty.list(listing, transport).await,
        _ => Ok(()),
    };
    listed.map_err(|failure| failure.redacted(service))
}

/// A list that a service returns in pages.
pub(super) struct PagedList<'a> {
    pub(super) server: &'a str,
    /// The request for the list. Its URL already has a query.
    pub(super) request: Request,
    /// The field of a response that contains the items.
    pub(super) field: &'a str,
}

impl PagedList<'_> {
    /// Returns the result of `select` for each item.
    pub(super) async fn read<T>(
        &self,
        transport: &mut impl Transport,
        select: impl Fn(&Value) -> T,
    ) -> Result<Vec<T>, Failure> {
        let (server, mut all) = (self.server, Vec::new());
        for _ in 0..PAGES_MAX {
            let url = format!("{}&limit={PAGE_ITEMS}&offset={}", self.request.url, all.len());
            let page = transport.request(Request { url, ..self.request.clone() }).await?.success(server)?;
            let items = page.get(self.field).and_then(Value::as_array).ok_or_else(|| no_list(server))?;
            all.extend(items.iter().take(PAGE_ITEMS).map(&select));
            if !page.get("more").and_then(Value::as_bool).unwrap_or(items.len() >= PAGE_ITEMS) {
                return Ok(all);
            }
        }
        Err(Failure::permanent(format!("{server} lists more than {} open items", PAGE_ITEMS * PAGES_MAX)))
    }
}

pub(super) fn no_list(server: &str) -> Failure {
    Failure::permanent(format!("the response of {server} is not a complete list; check that its URL allows reads"))
}
