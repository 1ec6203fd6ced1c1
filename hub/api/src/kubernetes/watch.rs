//! Watches: a cursor over the event ring per client, read only as fast as the client reads.
//!
//! ```text
//! initial objects -> (bookmark) -> ring after the cursor -> wait for a revision, a bookmark's time or the end -> ...
//! ```
//!
//! The ring is the buffer of all watches, a few pieces aside. A client that does not read is cut once it is more than
//! [`BEHIND_MAX`] changes behind: it sees the answer end after what was sent, and watches again from the last
//! `resourceVersion` that it has seen; if that has left the ring by then, it gets 410 as an event and lists again.

use std::{collections::VecDeque, fmt::Write as _, sync::Arc, time::Duration};

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use windlass_hub_core::{
    Change, ChangeType, ObjectKey, ObjectRecord,
    access::{Identity, Rights},
    wording,
};
use windlass_hub_state::{events::Gone, replica::wall_clock};
use windlass_protocol::{ids::StateRevision, resource::FieldError};

use super::{
    encoded_events::{EncodedEvents, is_stored_text},
    object::View,
    pace::Pace,
    read::blocking,
    selector::Selector,
    table::{Header, Presentation},
};
use crate::{
    authorization::Policies,
    server::{
        concurrency::Permit,
        context::ApiContext,
        entry::{ApiServer, Asked},
        error::ApiError,
        media::{self, Form},
        route::Target,
    },
};

/// Changes that are written in one go.
const BATCH: usize = 100;
/// Changes of a kind that a client who does not read may be behind.
const BEHIND_MAX: usize = 1_000;
/// How often a client who does not read is looked after, and how long it may go on.
const STALLED_LOOK: Duration = Duration::from_secs(5);
const STALLED_TIME_MAX: Duration = Duration::from_secs(60);
/// Pieces that wait for the connection.
const PIECES: usize = 2;
/// Initial objects that are written in one go.
const INITIAL_BATCH: usize = 500;
/// Bytes of stored objects after which a batch ends, however few objects it has.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Shortest and longest time of a watch that names none: spread, so that clients do not come back together.
const DEFAULT_SECONDS: std::ops::Range<u64> = 1_800..3_600;

impl ApiServer {
    pub(crate) async fn watch(&self, asked: Asked, target: &Target) -> Result<Response<Body>, ApiError> {
        let query = &asked.query;
        let presentation = Presentation::new(target.kind, media::form(&asked.headers)?, query, wall_clock())?;
        let revision = query.revision()?.filter(|revision| *revision != StateRevision::ZERO);
        let initial = initial(&asked, revision)?;
        let pace = Pace::of(query)?;
        if let Some(revision) = revision {
            self.wait_for(revision).await?;
        }
        let limits = &self.context.limits;
        let seconds = DEFAULT_SECONDS.start + (DEFAULT_SECONDS.end - DEFAULT_SECONDS.start) * u64::from(spread()) / 256;
        let time = query.seconds("timeoutSeconds")?.filter(|time| !time.is_zero());
        let time = time.unwrap_or_else(|| Duration::from_secs(seconds)).min(limits.watch_time_max);
        let changes = self.context.replica.live().changes_of(target.kind);
        // Without a revision the newest is meant, with zero whatever there is.
        let from = if asked.query.get("resourceVersion").is_none() { None } else { Some(revision.unwrap_or_default()) };
        let (state, freshness) = self.read_state(from).await?;
        let mut selector = self.selector(&asked, target.kind, &state)?;
        target.name.iter().for_each(|name| selector.require_name(name));
        let mut watch = Watch {
            policies: Arc::clone(&self.policies),
            who: asked.identity.clone(),
            rights: Arc::clone(&asked.rights),
            context: self.context.clone(),
            presentation,
            selector,
            namespace: target.namespace.clone(),
            cursor: revision.unwrap_or_else(|| state.meta().revision),
            pending: VecDeque::new(),
            end_of_initial: false,
            header: Header::Present,
            bookmarks: query.flag("allowWatchBookmarks"),
            bookmarked_at: Instant::now(),
            changes,
            deadline: Instant::now() + time,
            stopping: asked.stopping.clone(),
            finished: false,
            encoded_events: Arc::clone(&self.encoded_events),
            pace,
            _permit: asked.permit.clone(),
        };
        match initial {
            Initial::None => {}
            Initial::Objects | Initial::ObjectsAndBookmark => {
                let namespace = target.namespace.as_deref();
                let objects = state.objects(target.kind, namespace);
                let matching = objects.filter(|(key, record)| watch.selector.matches(key, record));
                watch.pending = matching.map(|(key, record)| (key.clone(), Arc::clone(record))).collect();
                watch.cursor = state.meta().revision;
                watch.end_of_initial = initial == Initial::ObjectsAndBookmark;
            }
        }
        let (pieces, sent) = mpsc::channel(PIECES);
        tokio::spawn(watch.run(pieces));
        let events = futures::stream::unfold(sent, |mut sent: mpsc::Receiver<Bytes>| async move {
            let piece = sent.recv().await?;
            Some((Ok::<Bytes, std::convert::Infallible>(piece), sent))
        });
        let mut response = Response::new(Body::from_stream(events));
        *response.status_mut() = StatusCode::OK;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
        freshness.label(&mut response);
        Ok(response)
    }
}

