//! The rules of a project that depend on an object's name.
//!
//! [`Permitted`] has a released layout, so these rules are entries with a slash, which no kind or API group has. An agent
//! of 0.2.0 therefore skips them, and is left with the rules that its release had.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use windlass_formats::glob::{self, Dialect};

use super::{KindPattern, NotPermitted, Permitted};
use crate::manifest::ResourceKey;

const NAMESPACE: &str = "Namespace";
/// The group of the flag with which a Namespace needs a destination, or an entry that names it.
const CONFINED: &str = "windlass.io/confined";
/// The group of the flag with which an Application still updates the other Namespaces that it tracks.
const TRACKED: &str = "windlass.io/tracked";
/// The group of the flag with which a name permits nothing that an agent of 0.2.0 has refused.
const DEFERRED: &str = "windlass.io/names-deferred";
/// The group of the flag whose kind is a tenant's namespace on the hub.
const HUB_NAMESPACE: &str = "windlass.io/hub-namespace";
const HUB_KINDS: [(&str, &str); 3] =
    [("argoproj.io", "Application"), ("argoproj.io", "ApplicationSet"), ("windlass.io", "RolloutPolicy")];

/// An entry of `clusterResourceWhitelist` or `clusterResourceBlacklist`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterResourcePattern {
    pub group: String,
    pub kind: String,
    /// A glob for the object's name. An empty one matches every name.
    #[serde(default, deserialize_with = "text", skip_serializing_if = "String::is_empty")]
    pub name: String,
}

/// Reads any value as text, because stored projects were never checked for the type of this field.
fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(match Value::deserialize(deserializer)? {
        Value::Null => String::new(),
        Value::String(text) => text,
        other => other.to_string(),
    })
}

/// Returns the name pattern of each entry that matches a kind, or `None` for an entry without one. An entry with a name
/// replaces a preceding one for its kind, which is there for older agents.
fn names_in<'a>(list: &'a [KindPattern], group: &'a str, kind: &'a str) -> impl Iterator<Item = Option<&'a str>> {
    let next = list.iter().skip(1).map(Some).chain([None]);
    list.iter().zip(next).filter_map(move |(entry, next)| {
        let (own, name) = entry.kind.split_once('/').map_or((entry.kind.as_str(), None), |(own, it)| (own, Some(it)));
        let is_replaced = name.is_none()
            && next.is_some_and(|next| {
                next.group == entry.group && next.kind.strip_prefix(own).is_some_and(|rest| rest.starts_with("//"))
            });
        let is_match = glob::matches(own, kind, Dialect::GoPath) && glob::matches(&entry.group, group, Dialect::GoPath);
        (is_match && !is_replaced).then(|| name.map(|name| name.trim_start_matches('/')))
    })
}

/// Encodes a list. `is_whole` tells for which names an older agent must apply the entry to the whole kind.
fn encode(list: &[ClusterResourcePattern], is_whole: impl Fn(&str) -> bool) -> Vec<KindPattern> {
    // An entry with a slash matches nothing, and must not pass as a flag.
    let entries = list.iter().filter(|it| [&it.group, &it.kind, &it.name].iter().all(|text| !text.contains('/')));
    let each = entries.flat_map(|ClusterResourcePattern { group, kind, name }| {
        let kinds = match name.as_str() {
            "" => vec![kind.clone()],
            name if is_whole(name) => vec![kind.clone(), format!("{kind}//{name}")],
            name => vec![format!("{kind}/{name}")],
        };
        kinds.into_iter().map(|kind| KindPattern { group: group.clone(), kind })
    });
    each.collect()
}

fn is_total(name: Option<&str>) -> bool {
    name.is_none_or(|name| name == "*")
}

impl Permitted {
    /// Sets the lists of cluster-scoped resources. Unless they permit every Namespace, a Namespace then needs a destination
    /// or an entry that names it: otherwise a tenant could delete another's namespace.
    pub fn set_cluster_resources(&mut self, allow: &[ClusterResourcePattern], deny: &[ClusterResourcePattern]) {
        (self.cluster_allow, self.cluster_deny) = (encode(allow, |name| name == "*"), encode(deny, |_| true));
        if self.permits_cluster_kind("", NAMESPACE) && !self.is_exempt_from_destinations() {
            self.add_flag(CONFINED, "");
        }
    }

    /// Permits Applications, ApplicationSets and RolloutPolicies in a namespace. They never reach a cluster.
    pub fn set_hub_namespace(&mut self, namespace: &str) {
        self.add_flag(HUB_NAMESPACE, namespace);
    }

    #[must_use]
    pub fn hub_namespace(&self) -> Option<&str> {
        self.flag(HUB_NAMESPACE)
    }

