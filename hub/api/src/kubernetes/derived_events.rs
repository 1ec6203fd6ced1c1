//! Adds the Events that are not stored to a list of Events: those of the newest writes, and those that are derived from the
//! status of the Application that the list selects, as for `kubectl describe`.

use windlass_decide::status::event_objects::unstored_events;
use windlass_formats::time::Millis;
use windlass_hub_core::{Change, ObjectKey, ObjectRecord, State};
use windlass_model::{manifest, resource::Kind};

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
    pub(crate) fn derived(&self, state: &State, recent: &[(Millis, Change)], now: Millis) -> DerivedEvents {
        let Self { namespace, selector, page, limit } = *self;
        if page.last.is_some() {
            return Vec::new();
        }
        let involved = namespace.or_else(|| selector.required_value("involvedObject.namespace"));
        let involved = involved.zip(selector.required_value("involvedObject.name"));
        let application = involved.map(|(namespace, name)| ObjectKey::new(Kind::Application, namespace, name));
        let mut events = DerivedEvents::new();
        for event in unstored_events(state, recent, application.as_ref(), now) {
            let key = ObjectKey::new(Kind::Event, manifest::namespace(&event), manifest::name(&event));
            events.push((key, ObjectRecord::unstored(&event)));
        }
        events.retain(|(key, _)| namespace.is_none_or(|namespace| key.name.namespace == namespace));
        events.retain(|(key, record)| selector.matches(key, record));
        if let Some(limit) = limit.filter(|_| !events.is_empty()) {
            let stored = page.objects(state, Kind::Event, namespace, page.after.as_ref());
            events.truncate(limit.saturating_sub(stored.filter(|(key, record)| selector.matches(key, record)).count()));
        }
        events
    }
}
