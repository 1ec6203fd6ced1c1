//! Resolves an Application's `spec.destination` to a Cluster.
//!
//! `https://kubernetes.default.svc` refers to the Cluster named `in-cluster`, unless another Cluster lists that URL.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::Value;
use windlass_hub_core::state::{ObjectKey, State};
use windlass_model::{
    manifest,
    resource::{
        CLUSTER_ALIAS_ANNOTATION, ClusterPrivacy, ClusterSpec, Destination, FORMER_TENANT_ANNOTATION, IN_CLUSTER_NAME,
        IN_CLUSTER_SERVER, Kind, OWN_SCHEME,
    },
};

use super::private_clusters::project_privacy;

/// A destination that has been resolved to a Cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedDestination {
    /// The API server URL from the destination, or else the Cluster's first URL.
    pub server: String,
    /// The name of the Cluster.
    pub name: String,
    /// The project that the Cluster is scoped to, or empty if there is none.
    pub project: String,
    /// The Cluster's name in Argo CD if that differs from `name`, or else empty.
    pub alias: String,
    /// Whether other projects need an exact destination or an opt-in.
    pub is_private: bool,
    /// The project that the Cluster has left and stays private for, or else empty.
    pub former_tenant: String,
}

impl ResolvedDestination {
    /// Returns the project whose name opts other projects in to a private cluster.
    #[must_use]
    pub fn tenant(&self) -> &str {
        if self.former_tenant.is_empty() { &self.project } else { &self.former_tenant }
    }

    /// Returns the destination's own fields, for use when it cannot be resolved.
    #[must_use]
    pub fn as_written(destination: &Destination) -> Self {
        Self { server: destination.server.clone(), name: destination.name.clone(), ..Self::default() }
    }

    /// Returns the destination for `in-cluster`, for use when that Cluster is not registered.
    #[must_use]
    pub fn in_cluster() -> Self {
        Self { server: IN_CLUSTER_SERVER.to_owned(), name: IN_CLUSTER_NAME.to_owned(), ..Self::default() }
    }

    /// Returns whether this is `in-cluster`, the destination that includes the hub's own API.
    #[must_use]
    pub fn is_in_cluster(&self) -> bool {
        plain(&self.server) == IN_CLUSTER_SERVER || self.name == IN_CLUSTER_NAME
    }
}

/// The fields of a registered Cluster that are needed to resolve destinations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterEntry {
    pub name: String,
    /// The API server URLs by which Applications may refer to the Cluster.
    pub servers: Vec<String>,
    /// The project that the Cluster is scoped to, or empty if there is none.
    pub project: String,
    /// The cluster's Argo CD name if that is not a valid object name, or else empty. Applications may use it as their
    /// destination.
    pub alias: String,
    pub privacy: ClusterPrivacy,
    /// The project that the Cluster has left and stays private for, or else empty.
    pub former_tenant: String,
}

impl ClusterEntry {
    /// Reads a Cluster object, which does not show the privacy that it has through its project.
    #[must_use]
    pub fn of_object(cluster: &Value) -> Self {
        let spec = cluster.get("spec").and_then(|spec| ClusterSpec::deserialize(spec).ok()).unwrap_or_default();
        let annotation = |name: &str| manifest::annotation(cluster, name).unwrap_or_default().to_owned();
        let former_tenant = annotation(FORMER_TENANT_ANNOTATION);
        Self {
            name: manifest::name(cluster).to_owned(),
            servers: spec.servers,
            project: spec.project,
            alias: annotation(CLUSTER_ALIAS_ANNOTATION),
            privacy: if former_tenant.is_empty() { ClusterPrivacy::Shared } else { ClusterPrivacy::Private },
            former_tenant,
        }
    }

    /// Adds the privacy that `of_project` returns for the name of the Cluster's project.
    #[must_use]
    pub fn with_privacy(self, of_project: impl FnOnce(&str) -> ClusterPrivacy) -> Self {
        let privacy = self.privacy.max(of_project(&self.project));
        Self { privacy, ..self }
    }

    /// Returns the destination of an Application that names this Cluster.
    #[must_use]
    pub fn destination(&self) -> ResolvedDestination {
        resolved(self, None)
    }

