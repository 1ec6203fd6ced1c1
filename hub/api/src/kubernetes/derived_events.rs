//! Adds the Events that are derived from an Application's status to a list of that Application's Events, which is what
//! `kubectl describe` requests.

use windlass_decide::status::event_objects::derive_events;
use windlass_formats::{json, time::Millis};
use windlass_hub_core::{ObjectKey, ObjectRecord, State};
use windlass_model::resource::Kind;

use super::{paging::Page, selector::Selector};

/// The Events that follow the stored ones in a list.
pub(crate) type DerivedEvents = Vec<(ObjectKey, ObjectRecord)>;

/// The request for one page of a list of Events.
pub(crate) struct EventList<'a> {
    pub(crate) namespace: Option<&'a str>,
    pub(crate) selector: &'a Selector,
    pub(crate) page: &'a Page,
    pub(crate) limit: Option<usize>,
}

impl EventList<'_> {
    /// Returns the derived Events that the caller has selected and may read. They fill the last page up to its limit.
    pub(crate) fn derived(&self, state: &State, now: Millis) -> DerivedEvents {
        let Self { namespace, selector, page, limit } = *self;
        let involved = namespace.or_else(|| selector.required_value("involvedObject.namespace"));
        let involved = involved.zip(selector.required_value("involvedObject.name"));
        let Some((involved, name)) = involved.filter(|_| page.last.is_none()) else { return Vec::new() };
        let mut events = DerivedEvents::new();
        for event in derive_events(state, &ObjectKey::new(Kind::Application, involved, name), now) {
            let key = ObjectKey::new(Kind::Event, involved, json::text(&event, &["metadata", "name"]));
            events.push((key, ObjectRecord::unstored(&event)));
        }
        events.retain(|(key, record)| selector.matches(key, record));
        if let Some(limit) = limit.filter(|_| !events.is_empty()) {
            let stored = page.objects(state, Kind::Event, namespace, page.after.as_ref());
            events.truncate(limit.saturating_sub(stored.filter(|(key, record)| selector.matches(key, record)).count()));
        }
        events
    }
}