/// What a watch begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Initial {
    /// Only what comes after a revision.
    None,
    /// Everything that is there.
    Objects,
    /// Everything that is there, and a bookmark that says so.
    ObjectsAndBookmark,
}

fn initial(asked: &Asked, revision: Option<StateRevision>) -> Result<Initial, ApiError> {
    let query = &asked.query;
    let (matching, sending) = (query.get("resourceVersionMatch"), query.get("sendInitialEvents"));
    let mut errors = Vec::new();
    let mut wrong = |message: &str| errors.push(FieldError::new("resourceVersionMatch", message));
    if sending.is_some() && matching != Some("NotOlderThan") {
        wrong("Forbidden: sendInitialEvents requires setting resourceVersionMatch to NotOlderThan");
    }
    if let Some(matching) = matching {
        if sending.is_none() {
            wrong("Forbidden: resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided");
        }
        if matching != "NotOlderThan" {
            wrong(&format!("Unsupported value: {matching:?}: supported values: \"NotOlderThan\""));
        }
        if query.get("continue").is_some() {
            wrong("Forbidden: resourceVersionMatch is forbidden when continue is provided");
        }
    }
    if !errors.is_empty() {
        return Err(ApiError::invalid_options("ListOptions", &errors));
    }
    Ok(match sending {
        Some("true" | "1" | "True") if query.flag("allowWatchBookmarks") => Initial::ObjectsAndBookmark,
        Some("true" | "1" | "True") => Initial::Objects,
        Some(_) => Initial::None,
        None if revision.is_some() => Initial::None,
        None => Initial::Objects,
    })
}

struct Watch {
    policies: Arc<Policies>,
    who: Identity,
    rights: Arc<Rights>,
    context: ApiContext,
    presentation: Presentation,
    selector: Selector,
    namespace: Option<String>,
    /// Everything up to here was sent or does not concern this watch.
    cursor: StateRevision,
    /// Initial objects that are still to be sent.
    pending: VecDeque<(ObjectKey, Arc<ObjectRecord>)>,
    /// The bookmark after the initial objects is still to be sent.
    end_of_initial: bool,
    header: Header,
    bookmarks: bool,
    bookmarked_at: Instant,
    changes: watch::Receiver<()>,
    deadline: Instant,
    stopping: CancellationToken,
    finished: bool,
    encoded_events: Arc<EncodedEvents>,
    pace: Pace,
    _permit: Option<Arc<Permit>>,
}

/// An event before it is written.
struct Event {
    kind: &'static str,
    key: ObjectKey,
    record: Arc<ObjectRecord>,
    /// Other watches get another text for this revision.
    is_private: bool,
}

impl Watch {
    /// Hands out pieces as fast as the client takes them, until the end or until the client is gone or too slow.
    async fn run(self, pieces: mpsc::Sender<Bytes>) {
        // Ends before `pieces` does: a client that sees the end finds its place free.
        let mut watch = self;
        loop {
            let piece = tokio::select! {
                piece = watch.next() => piece,
                () = pieces.closed() => return,
            };
            let Some(piece) = piece else { return };
            let Some(place) = watch.place(&pieces).await else { return };
            place.send(piece);
            watch.pace.sent(wall_clock());
        }
    }