    /// Reads the stored Cluster with this name. A missing one has only that name.
    #[must_use]
    pub fn stored(state: &State, name: &str) -> Self {
        let record = state.object(&ObjectKey::new(Kind::Cluster, "", name));
        let entry = record.map(|record| Self::of_object(&record.value_without_status())).unwrap_or_default();
        Self { name: name.to_owned(), ..entry }.with_privacy(|project| project_privacy(state, project))
    }
}

/// The reason why a destination cannot be resolved, with Argo CD's messages.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DestinationError {
    /// Both `server` and `name` are set.
    #[error("application destination can't have both name and server defined: {name} {server}")]
    Both { name: String, server: String },
    /// Neither `server` nor `name` is set.
    #[error("Destination server missing from app spec")]
    Missing,
    /// No Cluster has this name.
    #[error("there are no clusters with this name: {0}")]
    UnknownName(String),
    /// No Cluster lists this URL.
    #[error("error getting cluster by server {0:?}: cluster {0:?} not found")]
    UnknownServer(String),
    /// Several Clusters list this URL. The API rejects that, but a restored state can contain it.
    #[error("there are {} clusters with the same server {server:?}: [{}]", .names.len(), .names.join(" "))]
    Ambiguous { server: String, names: Vec<String> },
    /// Several Clusters have this name or alias.
    #[error("there are {} clusters with the same name {name:?}: [{}]", .names.len(), .names.join(" "))]
    AmbiguousName { name: String, names: Vec<String> },
}

impl DestinationError {
    /// Returns whether registering a Cluster would resolve the destination.
    #[must_use]
    pub const fn is_unknown_cluster(&self) -> bool {
        matches!(self, Self::UnknownName(_) | Self::UnknownServer(_))
    }
}

/// An index of the registered Clusters by name and URL. Build it once and reuse it for many Applications.
#[derive(Clone, Debug, Default)]
pub struct Destinations {
    by_name: BTreeMap<String, ClusterEntry>,
    names_by_server: BTreeMap<String, Vec<String>>,
    names_by_alias: BTreeMap<String, Vec<String>>,
}

impl Destinations {
    #[must_use]
    pub fn new(clusters: impl IntoIterator<Item = ClusterEntry>) -> Self {
        let mut index = Self::default();
        for cluster in clusters {
            for server in &cluster.servers {
                let names = index.names_by_server.entry(plain(server).to_owned()).or_default();
                if !names.contains(&cluster.name) {
                    names.push(cluster.name.clone());
                }
            }
            if !cluster.alias.is_empty() && cluster.alias != cluster.name {
                index.names_by_alias.entry(cluster.alias.clone()).or_default().push(cluster.name.clone());
            }
            index.by_name.insert(cluster.name.clone(), cluster);
        }
        index
    }

    /// Resolves a destination to its Cluster.
    ///
    /// # Errors
    /// Returns [`DestinationError`] unless the destination identifies exactly one Cluster.
    pub fn resolve(&self, destination: &Destination) -> Result<ResolvedDestination, DestinationError> {
        let Destination { server, name, .. } = destination;
        match (server.is_empty(), name.is_empty()) {
            (false, false) => Err(DestinationError::Both { name: name.clone(), server: server.clone() }),
            (true, true) => Err(DestinationError::Missing),
            (true, false) => Ok(resolved(self.named(name)?, None)),
            (false, true) => Ok(resolved(self.by_server(server)?, Some(server))),
        }
    }

    fn named(&self, name: &str) -> Result<&ClusterEntry, DestinationError> {
        let aliased = self.names_by_alias.get(name).into_iter().flatten().filter_map(|it| self.by_name.get(it));
        let found: Vec<&ClusterEntry> = self.by_name.get(name).into_iter().chain(aliased).collect();
        match found.as_slice() {
            [] => Err(DestinationError::UnknownName(name.to_owned())),
            [cluster] => Ok(*cluster),
            _ => {
                let names = found.iter().map(|cluster| cluster.name.clone()).collect();
                Err(DestinationError::AmbiguousName { name: name.to_owned(), names })
            }
        }
    }

    fn by_server(&self, server: &str) -> Result<&ClusterEntry, DestinationError> {
        let unknown = || DestinationError::UnknownServer(server.to_owned());
        let name = match self.names_by_server.get(plain(server)).map(Vec::as_slice) {
            Some([name]) => name,
            Some([_, _, ..]) => {
                let names = self.names_by_server.get(plain(server)).cloned().unwrap_or_default();
                return Err(DestinationError::Ambiguous { server: server.to_owned(), names });
            }
            _ if plain(server) == IN_CLUSTER_SERVER => IN_CLUSTER_NAME,
            _ => plain(server).strip_prefix(OWN_SCHEME).ok_or_else(unknown)?,
        };
        self.by_name.get(name).or_else(|| self.named(name).ok()).ok_or_else(unknown)
    }
}

