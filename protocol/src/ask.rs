//! Questions of a hub to an agent, each on a stream of its own that the hub opens: logs, Events, live objects, actions.
//!
//! ```text
//! hub                                       agent
//!   AskRequest::Scope --------------------->  only with SCOPE_CAPABILITY: the project's limits for the next frame
//!   AskRequest ---------------------------->  is it the named assignment's? find it
//!   <------------------------------ Accepted  within ANSWER_SECONDS, or Failed
//!   <---------------------- Part, Part, ...   at most CREDIT_PARTS that were not read yet
//!   More(parts) --------------------------->  as the reader takes them
//!   <--------------------- End or Failed
//! ```
//!
//! The parts of an answer are one run of bytes: lines of JSON, each ended by a line feed. What a line is depends on the question:
//! [`LogLine`], an Event, [`LiveObject`], [`ActionOffer`] or [`TreeNode`]. A hub asks only agents that say [`CAPABILITY`]. A reader that stands still
//! stops its own agent's stream by credit, below what QUIC holds for the connection, so that receipts never wait for it. Ending
//! either half of the stream cancels the question.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{codec::as_bytes, ids::NamespacedName, manifest::ResourceKey, message::Permitted, status::Health};

/// Capability of agents that answer questions, and of hubs that ask them.
pub const CAPABILITY: &str = "ask";
/// Capability of agents that accept [`AskRequest::Scope`] and answer within it.
pub const SCOPE_CAPABILITY: &str = "ask-scope";
/// Questions to one agent at a time; also the streams that QUIC lets a hub open.
pub const ASKS_MAX: usize = 16;
/// Of these, followed logs.
pub const FOLLOWS_MAX: usize = 8;
/// Bytes of one [`AskReply::Part`].
pub const PART_BYTES: usize = 64 * 1024;
/// Parts sent ahead of the reader. 16 questions × 4 × 64 KiB are half of the window of a connection.
pub const CREDIT_PARTS: u32 = 4;
/// Bytes of one answer that is not a followed log.
pub const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The first answer comes within this time.
pub const ANSWER_SECONDS: u64 = 15;
/// A reader that takes nothing for so long is given up.
pub const STALL_SECONDS: u64 = 60;
/// A followed log ends after this time.
pub const FOLLOW_SECONDS: u64 = 3_600;
/// Pods whose logs are merged.
pub const PODS_MAX: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AskRequest {
    /// Logs of a pod, or of all pods of an object. Lines of [`LogLine`].
    Logs { of: AskedAssignment, query: LogQuery },
    /// Events about an object. Lines of core/v1 Events.
    Events {
        of: AskedAssignment,
        /// A managed object, or one that a managed object owns.
        object: ResourceKey,
        /// Only about the object with this uid; any when empty.
        uid: String,
    },
    /// Desired and live objects; all of the assignment when no key is given. Lines of [`LiveObject`].
    Live { of: AskedAssignment, keys: Vec<ResourceKey> },
    /// What can be done with an object. Lines of [`ActionOffer`].
    Actions { of: AskedAssignment, object: ResourceKey },
    /// Does something with an object. No lines.
    Act {
        of: AskedAssignment,
        object: ResourceKey,
        /// Name of an action, as offered.
        action: String,
        /// Names and values.
        parameters: Vec<(String, String)>,
        /// Who asked, for the agent's log.
        subject: String,
    },
    /// The objects of the assignment, and what they own. Lines of [`TreeNode`].
    Tree { of: AskedAssignment },
    /// Changes an object by hand. No lines.
    Change { of: AskedAssignment, object: ResourceKey, change: ObjectChange, subject: String },
    /// The limits for the request in the next frame. Only for agents with [`SCOPE_CAPABILITY`].
    Scope { of: AskedAssignment, scope: AskScope },
}

/// The limits that an Application's project puts on one request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskScope {
    /// The kinds and namespaces that may be read or changed.
    pub permitted: Permitted,
    /// The user that the agent impersonates; `None` if impersonation is off.
    pub user: Option<String>,
}

