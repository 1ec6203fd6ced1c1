//! Builds kustomizations recursively: loads their resources, runs the steps in order and finishes the result at the
//! root.

mod expansion;
mod loading;
mod steps;

use std::sync::Arc;

use windlass_formats::yaml::{Node, Style};

use super::{
    KustomizeFlags,
    config::{self, Config},
    file::{FileKind, Kustomization},
    generator,
    origin::Origin,
    plugin,
    resource::Resource,
    resource_map::ResourceMap,
    schema::Schema,
    variables::{self, Variables},
};
use crate::{
    error::{Problem, ProblemKind, RenderError},
    path,
    reader::Reader,
    remote::{GitDirectory, is_web_address},
};

/// The state shared by all kustomizations of one build.
pub(super) struct Build<'r, 't> {
    pub(super) reader: &'r mut Reader<'t>,
    pub(super) flags: &'r KustomizeFlags,
    pub(super) schema: Schema,
    /// The number of bases and components that were built so far.
    directories: usize,
}

/// The resources, transformer configuration and variables collected so far for one kustomization.
#[derive(Default)]
pub(super) struct Accumulator {
    pub(super) map: ResourceMap,
    /// The merged transformer configuration, or `None` before the first merge.
    pub(super) config: Option<Arc<Config>>,
    pub(super) variables: Variables,
}

/// A kustomization being built, linked to the kustomizations that include it.
pub(super) struct Level<'l> {
    pub(super) root: String,
    pub(super) file: String,
    pub(super) kustomization: Kustomization,
    /// The origin of this kustomization. Tracked only if the root sets `buildMetadata`.
    pub(super) origin: Option<Origin>,
    parent: Option<&'l Self>,
}

impl Level<'_> {
    fn depth(&self) -> usize {
        1 + self.parent.map_or(0, Self::depth)
    }

    /// Returns the directory of this kustomization or an ancestor that is in or below `candidate`. A match means an
    /// include cycle.
    fn visited_within(&self, candidate: &str) -> Option<&str> {
        if path::is_within(&self.root, candidate) {
            return Some(&self.root);
        }
        self.parent.and_then(|parent| parent.visited_within(candidate))
    }

    fn file_name(&self) -> &str {
        path::base_name(&self.file)
    }

    /// Returns this kustomization's `namespace`, or that of the nearest ancestor that sets one.
    fn namespace(&self) -> &str {
        match (self.kustomization.namespace.as_str(), self.parent) {
            ("", Some(parent)) => parent.namespace(),
            (own, _) => own,
        }
    }
}

impl<'r, 't> Build<'r, 't> {
    pub(super) fn new(reader: &'r mut Reader<'t>, flags: &'r KustomizeFlags) -> Self {
        Self { schema: Schema::default(), reader, flags, directories: 0 }
    }

