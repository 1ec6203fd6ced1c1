//! Resolves the annotations of one cluster's Applications to a graph. The hub and the linter both use it.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    rc::Rc,
};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_formats::{
    fair::{Contention, FairShare},
    glob::{self, Dialect},
};
use windlass_model::ids::NamespacedName;
use windlass_protocol::dependencies::{ALLOW_DEPENDANTS_ANNOTATION, DEPENDS_ON_ANNOTATION, LogPosition};

use super::annotation::{self, Reference};
use crate::app_of_apps::patterns;

/// The maximum number of dependencies of one Application, and of names and requirements in its annotation.
pub const DEPENDENCIES_MAX: usize = 100;
/// The maximum size of all dependencies of one cluster in the agent's rules, a quarter of that document's limit.
const CLUSTER_BYTES_MAX: usize = 1024 * 1024;
/// The maximum work of resolving one cluster, which takes a fraction of a second. Testing one requirement of a selector on
/// one Application costs one step.
const CLUSTER_STEPS_MAX: usize = 4_000_000;
/// The steps that one byte of an annotation costs.
const STEPS_PER_BYTE: usize = 2;
/// The size of a dependency in the agent's rules, without its namespace and name.
const NAME_OVERHEAD: usize = 27;
/// The maximum number of Applications that the problem of a cycle names.
const CYCLE_NAMES_MAX: usize = 10;

/// An Application on the cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterApplication<'a> {
    pub name: &'a NamespacedName,
    pub project: &'a str,
    pub labels: &'a BTreeMap<String, String>,
    /// The value of the annotation, or an empty string.
    pub depends_on: &'a str,
    pub is_deleting: bool,
}

/// A reason why an Application cannot sync until a user changes something. This enum is stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DependencyProblem {
    #[error(
        "{0:?} in {DEPENDS_ON_ANNOTATION} is neither a list of Application names nor a label selector; separate names \
         from selectors with a semicolon"
    )]
    Invalid(String),
    #[error("{}", unavailable(.0))]
    Missing(NamespacedName),
    /// The message is that of `Missing`, so that it does not reveal the Applications of other projects.
    #[error("{}", unavailable(.0))]
    Denied(NamespacedName),
    #[error("the selector {0:?} matches no Application on the same cluster that this project may depend on")]
    NoMatch(String),
    #[error("the dependency {0} is being deleted; remove it from {DEPENDS_ON_ANNOTATION}")]
    Deleting(NamespacedName),
    /// The path from the Application back to itself. A long one is cut off.
    #[error("the dependencies form a cycle ({}); remove one of them from {DEPENDS_ON_ANNOTATION}", path(.0))]
    Cycle(Vec<NamespacedName>),
    #[error("the Application has more than {DEPENDENCIES_MAX} dependencies; depend on fewer Applications")]
    TooMany,
    #[error("the dependencies of the cluster's Applications exceed {CLUSTER_BYTES_MAX} bytes; remove some of them")]
    ClusterFull,
    /// The leader has not seen the change at this position yet.
    #[error("the hub has not resolved them yet")]
    Unresolved(LogPosition),
    #[error(
        "the project's dependencies exceed its share on this cluster; use fewer or shorter selectors in \
         {DEPENDS_ON_ANNOTATION}"
    )]
    ShareExceeded,
}

impl DependencyProblem {
    /// Returns whether the Application has no edges in the graph because of this problem.
    pub(super) const fn hides_dependencies(&self) -> bool {
        matches!(self, Self::Invalid(_) | Self::Cycle(_) | Self::TooMany | Self::ClusterFull | Self::ShareExceeded)
    }

    /// Returns whether the problem ends without a user.
    pub(super) const fn is_unresolved(&self) -> bool {
        matches!(self, Self::Unresolved(_))
    }
}

fn unavailable(name: &NamespacedName) -> String {
    format!(
        "the dependency {name} does not exist on the same cluster, or its project does not list this project in \
         {ALLOW_DEPENDANTS_ANNOTATION}"
    )
}

fn path(names: &[NamespacedName]) -> String {
    let rest = (names.first() != names.last()).then(|| "...".to_owned());
    names.iter().map(ToString::to_string).chain(rest).collect::<Vec<_>>().join(" -> ")
}

/// The edges and problems of one Application.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedDependencies {
    /// The dependencies. They are empty for an Application in a cycle, so the graph never has one.
    pub requires: Vec<NamespacedName>,
    pub problems: Vec<DependencyProblem>,
    /// The dependants that must be gone before this Application is deleted. It is empty unless a deletion was requested.
    pub deleted_after: Vec<NamespacedName>,
}