/// What a person does with an object of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectChange {
    Delete {
        /// Leave what it owns.
        orphan: bool,
        /// At once, without its time to end.
        force: bool,
    },
    /// JSON merge patch.
    Merge { patch: String },
    /// Strategic merge patch.
    Strategic { patch: String },
    /// JSON patch: a list of operations.
    Operations { patch: String },
}

/// The assignment that a question is about: nothing else of the cluster is answered for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskedAssignment {
    /// Namespace and name of the Application.
    pub application: NamespacedName,
    pub uid: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogQuery {
    /// A managed object; all of the assignment when its kind is empty.
    pub object: ResourceKey,
    /// Only this pod, when not empty.
    pub pod: String,
    /// The default container when empty.
    pub container: String,
    /// Go on as lines are written.
    pub follow: bool,
    /// Only the last lines of each pod.
    pub tail_lines: Option<u64>,
    /// Only lines of the last seconds.
    pub since_seconds: Option<u64>,
    /// Only lines since a time (RFC 3339).
    pub since_time: Option<String>,
    /// Of the container before the last restart.
    pub previous: bool,
    /// Only lines with this text; with a leading `!`, those without it.
    pub filter: String,
}

/// A frame from the hub after the question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AskControl {
    /// So many more parts may be sent.
    More { parts: u32 },
}

/// A frame of the answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AskReply {
    /// It will be answered: parts follow.
    Accepted,
    /// At most [`PART_BYTES`] of the answer.
    Part {
        /// Bytes of lines; a line may go on in the next part.
        #[serde(with = "as_bytes")]
        content: Vec<u8>,
    },
    /// That was all.
    End,
    /// No answer, or no more of it.
    Failed {
        /// Which kind of trouble.
        reason: AskFailure,
        /// A sentence for people.
        message: String,
    },
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AskFailure {
    /// The assignment or the object is not there, or the object is not the assignment's.
    NotFound,
    /// The question cannot be answered as it stands.
    Invalid,
    /// Too many questions, or an answer that is too long.
    Limit,
    /// The cluster does not let the agent.
    Forbidden,
    /// The cluster refuses the change.
    Conflict,
    /// The API server of the cluster cannot be reached or is busy.
    Unavailable,
    /// Something took too long.
    Timeout,
    /// No agent is connected. Only hubs say so.
    Unreachable,
    /// The agent does not know how to answer. Only hubs say so.
    TooOld,
}

/// No answer, or no more of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct AskError {
    /// Which kind of trouble.
    pub reason: AskFailure,
    /// A sentence for people.
    pub message: String,
}

impl AskError {
    /// With a sentence for people.
    pub fn new(reason: AskFailure, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// One line of a log. Travels as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LogLine {
    /// Name of the pod.
    pub pod: String,
    /// When the line was written, as the cluster says it; may be empty.
    pub time: String,
    /// Without line feed.
    pub content: String,
}

/// A desired object beside the live one. Travels as JSON; values of Secrets are masked before they leave the cluster
/// ([`crate::secrets::mask_states`]).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LiveObject {
    pub key: ResourceKey,
    /// As rendered, in its namespace; `None` when it is no longer desired.
    pub target: Option<Value>,
    /// As it is in the cluster; `None` when it is not there.
    pub live: Option<Value>,
    /// `live` without ignored fields.
    pub normalized: Option<Value>,
    /// What applying would make of it, without ignored fields; as `normalized` when nothing differs.
    pub predicted: Option<Value>,
    pub hook: bool,
    /// The agent finds a difference.
    pub modified: bool,
    /// The reason why the live object is not shown; empty if it is shown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub withheld: String,
}

impl LiveObject {
    /// Returns the object without any information about its live state, or `None` if no manifest names it.
    #[must_use]
    pub fn withhold(self, reason: String) -> Option<Self> {
        let Self { key, target, hook, .. } = self;
        let predicted = Some(target.clone()?);
        Some(Self { key, target, live: None, normalized: None, predicted, hook, modified: !hook, withheld: reason })
    }
}

