//! Removes the notifications from a restored state, for a copy that runs beside the original hubs.
//!
//! A restored hub takes over the incidents and commit statuses of its backup, and would end those of the original.

use windlass_formats::json;
use windlass_hub_core::{
    Command, State,
    command::{ENVELOPE_OBJECTS_MAX, Part, Write},
    notifications::{NOTIFICATIONS_CONFIG_MAP, NotificationWrite},
};
use windlass_model::resource::Kind;

/// Returns the commands that empty the settings of every namespace, and forget everything that the services have or await.
pub(super) fn removals(state: &State) -> Vec<Command> {
    let settings = state.objects(Kind::ConfigMap, None).filter(|(key, _)| key.name.name == NOTIFICATIONS_CONFIG_MAP);
    let edits = settings.map(|(key, record)| {
        let mut object = record.value();
        json::remove(&mut object, &["data"]);
        let write = Write::Replace { key: key.clone(), part: Part::Main, body: object.to_string(), sealed: None };
        Command::Write { writes: vec![write] }
    });
    let writes: Vec<NotificationWrite> = state.notifications().records().filter_map(removal).collect();
    let batches = writes.chunks(ENVELOPE_OBJECTS_MAX).zip(state.notifications().progress().serial..);
    edits.chain(batches.map(|(writes, serial)| Command::Notifications { serial, writes: writes.to_vec() })).collect()
}

/// Returns the write that removes a record. The record of announced events stays, so that they are not announced again.
fn removal(record: NotificationWrite) -> Option<NotificationWrite> {
    use NotificationWrite::{Delivery, Incident, Message, Progress, Review, ReviewMarks, Subject, Thread};

    match record {
        Progress(_) | Subject(..) | Delivery(..) => None,
        Message(to, number, _) => Some(Message(to, number, None)),
        Thread(to, key, _) => Some(Thread(to, key, None)),
        Incident(subject, to, _) => Some(Incident(subject, to, None)),
        Review(_) => Some(Review(None)),
        ReviewMarks(subject, _) => Some(ReviewMarks(subject, None)),
    }
}
