//! The notification rules: settings, subscriptions, triggers, templates and service requests.
//!
//! ```text
//! ConfigMap and Secret ── Settings::parse ──> Settings, with a Problem for each bad key
//! Application, Keys ───── Rules::evaluate ──> new Keys, Notifications
//! FleetEvent ──────────── Rules::announce ──> Notifications
//! Notification ────────── Settings::prepare ─> Prepared ── services::deliver
//! ```
//!
//! The caller stores the [`Keys`] and queues the [`Notification`]s in one transaction. A notification contains a
//! snapshot of its subject and the names of its templates, and is rendered only when it is sent. It therefore contains
//! no secret, and a slow template or Git lookup does not delay the evaluation of other Applications.
//!
//! This crate reads no clock, file or socket.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | whether a key of the settings is valid | `settings.rs` |
//! | which destinations subscribe to an object | `rules/routes.rs` |
//! | whether a trigger sends, or has already sent | `rules/application.rs`; `catalogue.rs` has the built-in triggers |
//! | how Argo CD's record of sent notifications is imported | `keys.rs` |
//! | which subscribers receive a fleet event | `rules/fleet.rs` |
//! | which labels and severity an alert has | `labels.rs` |
//! | whether the outage of an Application has ended | `rules/health.rs` |
//! | which data a queued notification contains | `notification.rs`; `render.rs` renders it at each attempt |

mod catalogue;
mod event;
mod fields;
mod incident;
mod keys;
mod labels;
mod notification;
mod problem;
mod render;
mod repository;
mod rules;
pub mod services;
mod settings;
mod subscriptions;
mod trigger;
mod variables;

pub use self::{
    event::{EventSubject, FleetEvent, FreezeInfo, RolloutInfo},
    incident::IncidentSubject,
    keys::{KEYS_MAX, Keys, NOTIFIED_ANNOTATION, forget_outage},
    notification::{INCIDENTS_UNWATCHED, Notification, SNAPSHOT_BYTES_MAX},
    problem::{NameKind, Problem, ProblemKind},
    render::{NAME_TAKEN, PrepareError, Prepared},
    repository::{AppDetails, CommitMetadata, LookupError, NoRepository, Repository},
    rules::{Announcement, ApplicationInput, ConditionResult, Evaluation, HealthIncidents, Mode, Rules, TenantTurn},
    settings::{CONFIG_MAP, SECRET, Scope, Secrets, Settings, is_self_service_enabled},
    subscriptions::{Destination, check_annotations},
    trigger::{Condition, Trigger},
};

/// Labels, annotations or the data of a ConfigMap.
pub type StringMap = std::collections::BTreeMap<String, String>;

/// The label, and the key of `context`, with the name of the installation.
const INSTALLATION: &str = "installation";
