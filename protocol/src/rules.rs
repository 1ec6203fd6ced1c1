//! What an agent has to know beyond its assignments: one self-describing document for each cluster.
//!
//! The hub computes it from its state and sends it before the assignments that it concerns; the agent keeps it on its disk. It is
//! JSON in which every field is optional and unknown ones are ignored, so it grows without a version: a new fact is a new field whose
//! default means what agents did without it.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    checks::{Asked, Question},
    ids::{Digest, NamespacedName},
    message::{OperationReport, Permitted},
    time::Millis,
};

/// Largest encoded document. The settings come from one object of the API (1 MiB), and 1,000 Applications with everything that can
/// be said of them need half a MiB. Whoever adds a field keeps the sum below, and refuses what is too much where it is written.
pub const RULES_BYTES_MAX: usize = 4 * 1024 * 1024;

/// What the agent of one cluster has to know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterRules {
    /// Those keys of the ConfigMap `argocd-cm` that say how objects of clusters are treated, as written.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// By `namespace/name`; only Applications of which there is something to say, those that are being deleted included.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub applications: BTreeMap<String, ApplicationRules>,
    /// What projects permit by now, where an Application of theirs is being deleted.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub projects: BTreeMap<String, Permitted>,
    /// Applications, with their namespaces, that are to come to this cluster, while something is being deleted there: it may be
    /// theirs. Named until the agent has said a word of them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub newcomers: BTreeMap<String, String>,
    /// What is to be asked, by the name that [`ApplicationRules::asked`] has for it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub checks: BTreeMap<String, Vec<Question>>,
}

/// What holds for one Application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ApplicationRules {
    /// `metadata.uid`: nothing here is said of another Application of the same name.
    pub uid: String,
    /// Nothing is compared, applied, healed, pruned or deleted for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub skip_reconcile: bool,
    /// It is being deleted, and can still be brought back: nothing is synced or healed by itself, since another Application may have
    /// its objects by now.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// Its newest commit cannot be rendered: nobody knows what it wants.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unread: bool,
    /// Its signatures do not hold: what was released before, and is not applied yet, may be by a key that was withdrawn.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unverified: bool,
    /// An Application that reads the same repository, of which nobody knows what it wants: what leaves this one may have moved there.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unread_beside: String,
    /// When a person agreed to deletions that ask for it. Of an Application that is being deleted, only if that was afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_approved: Option<Millis>,
    /// When the project's sync windows hold syncs; `None` where none concerns the Application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub windows: Option<Timetable>,
    /// Whom its syncs act as; the agent itself when `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acts_as: Option<ActsAs>,
    /// Its project; only of one that is being deleted, whose assignment is that of before.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub project: String,
    /// What that permits by now, from [`ClusterRules::projects`].
    #[serde(skip)]
    pub permitted: Option<Permitted>,
    /// What the hub last heard of it; only for an agent that asks for everything, as one does that has lost its disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<Box<LastWord>>,
    /// The checks of its step, while that soaks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asked: Option<Asked>,
    /// The bundle to which its rollout can still go back, or has gone back. No mere flag: rules arrive before the assignment that they
    /// are meant for, and have to be true of the one before, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub way_back: Option<Digest>,
}

/// What an agent had said of an Application before it lost its memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LastWord {
    /// The bundle of its last successful whole sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<Digest>,
    /// Its newest operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationReport>,
    /// All that was sick had been so before that bundle.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_sick_before: bool,
}

/// Whom syncs act as.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ActsAs {
    /// A user of the cluster, such as `system:serviceaccount:NAMESPACE:NAME`.
    User(String),
    /// Nobody is named: nothing may be done. Why.
    Nobody(String),
}

/// When syncs are held, as far as it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timetable {
    /// One after the other, without a gap where only the exceptions change.
    pub closed: Vec<Closed>,
    /// Nothing is known of later times, so syncs are held then.
    pub until: Millis,
    /// Why nothing is known at all.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub problem: String,
}

/// A time during which nothing is synced by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Closed {
    /// From here on.
    pub from: Millis,
    /// Until here.
    pub until: Millis,
    /// A person may sync all the same.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub by_hand: bool,
    /// What runs when it begins, may end.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_end: bool,
}

impl Timetable {
    /// What holds syncs at a time. After the last that is known, syncs are held without exception.
    #[must_use]
    pub fn at(&self, now: Millis) -> Option<Closed> {
        if now >= self.until {
            return Some(Closed { from: self.until, until: Millis(u64::MAX), by_hand: false, may_end: false });
        }
        self.closed.iter().find(|closed| closed.from <= now && now < closed.until).copied()
    }

    /// When syncs are held no longer, if that is known.
    #[must_use]
    pub fn opens_at(&self, now: Millis) -> Option<Millis> {
        let mut at = now;
        while let Some(closed) = self.at(at) {
            if closed.until >= self.until {
                return None;
            }
            at = closed.until;
        }
        Some(at)
    }