/// Returns whether an AppProject lets the Applications of the project `dependant` depend on its own.
#[must_use]
pub fn allows_dependants(project: &Value, dependant: &str) -> bool {
    patterns(project, ALLOW_DEPENDANTS_ANNOTATION)
        .iter()
        .any(|pattern| glob::matches(pattern, dependant, Dialect::Text))
}

/// Returns whether an annotation may refer to an Application for which `is_known` is false.
pub(super) fn may_refer_to_others(
    application: &ClusterApplication<'_>,
    is_known: impl Fn(&NamespacedName) -> bool,
) -> bool {
    let references = annotation::parse(application.depends_on, &application.name.namespace).unwrap_or_default();
    references.iter().any(|reference| !matches!(reference, Reference::Name(name) if is_known(name)))
}

/// Returns the result for each Application that has dependencies, problems or dependants. `allows` receives the projects
/// of a dependency and of its dependant, if they differ.
pub fn resolve(
    applications: &[ClusterApplication<'_>],
    allows: impl FnMut(&str, &str) -> bool,
) -> BTreeMap<NamespacedName, ResolvedDependencies> {
    resolve_within(applications, allows, Limits::PerProject)
}

/// The way in which the dependencies of a cluster are limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limits {
    /// Only their total size is limited, as in state version 7.
    PerCluster,
    PerProject,
}

pub(super) fn resolve_within(
    applications: &[ClusterApplication<'_>],
    mut allows: impl FnMut(&str, &str) -> bool,
    limits: Limits,
) -> BTreeMap<NamespacedName, ResolvedDependencies> {
    let projects = applications.iter().filter(|it| !it.depends_on.is_empty()).map(|it| it.project);
    let (contention, steps) = match limits {
        Limits::PerCluster => (Contention::Alone, usize::MAX),
        Limits::PerProject => (Contention::among(projects), CLUSTER_STEPS_MAX),
    };
    let mut resolver = Resolver {
        applications,
        by_name: applications.iter().enumerate().map(|(index, it)| (it.name, index)).collect(),
        allowed: BTreeMap::new(),
        allows: &mut allows,
        parsed: BTreeMap::new(),
        bytes: FairShare::new(CLUSTER_BYTES_MAX),
        steps: FairShare::new(steps),
        contention,
    };
    let (edges, problems): (Vec<_>, Vec<_>) = applications.iter().map(|it| resolver.edges(it)).unzip();
    let mut resolved = BTreeMap::<NamespacedName, ResolvedDependencies>::new();
    let names = |indexes: &[usize]| indexes.iter().filter_map(|it| Some(applications.get(*it)?.name.clone())).collect();
    for (index, ((application, own), mut problems)) in applications.iter().zip(&edges).zip(problems).enumerate() {
        let cycle = find_cycle(&edges, index);
        let own = if cycle.is_some() { &[] } else { own.as_slice() };
        if let Some(mut cycle) = cycle {
            cycle.truncate(CYCLE_NAMES_MAX);
            problems.insert(0, DependencyProblem::Cycle(names(&cycle)));
        }
        for dependency in own.iter().filter_map(|it| applications.get(*it)) {
            let entry = resolved.entry(dependency.name.clone()).or_default();
            entry.deleted_after.extend(dependency.is_deleting.then(|| application.name.clone()));
        }
        if !own.is_empty() || !problems.is_empty() {
            let entry = resolved.entry(application.name.clone()).or_default();
            (entry.requires, entry.problems) = (names(own), problems);
        }
    }
    resolved
}

struct Resolver<'a, 'f> {
    applications: &'a [ClusterApplication<'a>],
    by_name: BTreeMap<&'a NamespacedName, usize>,
    /// The results of `allows`.
    allowed: BTreeMap<(&'a str, &'a str), bool>,
    allows: &'f mut dyn FnMut(&str, &str) -> bool,
    /// The annotations by their namespace and text. The Applications of an ApplicationSet often share one.
    parsed: BTreeMap<(&'a str, &'a str), ParsedAnnotation>,
    /// The size of the dependencies so far.
    bytes: FairShare,
    /// The work so far.
    steps: FairShare,
    contention: Contention,
}

type ParsedAnnotation = Result<Rc<[Reference]>, DependencyProblem>;