    /// Lets an Application keep updating the Namespaces that it tracked under a hub of 0.2.0, until its project loses a
    /// permission. `earlier` are its stored permissions.
    pub fn keep_tracked_namespaces(&mut self, earlier: &Self) {
        let is_older = earlier.flag(CONFINED).is_none()
            && earlier.permits_cluster_kind("", NAMESPACE)
            && !earlier.is_exempt_from_destinations();
        let is_denial = |pattern: &&String| pattern.starts_with('!');
        let is_covered = |pattern: &String| {
            let is_wider = |own: &String| own.strip_suffix('*').is_some_and(|start| pattern.starts_with(start));
            self.namespaces.iter().any(|own| own == pattern || is_wider(own))
        };
        let has_lost = earlier.namespaces.iter().any(|it| !is_denial(&it) && !is_covered(it))
            || self.namespaces.iter().filter(is_denial).any(|it| !earlier.namespaces.contains(it))
            || earlier.cluster_allow.iter().any(|it| !self.cluster_allow.contains(it));
        let applies = self.flag(CONFINED).is_some() && self.project == earlier.project && !has_lost;
        if applies && !self.keeps_tracked_namespaces() && (is_older || earlier.keeps_tracked_namespaces()) {
            self.add_flag(TRACKED, "");
        }
    }

    /// Returns whether a [foreign Namespace](NotPermitted::ForeignNamespace) that the Application tracks may be updated.
    #[must_use]
    pub fn keeps_tracked_namespaces(&self) -> bool {
        self.flag(TRACKED).is_some()
    }

    /// Returns whether an entry of the lists of cluster-scoped resources applies only to some names.
    #[must_use]
    pub fn has_names(&self) -> bool {
        self.cluster_allow.iter().chain(&self.cluster_deny).any(|it| it.kind.contains('/') && !it.kind.ends_with("/*"))
    }

    /// Keeps refusing the resources that an agent of 0.2.0 refuses, so that its upgrade does not deploy them.
    pub fn defer_names(&mut self) {
        if !self.defers_names() {
            self.add_flag(DEFERRED, "");
        }
    }

    #[must_use]
    pub fn defers_names(&self) -> bool {
        self.flag(DEFERRED).is_some()
    }