    /// A place for the next piece; `None` when the client is gone, or does not read while much is happening.
    async fn place<'a>(&self, pieces: &'a mpsc::Sender<Bytes>) -> Option<mpsc::Permit<'a, Bytes>> {
        let begun = Instant::now();
        loop {
            tokio::select! {
                place = pieces.reserve() => return place.ok(),
                () = self.stopping.cancelled() => return None,
                () = tokio::time::sleep(STALLED_LOOK) => {}
            }
            let kind = self.presentation.kind;
            let behind = self.context.replica.live().with_events(|ring| ring.after(kind, self.cursor, BEHIND_MAX + 1));
            if behind.is_ok_and(|behind| behind.len() <= BEHIND_MAX) && begun.elapsed() < STALLED_TIME_MAX {
                continue;
            }
            tracing::debug!(plural = kind.info().plural, "a watch is cut: its client does not read");
            return None;
        }
    }

    /// The next lines; `None` ends the watch.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if self.finished {
                return None;
            }
            // Many changes may not concern this watch: others must get their turn meanwhile.
            tokio::task::consume_budget().await;
            match self.step().await {
                Ok(Some(chunk)) => return Some(chunk),
                Ok(None) => {}
                Err(error) => {
                    self.finished = true;
                    return Some(line("ERROR", &error.status().to_string()).into());
                }
            }
        }
    }

    async fn step(&mut self) -> Result<Option<Bytes>, ApiError> {
        if !self.pending.is_empty() {
            self.follow_rights()?;
            let count = batch_length(self.pending.iter().take(INITIAL_BATCH).map(|(_, record)| &**record));
            let batch = self
                .pending
                .drain(..count)
                .map(|(key, record)| Event { kind: "ADDED", key, record, is_private: false })
                .collect();
            return self.write(batch).await.map(Some);
        }
        if std::mem::take(&mut self.end_of_initial) {
            return Ok(Some(self.bookmark(&json!({"k8s.io/initial-events-end": "true"}))));
        }
        self.pace.wait().await;
        // Marked as seen before the ring is read: a change in between wakes the wait below at once.
        self.changes.borrow_and_update();
        let (mut changes, now) = self.read_ring()?;
        self.follow_rights()?;
        let count = batch_length(changes.iter().map(|change| &*change.object));
        self.pace.is_behind = changes.len() == BATCH || count < changes.len();
        changes.truncate(count);
        if changes.is_empty() {
            self.cursor = self.cursor.max(now);
            return self.wait().await;
        }
        let last = changes.last().map_or(now, |change| change.revision);
        let events: Vec<Event> = changes.iter().filter_map(|change| self.event(change)).collect();
        let chunk = if events.is_empty() { None } else { Some(self.write(events).await?) };
        self.cursor = self.cursor.max(last);
        Ok(chunk)
    }

    /// With other rights, what the client holds is wrong: 410 makes it list again.
    fn follow_rights(&mut self) -> Result<(), ApiError> {
        if self.rights.are_unlimited() {
            return Ok(());
        }
        let rights = self.policies.rights(&self.context.replica.state(), &self.who);
        if !Arc::ptr_eq(&rights, &self.rights) && !rights.are_same(&self.rights) {
            return Err(ApiError::expired("your permissions have changed: list again"));
        }
        self.rights = rights;
        self.selector.within = self.selector.within.as_ref().map(|_| self.view());
        Ok(())
    }

    fn view(&self) -> View {
        let ApiContext { replica, sealer, backend, .. } = &self.context;
        View::new(replica.state(), Arc::clone(&self.rights), Arc::clone(sealer), Arc::clone(backend))
    }

    /// Changes after the cursor, and the revision up to which that is everything if they are fewer than a batch.
    fn read_ring(&self) -> Result<(Vec<Arc<Change>>, StateRevision), ApiError> {
        let machine = self.context.replica.live();
        let kind = self.presentation.kind;
        let read = machine.with_events(|ring| {
            // The state is swapped under the ring's lock, so both tell of the same moment.
            let now = machine.state().meta().revision;
            ring.after(kind, self.cursor, BATCH).map(|changes| (changes, now))
        });
        read.map_err(|gone: Gone| ApiError::expired(gone.to_string()))
    }

    /// What a change means to this watch: an object may come into view or leave it.
    fn event(&self, change: &Change) -> Option<Event> {
        if self.namespace.as_ref().is_some_and(|namespace| *namespace != change.key.name.namespace) {
            return None;
        }
        let matches = |record: &ObjectRecord| self.selector.matches(&change.key, record);
        let before = change.previous.as_ref().is_some_and(|previous| matches(previous));
        let after = change.change != ChangeType::Deleted && matches(&change.object);
        let kind = match (before, after) {
            (false, false) => return None,
            (false, true) => "ADDED",
            (true, true) => "MODIFIED",
            (true, false) => "DELETED",
        };
        // What an object has become that has left the caller's sight is not told.
        let last_seen =
            change.previous.as_ref().filter(|_| !after && !self.selector.shows(&change.key, &change.object));
        let record =
            last_seen.map_or_else(|| Arc::clone(&change.object), |record| at_revision(record, change.revision));
        Some(Event { kind, key: change.key.clone(), record, is_private: last_seen.is_some() })
    }

    /// Sleeps until there may be something; a bookmark where one is due.
    async fn wait(&mut self) -> Result<Option<Bytes>, ApiError> {
        let every = self.context.limits.bookmark_every;
        let bookmark_at = self.bookmarked_at + every;
        tokio::select! {
            changed = self.changes.changed() => {
                self.finished = changed.is_err();
                Ok(None)
            }
            () = tokio::time::sleep_until(bookmark_at), if self.bookmarks => self.newest_bookmark().map(Some),
            () = tokio::time::sleep_until(self.deadline) => {
                self.finished = true;
                // Whoever comes back begins where this watch ended.
                self.bookmarks.then(|| self.newest_bookmark()).transpose()
            }
            () = self.stopping.cancelled() => {
                self.finished = true;
                Ok(None)
            }
        }
    }

    async fn write(&mut self, events: Vec<Event>) -> Result<Bytes, ApiError> {
        let presentation = self.presentation.at(wall_clock());
        let mut header = std::mem::replace(&mut self.header, Header::Absent);
        let encoded = Arc::clone(&self.encoded_events);
        if is_stored_text(&presentation) {
            let bytes = events.iter().map(|event| event.record.body.len() + 40).sum();
            let mut out = String::with_capacity(bytes);
            for event in &events {
                line_into(&mut out, event.kind, &wording::translate_object_text(presentation.kind, &event.record.body));
            }
            return Ok(out.into());
        }
        let tabled = presentation.form == Form::Table;
        let found: Option<Vec<Bytes>> =
            if tabled && header == Header::Present || events.iter().any(|event| event.is_private) {
                None
            } else {
                events.iter().map(|event| encoded.find(&presentation, &event.key, &event.record)).collect()
            };
        if let Some(found) = found {
            let mut out = Vec::with_capacity(found.iter().map(|text| text.len() + 40).sum());
            events.iter().zip(&found).for_each(|(event, text)| line_bytes(&mut out, event.kind, text));
            return Ok(out.into());
        }
        let view = self.view();
        let text = blocking(presentation.kind, move || {
            let mut out = Vec::new();
            for event in events {
                // Columns are said once, with the first row of a watch.
                let text = if tabled && header == Header::Present || event.is_private {
                    presentation.object(&view, &event.key, &event.record, header)?.into()
                } else {
                    encoded.make(&presentation, &view, &event.key, &event.record)?
                };
                header = Header::Absent;
                line_bytes(&mut out, event.kind, &text);
            }
            Ok(out)
        });
        text.await.map(Bytes::from)
    }

    /// A bookmark as far on as other kinds have come meanwhile.
    fn newest_bookmark(&mut self) -> Result<Bytes, ApiError> {
        let (changes, now) = self.read_ring()?;
        if changes.is_empty() {
            self.cursor = self.cursor.max(now);
        }
        Ok(self.bookmark(&Value::Null))
    }

    fn bookmark(&mut self, annotations: &Value) -> Bytes {
        self.bookmarked_at = Instant::now();
        let header = std::mem::replace(&mut self.header, Header::Absent);
        let object = self.presentation.bookmark(self.cursor, annotations, header);
        line("BOOKMARK", &object.to_string()).into()
    }
}