    /// Builds the root kustomization in `root` and applies the final steps, such as name hashes and references.
    pub(super) fn run(
        &mut self,
        root: &str,
        adjust: &mut dyn FnMut(&mut Kustomization, &mut Reader<'_>) -> Result<(), Problem>,
    ) -> Result<(ResourceMap, Kustomization), RenderError> {
        let real = self.reader.without_links(root)?;
        let root = real.as_deref().unwrap_or(root);
        let (file, mut kustomization) = self.read_kustomization(root)?;
        adjust(&mut kustomization, self.reader).map_err(|problem| problem.in_file(&file))?;
        self.set_schema(root, &kustomization)?;
        let origin = (!kustomization.build_metadata.is_empty()).then(Origin::default);
        let level = Level { root: root.to_owned(), file, kustomization, origin, parent: None };
        let accumulator = self.accumulate(&level, Accumulator::default())?;
        let map = self.finish(accumulator).map_err(|problem| problem.in_file(&level.file))?;
        Ok((map, level.kustomization))
    }

    /// Builds one kustomization. `accumulator` is the parent's for a component, and empty otherwise.
    fn accumulate(&mut self, level: &Level<'_>, accumulator: Accumulator) -> Result<Accumulator, RenderError> {
        let kustomization = &level.kustomization;
        let here = |problem: Problem| problem.in_file(&level.file);
        let mut accumulator = self
            .resources(level, accumulator, &kustomization.resources)
            .map_err(|error| within("accumulating resources", error))?;
        let config = self.configuration(level).map_err(here)?;
        config::merge_shared(&mut accumulator.config, &config).map_err(here)?;
        self.generate(level, &mut accumulator)?;
        let mut accumulator =
            self.components(level, accumulator).map_err(|error| within("accumulating components", error))?;
        let config = accumulator.config.clone().unwrap_or_default();
        for step in self.transformers(level, &config)? {
            self.reader.charge_steps(step.steps(&accumulator.map)).map_err(here)?;
            step.apply(&mut accumulator.map, &self.schema, self.reader).map_err(here)?;
        }
        for validator in plugin::validators(self, level)? {
            self.reader.charge_steps(validator.steps(&accumulator.map)).map_err(here)?;
            validator.check(&accumulator.map, &self.schema, self.reader).map_err(here)?;
        }
        self.check_limit(&accumulator.map).map_err(here)?;
        variables::declare(&mut accumulator.variables, &mut accumulator.map, &kustomization.vars, &self.schema)
            .map_err(here)?;
        Ok(accumulator)
    }

    fn check_limit(&self, map: &ResourceMap) -> Result<(), Problem> {
        let limit = self.reader.limits.bundle_resources;
        if map.list.len() > limit { Err(Problem::limit("bundle_resources", limit)) } else { Ok(()) }
    }

    fn configuration(&mut self, level: &Level<'_>) -> Result<Arc<Config>, Problem> {
        let mut config = Config::built_in();
        for path in &level.kustomization.configurations {
            let (file, content) = self.load(&level.root, path)?;
            Arc::make_mut(&mut config).merge(&config::from_bytes(&file, &content)?)?;
        }
        for path in &level.kustomization.crds {
            let (file, content) = self.load(&level.root, path)?;
            Arc::make_mut(&mut config).merge(&config::from_crds(&file, &content)?)?;
        }
        Ok(config)
    }

    /// Loads the files and builds the directories in `paths`, adding their resources to `accumulator`.
    pub(super) fn resources(
        &mut self,
        level: &Level<'_>,
        mut accumulator: Accumulator,
        paths: &[String],
    ) -> Result<Accumulator, RenderError> {
        self.require_remotes(level, "resources", paths)?;
        for entry in paths {
            let here = |problem: Problem| problem.in_file(&level.file).in_field("resources");
            let target = self.locate(&level.root, entry).map_err(here)?;
            if !entry.is_empty() && self.reader.is_directory(&target)? {
                accumulator = self.directory(level, accumulator, entry, &target, FileKind::Kustomization)?;
                continue;
            }
            let from = |problem: Problem| problem.with_context(format!("accumulating resources from '{entry}'"));
            let (file, content) = self.load(&level.root, entry).map_err(from).map_err(here)?;
            let nodes = self.reader.documents(&file, &content)?;
            let mut resources = resources_from(nodes, &self.schema).map_err(|problem| problem.in_file(&file))?;
            if let Some(origin) = &level.origin {
                for resource in &mut resources {
                    resource.origin = Some(origin.append(entry));
                }
            }
            let merging =
                |problem: Problem| problem.with_context(format!("merging resources from '{entry}'")).in_file(&file);
            accumulator.map.append_all(resources).map_err(merging)?;
            self.check_limit(&accumulator.map).map_err(here)?;
        }
        Ok(accumulator)
    }

    fn components(&mut self, level: &Level<'_>, mut accumulator: Accumulator) -> Result<Accumulator, RenderError> {
        self.require_remotes(level, "components", &level.kustomization.components)?;
        for entry in &level.kustomization.components {
            let here = |problem: Problem| problem.in_file(&level.file).in_field("components");
            if entry.is_empty() {
                return Err(here(Problem::field("loader.New \"new root cannot be empty\"")).into());
            }
            let target = self.locate(&level.root, entry).map_err(here)?;
            if !self.reader.is_directory(&target)? {
                let is_file = self.reader.file(&target)?.is_some();
                let why = if is_file { ": file is not directory" } else { " doesn't exist" };
                let message = format!("loader.New \"must build at directory: '{target}'{why}\"");
                return Err(here(Problem::new(ProblemKind::NotFound, message)).into());
            }
            accumulator = self.directory(level, accumulator, entry, &target, FileKind::Component)?;
        }
        Ok(accumulator)
    }

    fn directory(
        &mut self,
        level: &Level<'_>,
        mut accumulator: Accumulator,
        entry: &str,
        target: &str,
        wanted: FileKind,
    ) -> Result<Accumulator, RenderError> {
        if is_ambiguous(entry) {
            let message = format!(
                "path {entry:?} is ambiguous: resolves to {target:?} after normalization, which is likely not the intended \
                 target; check for YAML indentation errors in your kustomization file"
            );
            return Err(Problem::field(message).in_file(&level.file).into());
        }
        let real = self.reader.without_links(target)?;
        let target = real.as_deref().unwrap_or(target);
        if let Some(visited) = level.visited_within(target) {
            let message = format!("cycle detected: candidate root '{target}' contains visited root '{visited}'");
            return Err(Problem::new(ProblemKind::Cycle, message).in_file(&level.file).into());
        }
        if level.depth() >= self.reader.limits.depth {
            return Err(Problem::limit("depth", self.reader.limits.depth).in_file(&level.file).into());
        }
        self.count_directory(level)?;
        let (file, mut kustomization) = self.read_kustomization(target)?;
        kustomization.build_metadata.clone_from(&level.kustomization.build_metadata);
        self.set_schema(target, &kustomization)?;
        if kustomization.kind != wanted {
            let message = match wanted {
                FileKind::Component => format!(
                    "accumulateDirectory: \"expected kind 'Component' for path '{target}' but got '{}'\"",
                    kustomization.kind.name()
                ),
                FileKind::Kustomization => format!("expected kind != 'Component' for path '{target}'"),
            };
            return Err(Problem::field(message).in_file(&file).in_field("kind").into());
        }
        let origin = level.origin.as_ref().map(|origin| origin.append(entry));
        let below = Level { root: target.to_owned(), file, kustomization, origin, parent: Some(level) };
        let recursed = |error| within(&format!("recursed accumulation of path '{target}'"), error);
        match wanted {
            // A component transforms the resources that its parent has already collected.
            FileKind::Component => {
                let accumulator = self.accumulate(&below, accumulator).map_err(recursed)?;
                let merging = |problem: Problem| problem.in_file(&below.file);
                accumulator.map.check_unique("may not add resource with an already registered id").map_err(merging)?;
                Ok(accumulator)
            }
            FileKind::Kustomization => {
                let made = self.accumulate(&below, Accumulator::default()).map_err(recursed)?;
                let merging = |problem: Problem| {
                    problem.with_context(format!("recursed merging from path '{target}'")).in_file(&level.file)
                };
                accumulator.map.append_all(made.map.list).map_err(merging)?;
                if let Some(config) = &made.config {
                    config::merge_shared(&mut accumulator.config, config).map_err(merging)?;
                }
                variables::merge(&mut accumulator.variables, made.variables).map_err(merging)?;
                Ok(accumulator)
            }
        }
    }

    fn generate(&mut self, level: &Level<'_>, accumulator: &mut Accumulator) -> Result<(), RenderError> {
        let kustomization = &level.kustomization;
        self.need_charts(level)?;
        let global = kustomization.generator_options.as_ref();
        let kinds = [
            (generator::Kind::ConfigMap, "ConfigMapGenerator", "configMapGenerator", &kustomization.config_maps),
            (generator::Kind::Secret, "SecretGenerator", "secretGenerator", &kustomization.secrets),
        ];
        for (kind, plugin, field, generators) in kinds {
            for (index, generator) in generators.iter().enumerate() {
                let here = |problem: Problem| problem.in_file(&level.file).in_field(format!("{field}[{index}]"));
                let options = generator::merged_options(generator.options.as_ref(), global);
                let mut resource = generator::generate(self, &level.root, kind, generator, &options).map_err(here)?;
                resource.origin = level.origin.as_ref().map(|origin| origin.built_in(level.file_name(), plugin));
                accumulator.map.absorb(resource, &self.schema).map_err(here)?;
            }
        }
        for (index, chart) in kustomization.charts.iter().enumerate() {
            let here = |problem: Problem| problem.in_file(&level.file).in_field(format!("helmCharts[{index}]"));
            for mut resource in self.inflate(&level.root, chart, level.namespace()).map_err(here)? {
                resource.origin = level
                    .origin
                    .as_ref()
                    .map(|origin| origin.built_in(level.file_name(), "HelmChartInflationGenerator"));
                accumulator.map.absorb(resource, &self.schema).map_err(here)?;
                self.check_limit(&accumulator.map).map_err(here)?;
            }
        }
        for resource in plugin::generators(self, level)? {
            accumulator.map.absorb(resource, &self.schema).map_err(|problem| problem.in_file(&level.file))?;
        }
        Ok(())
    }

    /// Runs the steps that apply once at the root: name hashes, name references, variables and removal of local-config
    /// resources.
    fn finish(&mut self, accumulator: Accumulator) -> Result<ResourceMap, Problem> {
        let Accumulator { mut map, config, variables } = accumulator;
        let config = config.unwrap_or_default();
        super::transform::add_hashes(&mut map, &self.schema)?;
        super::name_reference::fix(&mut map, &config, &self.schema)?;
        variables::resolve(&mut map, &variables, &config.var_reference, &mut self.reader.warnings)?;
        map.list.iter().try_for_each(|resource| super::resource::check_named(&resource.node))?;
        map.check_unique("may not add resource with an already registered id")?;
        map.list.retain(|resource| {
            let local = resource.node.get("metadata").and_then(|metadata| metadata.get("annotations"));
            let local = local.and_then(|annotations| annotations.get("config.kubernetes.io/local-config"));
            local.is_none_or(|value| value.text() == "false")
        });
        Ok(map)
    }
}

/// Returns whether a local directory has `..` inside a segment, as two list entries do that wrong indentation has joined.
fn is_ambiguous(entry: &str) -> bool {
    entry.split('/').any(|segment| segment != ".." && segment.contains(".."))
        && !is_web_address(entry)
        && GitDirectory::parse(entry).is_none()
}

fn within(step: &str, mut error: RenderError) -> RenderError {
    for problem in &mut error.problems {
        problem.message = format!("{step}: {}", problem.message);
    }
    error
}

/// Converts YAML documents to resources. Lists are expanded, empty documents are dropped, and a missing name or kind is
/// an error.
pub(super) fn resources_from(mut nodes: Vec<Node>, schema: &Schema) -> Result<Vec<Resource>, Problem> {
    if let [only] = nodes.as_mut_slice() {
        let kind = only.get("kind").map_or("", Node::text);
        if matches!(kind, "List" | "ResourceList")
            && let Some(Node::Sequence(items)) = only.remove("items")
        {
            nodes = items;
        }
    }
    let mut queue = std::collections::VecDeque::new();
    push_valid(&mut queue, nodes)?;
    let mut resources = Vec::with_capacity(queue.len());
    while let Some(mut node) = queue.pop_front() {
        let is_list = node.get("kind").map_or("", Node::text).ends_with("List");
        match is_list.then(|| node.remove("items")).flatten() {
            None => resources.push(Resource::new(node, schema)),
            Some(Node::Sequence(mut items)) => {
                items.iter_mut().for_each(unfold);
                push_valid(&mut queue, items)?;
            }
            Some(items) if items.is_null() => {}
            Some(items) => {
                return Err(Problem::object(format!("expected array in items, but found {}", items.kind_name()))
                    .at_line(node.line()));
            }
        }
    }
    Ok(resources)
}

/// Converts folded scalars to literal style. Kustomize expands nested lists through plain values, which loses the
/// folded style.
fn unfold(node: &mut Node) {
    match node {
        Node::Scalar(scalar) if scalar.style == Style::Folded => scalar.style = Style::Literal,
        Node::Scalar(_) => {}
        Node::Sequence(items) => items.iter_mut().for_each(unfold),
        Node::Mapping(entries) => entries.iter_mut().for_each(|(_, value)| unfold(value)),
    }
}

fn push_valid(queue: &mut std::collections::VecDeque<Node>, nodes: Vec<Node>) -> Result<(), Problem> {
    for node in nodes {
        if node.is_empty() {
            continue;
        }
        super::resource::check_named(&node)?;
        queue.push_back(node);
    }
    Ok(())
}