    /// A sentence for whom a closed time holds up.
    #[must_use]
    pub fn sentence(&self, now: Millis) -> String {
        if !self.problem.is_empty() {
            return format!("{BLOCKED}: {}", self.problem);
        }
        match self.opens_at(now) {
            Some(at) => format!("{BLOCKED} until {}", at.rfc3339()),
            None if now >= self.until => format!("{BLOCKED}: no hub has told the windows of this time yet"),
            None => format!("{BLOCKED} until {} at least", self.until.rfc3339()),
        }
    }
}

/// Argo CD's words.
const BLOCKED: &str = "blocked by sync window";

/// A document as it is sent and kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RulesDocument {
    /// Names the content.
    pub digest: Digest,
    /// JSON.
    pub content: Arc<[u8]>,
}

/// The document would be larger than agents take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the rules of the cluster take {size} bytes; the limit is {RULES_BYTES_MAX}")]
pub struct RulesTooLarge {
    size: usize,
}

impl ClusterRules {
    /// What is said of an Application; nothing of another one with its name.
    #[must_use]
    pub fn of(&self, application: &NamespacedName, uid: &str) -> ApplicationRules {
        let rules = self.applications.get(&application.to_string()).filter(|rules| rules.uid == uid);
        let rules = rules.cloned().unwrap_or_default();
        ApplicationRules { permitted: self.projects.get(&rules.project).cloned(), ..rules }
    }

    /// Encodes the document. Equal rules have equal bytes.
    ///
    /// # Errors
    /// [`RulesTooLarge`] beyond [`RULES_BYTES_MAX`].
    pub fn document(&self) -> Result<RulesDocument, RulesTooLarge> {
        // Maps of texts with text keys always have a JSON form.
        let content = serde_json::to_vec(self).unwrap_or_default();
        if content.len() > RULES_BYTES_MAX {
            return Err(RulesTooLarge { size: content.len() });
        }
        Ok(RulesDocument { digest: Digest::of(&content), content: content.into() })
    }
}

impl Default for RulesDocument {
    /// That there is nothing to know.
    fn default() -> Self {
        let content = b"{}";
        Self { digest: Digest::of(content), content: Arc::from(content.as_slice()) }
    }
}

impl RulesDocument {
    /// The content of a document that was sent or kept.
    #[must_use]
    pub fn new(content: Vec<u8>) -> Self {
        Self { digest: Digest::of(&content), content: content.into() }
    }

    /// Reads the document.
    ///
    /// # Errors
    /// The content is no JSON, or a field has another type.
    pub fn rules(&self) -> Result<ClusterRules, serde_json::Error> {
        serde_json::from_slice(&self.content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Ordinal;

    #[test]
    fn rules_grow_without_a_version() {
        let newer = br#"{"settings":{"a":"b"},"moon":{"phase":3},"applications":{"argocd/shop":{"uid":"u","skipReconcile":true,"x":1}}}"#;
        let rules = RulesDocument::new(newer.to_vec()).rules().unwrap();
        assert_eq!(rules.settings["a"], "b");
        let shop = NamespacedName::new("argocd", "shop");
        assert!(rules.of(&shop, "u").skip_reconcile);
        assert!(!rules.of(&shop, "another").skip_reconcile, "a new Application of the same name is another one");
    }

    #[test]
    fn nothing_to_know_is_one_document() {
        assert_eq!(ClusterRules::default().document().unwrap(), RulesDocument::default());
    }

    #[test]
    fn what_is_too_large_is_refused_whole() {
        let settings = BTreeMap::from([("key".to_owned(), "x".repeat(RULES_BYTES_MAX))]);
        let error = ClusterRules { settings, ..ClusterRules::default() }.document().unwrap_err();
        assert!(error.to_string().contains("4194304"), "{error}");
    }

    /// What the API and the limits of a cluster let through always fits.
    #[test]
    fn the_largest_inputs_fit() {
        let mut rules = ClusterRules::default();
        rules.settings.insert("resource.exclusions".to_owned(), "x".repeat(1024 * 1024));
        for number in 0..1_000 {
            let name = format!("{}/{number:0>253}", "n".repeat(63));
            let said = ApplicationRules {
                uid: "u".repeat(36),
                skip_reconcile: true,
                held: true,
                unread: true,
                unverified: true,
                unread_beside: "argocd/other".to_owned(),
                deletion_approved: Some(Millis(u64::MAX)),
                windows: None,
                acts_as: Some(ActsAs::User("u".repeat(320))),
                project: "p".repeat(253),
                permitted: None,
                last: None,
                asked: Some(Asked { questions: "q".repeat(12), ordinal: Ordinal(u64::MAX) }),
                way_back: Some(Digest::of(b"")),
            };
            rules.applications.insert(name, said);
        }
        assert!(rules.document().is_ok());
    }
}