/// Returns how many of the records go into the next batch: at least one, if there is any.
fn batch_length<'a>(records: impl Iterator<Item = &'a ObjectRecord>) -> usize {
    let mut bytes = 0;
    let fits = |record: &&ObjectRecord| {
        let before = bytes;
        bytes += record.body.len() + record.sealed.as_ref().map_or(0, Vec::len);
        before < BATCH_BYTES_MAX
    };
    records.take_while(fits).count()
}

/// Without the uid by which newer details are found.
fn at_revision(record: &ObjectRecord, revision: StateRevision) -> Arc<ObjectRecord> {
    let mut value = record.value();
    windlass_protocol::json::set(&mut value, &["metadata", "resourceVersion"], json!(revision.to_string()));
    Arc::new(ObjectRecord { uid: String::new(), revision, body: value.to_string(), ..record.clone() })
}

fn line(kind: &str, object: &str) -> String {
    let mut text = String::with_capacity(object.len() + 40);
    line_into(&mut text, kind, object);
    text
}

fn line_into(text: &mut String, kind: &str, object: &str) {
    // Writing to a String cannot fail.
    let _ = writeln!(text, "{{\"type\":\"{kind}\",\"object\":{object}}}");
}

fn line_bytes(out: &mut Vec<u8>, kind: &str, object: &[u8]) {
    for part in [b"{\"type\":\"".as_slice(), kind.as_bytes(), b"\",\"object\":", object, b"}\n"] {
        out.extend_from_slice(part);
    }
}

/// A cheap number that differs between watches: the low bits of the clock.
fn spread() -> u8 {
    u8::try_from(wall_clock().0 % 256).unwrap_or_default()
}