fn resolved(cluster: &ClusterEntry, written: Option<&str>) -> ResolvedDestination {
    let fallback = || {
        let of_name = if cluster.name == IN_CLUSTER_NAME { IN_CLUSTER_SERVER } else { "" };
        cluster.servers.first().map_or(of_name, String::as_str)
    };
    ResolvedDestination {
        server: written.unwrap_or_else(fallback).to_owned(),
        name: cluster.name.clone(),
        project: cluster.project.clone(),
        alias: cluster.alias.clone(),
        is_private: cluster.privacy.is_private(),
        former_tenant: cluster.former_tenant.clone(),
    }
}

/// Returns the URL without trailing slashes.
fn plain(server: &str) -> &str {
    server.trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(extra: &[&str]) -> Destinations {
        let mut clusters = vec![
            ClusterEntry {
                name: "a".into(),
                servers: vec!["https://a:6443".into(), "https://a2".into()],
                project: "p".into(),
                alias: "Old_A".into(),
                privacy: ClusterPrivacy::Private,
                former_tenant: String::new(),
            },
            ClusterEntry { name: "in-cluster".into(), ..ClusterEntry::default() },
        ];
        clusters.extend(extra.iter().map(|name| ClusterEntry {
            name: (*name).into(),
            servers: vec![IN_CLUSTER_SERVER.into()],
            ..ClusterEntry::default()
        }));
        Destinations::new(clusters)
    }

    fn to(server: &str, name: &str) -> Destination {
        Destination { server: server.into(), name: name.into(), namespace: "n".into() }
    }

    #[test]
    fn a_destination_is_a_server_or_a_name() {
        let index = index(&[]);
        let expect = ResolvedDestination {
            server: "https://a:6443".into(),
            name: "a".into(),
            project: "p".into(),
            alias: "Old_A".into(),
            is_private: true,
            former_tenant: String::new(),
        };
        assert_eq!(index.resolve(&to("", "a")), Ok(expect));
        assert_eq!(index.resolve(&to("https://a:6443/", "")).map(|found| found.name), Ok("a".to_owned()));
        assert_eq!(index.resolve(&to("windlass://a", "")).map(|found| found.name), Ok("a".to_owned()));
        assert_eq!(index.resolve(&to("", "Old_A")).map(|found| found.name), Ok("a".to_owned()));
        let error = |server, name| index.resolve(&to(server, name)).unwrap_err().to_string();
        assert_eq!(error("s", "n"), "application destination can't have both name and server defined: n s");
        assert_eq!(error("", ""), "Destination server missing from app spec");
        assert_eq!(error("", "b"), "there are no clusters with this name: b");
        assert_eq!(
            error("https://b", ""),
            "error getting cluster by server \"https://b\": cluster \"https://b\" not found"
        );
    }

    #[test]
    fn a_name_of_two_clusters_is_no_destination() {
        let cluster =
            |name: &str, alias: &str| ClusterEntry { name: name.into(), alias: alias.into(), ..Default::default() };
        for (first, second) in [(cluster("a", "x"), cluster("b", "x")), (cluster("x", "old"), cluster("b", "x"))] {
            let found = Destinations::new([first, second]).resolve(&to("", "x"));
            assert!(matches!(found, Err(DestinationError::AmbiguousName { .. })), "{found:?}");
        }
    }

    #[test]
    fn the_local_url_is_in_cluster_unless_it_is_claimed() {
        let name = |index: &Destinations| index.resolve(&to(IN_CLUSTER_SERVER, "")).map(|found| found.name);
        assert_eq!(name(&index(&[])), Ok("in-cluster".to_owned()));
        assert_eq!(name(&index(&["hub"])), Ok("hub".to_owned()));
        assert!(matches!(name(&index(&["hub", "other"])), Err(DestinationError::Ambiguous { .. })));
        assert!(matches!(name(&Destinations::default()), Err(DestinationError::UnknownServer(_))));
        assert_eq!(index(&[]).resolve(&to("", "in-cluster")).unwrap().server, IN_CLUSTER_SERVER);
    }
}