/// Returns the object that an Event is about.
#[must_use]
pub fn involved_object(event: &Value) -> ResourceKey {
    let text = |field: &str| crate::json::text(event, &["involvedObject", field]);
    ResourceKey {
        group: text("apiVersion").split_once('/').map(|(group, _)| group).unwrap_or_default().to_owned(),
        kind: text("kind").to_owned(),
        namespace: text("namespace").to_owned(),
        name: text("name").to_owned(),
    }
}

/// An object in a tree of owners. Travels as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TreeNode {
    pub key: ResourceKey,
    /// Of its API, without the group.
    pub version: String,
    pub uid: String,
    /// What owns it within the tree; `None` for an object of the assignment itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<TreeOwner>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// RFC 3339.
    pub created_at: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
}

/// The owner of a [`TreeNode`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TreeOwner {
    pub key: ResourceKey,
    pub uid: String,
}

/// An action that can be asked for. Travels as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ActionOffer {
    pub name: String,
    /// Not now.
    pub disabled: bool,
    /// Names of its parameters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub params: Vec<String>,
}

impl AskRequest {
    /// The assignment that it is about.
    #[must_use]
    pub const fn of(&self) -> &AskedAssignment {
        match self {
            Self::Logs { of, .. }
            | Self::Events { of, .. }
            | Self::Live { of, .. }
            | Self::Actions { of, .. }
            | Self::Act { of, .. }
            | Self::Tree { of }
            | Self::Change { of, .. }
            | Self::Scope { of, .. } => of,
        }
    }

    /// Whether the answer has no end of its own.
    #[must_use]
    pub const fn follows(&self) -> bool {
        matches!(self, Self::Logs { query: LogQuery { follow: true, .. }, .. })
    }

    /// Name of the question, for logs.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Logs { .. } => "logs",
            Self::Events { .. } => "events",
            Self::Live { .. } => "live",
            Self::Actions { .. } => "actions",
            Self::Act { .. } => "act",
            Self::Tree { .. } => "tree",
            Self::Change { .. } => "change",
            Self::Scope { .. } => "scope",
        }
    }
}

/// Cuts the bytes of an answer into its lines.
#[derive(Debug, Default)]
pub struct Lines {
    rest: Vec<u8>,
}

impl Lines {
    /// The whole lines after these bytes came, without line feeds.
    ///
    /// # Errors
    /// A line is longer than an answer may be.
    pub fn push(&mut self, content: &[u8]) -> Result<Vec<Vec<u8>>, AskError> {
        let mut lines = Vec::new();
        let mut parts = content.split(|byte| *byte == b'\n');
        let last = parts.next_back().unwrap_or_default();
        for part in parts {
            self.rest.extend_from_slice(part);
            lines.push(std::mem::take(&mut self.rest));
        }
        self.rest.extend_from_slice(last);
        if self.rest.len() > ANSWER_BYTES_MAX {
            return Err(AskError::new(AskFailure::Limit, "a line of the agent's answer is too long"));
        }
        Ok(lines)
    }

    /// Whether the bytes so far end with a line.
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        self.rest.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_go_on_over_parts() {
        let mut lines = Lines::default();
        assert_eq!(lines.push(b"a\nb").unwrap(), [b"a".to_vec()]);
        assert!(!lines.is_whole());
        assert_eq!(lines.push(b"c\n\n").unwrap(), [b"bc".to_vec(), Vec::new()]);
        assert!(lines.is_whole());
    }

    #[test]
    fn a_line_without_end_is_refused() {
        let mut lines = Lines::default();
        let part = vec![b'x'; ANSWER_BYTES_MAX];
        assert_eq!(lines.push(&part), Ok(Vec::new()));
        assert_eq!(lines.push(b"x").unwrap_err().reason, AskFailure::Limit);
    }

    #[test]
    fn stalled_answers_never_fill_the_connection() {
        // The window of a connection is 8 MiB (transport's `Tuning`); the rest is for receipts and what else there is.
        let frame = PART_BYTES + crate::codec::HEADER_LEN + 16;
        let ahead = usize::try_from(CREDIT_PARTS).unwrap() * frame;
        assert!(ASKS_MAX * ahead < 5 * 1024 * 1024);
    }
}