impl<'a> Resolver<'a, '_> {
    fn is_allowed(&mut self, dependency: &'a str, dependant: &'a str) -> bool {
        dependency == dependant
            || *self.allowed.entry((dependency, dependant)).or_insert_with(|| (self.allows)(dependency, dependant))
    }

    /// Parses an annotation, if the project's share has room for that and for its selectors.
    fn references(&mut self, own: &ClusterApplication<'a>) -> ParsedAnnotation {
        let (namespace, text) = (own.name.namespace.as_str(), own.depends_on);
        if !self.steps.try_take(own.project, text.len() * STEPS_PER_BYTE, self.contention) {
            return Err(DependencyProblem::ShareExceeded);
        }
        let parse = || annotation::parse(text, namespace).map(Rc::from);
        let references = self.parsed.entry((namespace, text)).or_insert_with(parse).clone()?;
        let steps = references.iter().map(|reference| match reference {
            Reference::Name(_) => 0,
            Reference::Selector(selector, _) => selector.len().max(1) * self.applications.len(),
        });
        let steps = steps.sum();
        let has_room = self.steps.try_take(own.project, steps, self.contention);
        if has_room { Ok(references) } else { Err(DependencyProblem::ShareExceeded) }
    }

    /// Returns the indexes of an Application's dependencies, and the problems other than cycles.
    fn edges(&mut self, own: &ClusterApplication<'a>) -> (Vec<usize>, Vec<DependencyProblem>) {
        let references = match self.references(own) {
            Ok(references) => references,
            Err(problem) => return (Vec::new(), vec![problem]),
        };
        let (all, mut edges, mut problems) = (self.applications, BTreeSet::new(), Vec::new());
        for reference in references.iter() {
            match reference {
                Reference::Name(name) => match self.by_name.get(name).and_then(|it| Some((*it, all.get(*it)?))) {
                    None => problems.push(DependencyProblem::Missing(name.clone())),
                    Some((index, other)) if self.is_allowed(other.project, own.project) => {
                        edges.insert(index);
                        problems.extend(other.is_deleting.then(|| DependencyProblem::Deleting(name.clone())));
                    }
                    Some(_) => problems.push(DependencyProblem::Denied(name.clone())),
                },
                Reference::Selector(selector, text) => {
                    let mut matches: Vec<_> = all.iter().enumerate().filter(|(_, it)| it.name != own.name).collect();
                    matches.retain(|(_, other)| {
                        selector.matches(other.labels) && self.is_allowed(other.project, own.project)
                    });
                    // One of several matches can be deleted while the dependant stays, but not the last one.
                    if matches.iter().all(|(_, other)| other.is_deleting) {
                        problems.push(DependencyProblem::NoMatch(text.clone()));
                    } else if !own.is_deleting {
                        matches.retain(|(_, other)| !other.is_deleting);
                    }
                    edges.extend(matches.into_iter().map(|(index, _)| index));
                }
            }
        }
        if edges.len() > DEPENDENCIES_MAX {
            return (Vec::new(), vec![DependencyProblem::TooMany]);
        }
        let names = edges.iter().filter_map(|index| all.get(*index)).map(|it| it.name);
        let bytes = names.map(|it| it.namespace.len() + it.name.len() + NAME_OVERHEAD).sum::<usize>();
        if !self.bytes.try_take(own.project, bytes, self.contention) {
            let problem = match self.contention {
                Contention::Alone => DependencyProblem::ClusterFull,
                Contention::Shared => DependencyProblem::ShareExceeded,
            };
            return (Vec::new(), vec![problem]);
        }
        (edges.into_iter().collect(), problems)
    }
}

