//! Asks a service which incidents of one installation are open, for hubs that have lost their own records.
//!
//! Templates can choose the key and the labels of an incident. Each incident therefore also carries its origin,
//! `INSTALLATION/TENANT/RECIPIENT/KEY`, as a detail or an annotation that no template controls. An incident from before
//! state version 8 has no origin, and is recognized by its default key.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::{json, percent};

use super::{
    exchange::{Failure, Request, STATE_BYTES_MAX, Transport},
    message::{IncidentAction, Message},
    settings::{Service, Settings},
};
use crate::{INSTALLATION, IncidentSubject};

/// The name of the detail or the annotation with the origin.
pub(super) const ORIGIN: &str = "windlass_incident";
/// The number of items in one page, which is the most that PagerDuty and Opsgenie allow.
const PAGE_ITEMS: usize = 100;
/// The maximum number of pages of one list. PagerDuty allows no more.
const PAGES_MAX: usize = 100;
/// The maximum size of the incidents in one listing.
const FOUND_BYTES_MAX: usize = 16 << 20;
/// The longest ID, key or origin that is read. A tenant can choose the server, and real ones are shorter.
const FIELD_BYTES_MAX: usize = 1 << 10;

/// An incident that a service lists as open.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenIncident {
    pub recipient: String,
    /// The key of the problem, without the installation.
    pub key: String,
    /// The labels, deduplication key or alias that resolves the incident.
    pub identity: String,
    /// Whether the incident names this installation. If not, it has no recipient, and may belong to any installation.
    pub has_origin: bool,
}

/// The question to a service, and the part of the answer that has arrived.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The names of the installation.
    installations: Vec<String>,
    /// The namespace of the settings, or an empty string for the central ones.
    tenant: String,
    /// The identities of the incidents that the hubs watch, each with its recipients. They are left out.
    watched: BTreeMap<String, BTreeSet<String>>,
    found: BTreeSet<OpenIncident>,
    /// The size of all incidents that were listed, including those without room.
    bytes: usize,
}

impl Listing {
    /// `watched` has the recipient and the identity of each incident to leave out.
    pub fn new(
        installations: &[String],
        tenant: Option<&str>,
        watched: impl IntoIterator<Item = (String, String)>,
    ) -> Self {
        let (installations, tenant) = (installations.to_vec(), tenant.unwrap_or_default().to_owned());
        let mut listing = Self { installations, tenant, ..Self::default() };
        for (recipient, identity) in watched {
            listing.watched.entry(identity).or_default().insert(recipient);
        }
        listing
    }

    #[must_use]
    pub fn into_found(self) -> BTreeSet<OpenIncident> {
        self.found
    }

    /// Returns whether the hubs watch an identity for any recipient.
    pub(super) fn watches(&self, identity: &str) -> bool {
        self.watched.contains_key(identity)
    }

    /// Adds an incident if its origin names this installation and tenant, or if it has no origin and the service lists it
    /// under a key of Windlass.
    pub(super) fn add(&mut self, origin: &str, listed_key: &str, identity: &str) {
        if origin.len() > FIELD_BYTES_MAX || !(1..=STATE_BYTES_MAX).contains(&identity.len()) {
            return;
        }
        if origin.is_empty() && is_bare_key(listed_key) && !self.watches(identity) {
            let (key, identity) = (listed_key.to_owned(), identity.to_owned());
            self.insert(OpenIncident { recipient: String::new(), key, identity, has_origin: false });
        }
        let fields: Vec<&str> = origin.splitn(4, '/').collect();
        let [name, tenant, recipient, key] = *fields.as_slice() else { return };
        if tenant != self.tenant || !self.installations.contains(&percent::decode(name)) {
            return;
        }
        let recipient = percent::decode(recipient);
        if self.watched.get(identity).is_none_or(|recipients| !recipients.contains(&recipient)) {
            self.insert(OpenIncident {
                recipient,
                key: key.to_owned(),
                identity: identity.to_owned(),
                has_origin: true,
            });
        }
    }

    fn insert(&mut self, incident: OpenIncident) {
        self.bytes +=
            size_of::<OpenIncident>() + incident.recipient.len() + incident.key.len() + incident.identity.len();
        self.found.extend((self.bytes <= FOUND_BYTES_MAX).then_some(incident));
    }
}

/// Returns whether `key` is the key of a problem without the name of an installation.
pub(super) fn is_bare_key(key: &str) -> bool {
    IncidentSubject::parse(key).is_some()
}

/// Returns a string of a listed item, or an empty one if it is too long.
pub(super) fn field(item: &Value, path: &[&str]) -> String {
    Some(json::text(item, path)).filter(|text| text.len() <= FIELD_BYTES_MAX).unwrap_or_default().to_owned()
}

/// Returns the origin of the incident that a message opens.
pub(super) fn origin(message: &Message, recipient: &str) -> Option<String> {
    let incident = message.incident.as_ref().filter(|incident| incident.action == IncidentAction::Open)?;
    let (installation, key) = (message.labels.get(INSTALLATION)?, &incident.key);
    let tenant = message.tenant.as_deref().unwrap_or_default();
    Some(format!("{}/{tenant}/{}/{key}", percent::encode(installation), percent::encode(recipient)))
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
    listed.map_err(|failure| failure.redacted(service))?;
    if listing.bytes > FOUND_BYTES_MAX {
        return Err(Failure::temporary("the service has more open incidents than one listing can contain"));
    }
    Ok(())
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
    Failure::permanent(format!(
        "the response of {server} is not a list, or is too large; check that its URL allows reads"
    ))
}