    /// Checks a resource that is only shown. Unlike [`Self::check_key`], it passes a deferred resource, and a Namespace that
    /// may be tracked.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn check_shown(&self, key: &ResourceKey) -> Result<(), NotPermitted> {
        match self.check_key(key) {
            Err(NotPermitted::ForeignNamespace { .. }) if self.keeps_tracked_namespaces() => Ok(()),
            Err(NotPermitted::Deferred { .. }) => Ok(()),
            result => result,
        }
    }

    /// Returns whether both come from the same rules of a project.
    #[must_use]
    pub fn has_same_rules(&self, other: &Self) -> bool {
        let rules = |all: &Self| {
            let mut rules = all.clone();
            rules.cluster_deny.retain(|entry| entry.group != TRACKED && entry.group != DEFERRED);
            rules
        };
        self == other || rules(self) == rules(other)
    }

    pub(super) fn permits_cluster_kind(&self, group: &str, kind: &str) -> bool {
        names_in(&self.cluster_allow, group, kind).next().is_some()
            && !names_in(&self.cluster_deny, group, kind).any(is_total)
    }

    pub(super) fn permits_on_hub(&self, group: &str, kind: &str, namespace: &str) -> bool {
        self.hub_namespace() == Some(namespace) && HUB_KINDS.contains(&(group, kind))
    }

    /// Checks the name of a cluster-scoped object whose kind is permitted.
    pub(super) fn check_name(&self, ResourceKey { group, kind, name, .. }: &ResourceKey) -> Result<(), NotPermitted> {
        let matches = |pattern: &str| glob::matches(pattern, name, Dialect::GoPath);
        let is_listed = |list| names_in(list, group, kind).any(|pattern| pattern.is_none_or(matches));
        if !is_listed(&self.cluster_allow) || is_listed(&self.cluster_deny) {
            let (group, kind, name) = (group.clone(), kind.clone(), name.clone());
            return Err(NotPermitted::Name { group, kind, name, project: self.project.clone() });
        }
        let is_foreign = group.is_empty()
            && kind == NAMESPACE
            && self.flag(CONFINED).is_some()
            && !names_in(&self.cluster_allow, group, kind).flatten().any(matches)
            // The API server would generate a name that no pattern has been checked against.
            && (name.is_empty() || !self.permits_namespace(name));
        if is_foreign {
            return Err(NotPermitted::ForeignNamespace { name: name.clone(), project: self.project.clone() });
        }
        let has_kind = |list: &[KindPattern]| list.iter().any(|entry| entry.matches(group, kind));
        if self.defers_names() && (!has_kind(&self.cluster_allow) || has_kind(&self.cluster_deny)) {
            return Err(NotPermitted::Deferred { group: group.clone(), kind: kind.clone(), name: name.clone() });
        }
        Ok(())
    }

    /// Returns whether the project may create every cluster-scoped kind, or lists Namespaces with the name `*`.
    fn is_exempt_from_destinations(&self) -> bool {
        let has_every_kind = self.cluster_allow.iter().any(|it| it.group == "*" && it.kind == "*")
            && self.cluster_deny.iter().all(|it| it.group.contains('/'));
        has_every_kind || names_in(&self.cluster_allow, "", NAMESPACE).any(|name| name == Some("*"))
    }

    /// Flags are in the deny list, which no limit of a Cluster clears.
    fn add_flag(&mut self, group: &str, value: &str) {
        self.cluster_deny.push(KindPattern { group: group.to_owned(), kind: value.to_owned() });
    }

    fn flag(&self, group: &str) -> Option<&str> {
        self.cluster_deny.iter().find(|entry| entry.group == group).map(|entry| entry.kind.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Scope;

    /// Parses entries of the form `GROUP:KIND:NAME`.
    fn list(text: &str) -> Vec<ClusterResourcePattern> {
        let entry = |text: &str| {
            let parts: Vec<String> = text.split(':').map(str::to_owned).collect();
            ClusterResourcePattern { group: parts[0].clone(), kind: parts[1].clone(), name: parts[2].clone() }
        };
        text.split_whitespace().map(entry).collect()
    }

    fn project(allow: &str, deny: &str) -> Permitted {
        let mut permitted = Permitted { namespaces: vec!["shop*".to_owned()], ..Permitted::default() };
        permitted.set_cluster_resources(&list(allow), &list(deny));
        permitted
    }

    fn permitted_names(permitted: &Permitted, kind: &str) -> String {
        let key = |name: &str| ResourceKey { kind: kind.to_owned(), name: name.to_owned(), ..ResourceKey::default() };
        let names = ["shop", "bank", "tools"].into_iter().filter(|name| permitted.check_key(&key(name)).is_ok());
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_namespace_needs_a_destination_or_an_entry_that_names_it() {
        for (allow, deny, expected) in [
            ("", "", ""),
            (":Namespace:", "", "shop"),
            (":*:", "", "shop"),
            (":Namespace: :Namespace:to*", "", "shop tools"),
            (":Namespace:tools", "", "tools"),
            (":Namespace:*", "", "shop bank tools"),
            (":Namespace:*", ":Namespace:bank", "shop tools"),
            (":Namespace:*", ":Namespace: :Namespace:bank", ""),
            ("*:*:", "", "shop bank tools"),
            ("*:*:", "*:ClusterRole:", "shop"),
        ] {
            assert_eq!(permitted_names(&project(allow, deny), NAMESPACE), expected, "{allow} without {deny}");
        }
        assert_eq!(permitted_names(&project(":Node:", ":Node:b*"), "Node"), "shop tools");
    }

    #[test]
    fn an_older_agent_gains_nothing_from_a_name() {
        let has_kind = |list: &[KindPattern]| list.iter().any(|entry| entry.matches("", "Node"));
        let named = project(":Node:a *:*:b", ":Node:c");
        assert!(!has_kind(&named.cluster_allow) && has_kind(&named.cluster_deny));
        let any = project(":Node:* :Namespace:", "");
        assert!(has_kind(&any.cluster_allow) && !has_kind(&any.cluster_deny));
    }

    #[test]
    fn a_project_cannot_write_a_flag() {
        let forged = project("", &format!("{HUB_NAMESPACE}:argocd:"));
        assert!(forged.check("argoproj.io", "Application", Scope::Namespaced, "argocd").is_err());
    }

    #[test]
    fn tracked_namespaces_are_kept_from_the_upgrade_until_the_project_loses_a_permission() {
        let follows = |earlier: &Permitted, mut next: Permitted| {
            next.keep_tracked_namespaces(earlier);
            next
        };
        let current = project(":Namespace:", "");
        let upgraded = follows(&Permitted { cluster_deny: Vec::new(), ..current.clone() }, current.clone());
        assert!(upgraded.keeps_tracked_namespaces() && upgraded.has_same_rules(&current));
        let wider = Permitted { namespaces: vec!["s*".to_owned()], ..project(":Namespace: :Node:", "") };
        assert!(follows(&upgraded, wider).keeps_tracked_namespaces());
        let tools = ResourceKey { kind: NAMESPACE.to_owned(), name: "tools".to_owned(), ..ResourceKey::default() };
        assert!(upgraded.check_shown(&tools).is_ok() && current.check_shown(&tools).is_err());
        assert!(
            !follows(&upgraded, Permitted { namespaces: Vec::new(), ..current.clone() }).keeps_tracked_namespaces()
        );
        for earlier in [current.clone(), project("", ""), project("*:*:", ""), project(":Namespace:*", "")] {
            assert!(!follows(&earlier, current.clone()).keeps_tracked_namespaces(), "{earlier:?}");
        }
    }

    #[test]
    fn deferred_names_permit_only_what_an_older_agent_has_permitted() {
        for (allow, deny, expected) in
            [(":Node:shop", "", ""), (":Node:", ":Node:bank", ""), (":Node:* :Namespace:a", "", "shop bank tools")]
        {
            let mut deferred = project(allow, deny);
            deferred.defer_names();
            assert!(deferred.has_names() && deferred.has_same_rules(&project(allow, deny)));
            assert_eq!(permitted_names(&deferred, "Node"), expected, "{allow} without {deny}");
        }
        assert!(!project(":Node:* :Namespace:", "").has_names());
    }
}