/// Returns the shortest path from a node back to itself, with the node at both ends.
pub(super) fn find_cycle(edges: &[Vec<usize>], start: usize) -> Option<Vec<usize>> {
    edges.get(start)?.first()?;
    let (mut reached_from, mut queue) = (vec![None; edges.len()], VecDeque::from([start]));
    while let Some(node) = queue.pop_front() {
        for next in edges.get(node)? {
            if *next == start {
                let back = std::iter::successors(Some(node), |node| *reached_from.get(*node)?);
                let mut cycle: Vec<usize> = std::iter::once(start).chain(back).collect();
                cycle.reverse();
                return Some(cycle);
            }
            if let Some(from @ None) = reached_from.get_mut(*next) {
                *from = Some(node);
                queue.push_back(*next);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resolves Applications that are given as `name project tier depends-on`. A `-` before the name marks a deletion.
    fn resolved(lines: &[&str]) -> BTreeMap<String, ResolvedDependencies> {
        let fields: Vec<Vec<&str>> = lines.iter().map(|line| line.splitn(4, ' ').collect()).collect();
        let owned = |it: &Vec<&str>| {
            (NamespacedName::new("ns", it[0].trim_start_matches('-')), BTreeMap::from([("tier".into(), it[2].into())]))
        };
        let owned: Vec<_> = fields.iter().map(owned).collect();
        let applications = fields.iter().zip(&owned).map(|(it, (name, labels))| ClusterApplication {
            name,
            project: it[1],
            labels,
            depends_on: it.get(3).copied().unwrap_or_default(),
            is_deleting: it[0].starts_with('-'),
        });
        let all = resolve(&applications.collect::<Vec<_>>(), |dependency, _| dependency == "open");
        all.into_iter().map(|(name, it)| (name.name, it)).collect()
    }

    fn names(names: &[&str]) -> Vec<NamespacedName> {
        names.iter().map(|name| NamespacedName::new("ns", *name)).collect()
    }

    #[test]
    fn another_project_must_allow_the_dependency() {
        let all =
            resolved(&["a open infra", "b closed infra", "c own infra", "d own app tier=infra", "e own app a,b,x"]);
        assert_eq!((&all["d"].requires, &all["e"].requires), (&names(&["a", "c"]), &names(&["a"])));
        let [denied, missing] = [names(&["b"]).remove(0), names(&["x"]).remove(0)];
        assert_eq!(all["e"].problems, [DependencyProblem::Denied(denied.clone()), DependencyProblem::Missing(missing)]);
        assert_eq!(all["e"].problems[0].to_string(), DependencyProblem::Missing(denied).to_string());
    }

    #[test]
    fn a_deletion_waits_for_dependants_that_are_deleted_or_would_lose_their_dependency() {
        let all = resolved(&["-a p x", "b p x", "-c p y", "d p z tier=x;tier=y", "-e p z tier=x", "f p z a"]);
        assert_eq!((&all["a"].deleted_after, &all["c"].deleted_after), (&names(&["e", "f"]), &names(&["d"])));
        assert_eq!(all["b"].deleted_after, []);
    }

    #[test]
    fn a_project_that_exceeds_its_share_leaves_room_for_others() {
        let values = format!("tier in ({}x)", "y,".repeat(100_000));
        let names = (0..99).map(|number| format!("a{number:0>200}")).collect::<Vec<_>>();
        for annotation in [values, names.join(",")] {
            let mut lines: Vec<String> = names.iter().map(|name| format!("{name} big x")).collect();
            lines.extend((0..60).map(|number| format!("b{number} big z {annotation}")));
            lines.extend(["crds small x".to_owned(), "web small z tier=x".to_owned()]);
            let all = resolved(&lines.iter().map(String::as_str).collect::<Vec<_>>());
            assert_eq!((&all["b0"].problems, &all["web"].problems), (&Vec::new(), &Vec::new()));
            assert_eq!(all["b59"].problems, [DependencyProblem::ShareExceeded]);
        }
    }

    /// Checks every graph of three Applications against its transitive closure.
    #[test]
    fn exactly_the_applications_on_a_cycle_have_that_problem() {
        let all = ["a", "b", "c"];
        for code in 0..512 {
            let mut reaches: [[bool; 3]; 3] =
                [0, 1, 2].map(|from| [0, 1, 2].map(|to| code >> (from * 3 + to) & 1 == 1));
            let line = |from: usize| {
                let named = (0..3).filter(|to| reaches[from][*to]).map(|to| all[to]);
                format!("-{} p x {}", all[from], named.collect::<Vec<_>>().join(","))
            };
            let found = resolved(&[&line(0), &line(1), &line(2)]);
            for index in 0..27 {
                let (via, from, to) = (index / 9, index / 3 % 3, index % 3);
                reaches[from][to] |= reaches[from][via] && reaches[via][to];
            }
            for (index, name) in all.into_iter().enumerate() {
                let own = found.get(name).cloned().unwrap_or_default();
                let has_cycle = own.problems.iter().any(|it| matches!(it, DependencyProblem::Cycle(_)));
                assert_eq!(has_cycle, reaches[index][index], "graph {code}, {name}");
                let blocks_deletion = found.values().any(|it| it.deleted_after.iter().any(|it| it.name == name));
                assert!(!has_cycle || !blocks_deletion, "graph {code}: a cycle must not block a deletion");
            }
        }
    }
}
