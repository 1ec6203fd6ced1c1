//! Applies a chart's dependency settings: aliases, conditions, tags and `import-values`.

use windlass_formats::semver::{Constraint, Version};
use windlass_template::go::{Map, Value};

use super::{
    chart::Chart,
    metadata::Dependency,
    values::{self, Null},
    warnings::HelmWarnings,
};

/// Returns the names of the subcharts that `Chart.yaml` lists but `charts/` does not contain.
pub(super) fn missing(chart: &Chart) -> Vec<&str> {
    let has = |name: &str| chart.dependencies.iter().any(|subchart| subchart.name() == name);
    let listed = chart.metadata.dependencies.iter().flatten().map(|dependency| dependency.name.as_str());
    listed.filter(|name| !has(name)).collect()
}

/// Applies aliases, conditions, tags and `import-values`.
pub(super) fn process(chart: &mut Chart, given: &Map, warnings: Option<&HelmWarnings>) -> Result<(), String> {
    remove_disabled(chart, given, "", warnings)?;
    import(chart)
}

/// Applies aliases and removes the subcharts that conditions or tags disable. `path` is the chart's key path in the
/// root values, with a trailing dot.
fn remove_disabled(chart: &mut Chart, given: &Map, path: &str, warnings: Option<&HelmWarnings>) -> Result<(), String> {
    let Some(mut listed) = chart.metadata.dependencies.take() else { return Ok(()) };
    let unlisted = |subchart: &&Chart| !listed.iter().any(|dependency| matches_dependency(dependency, subchart));
    let mut subcharts: Vec<Chart> = chart.dependencies.iter().filter(unlisted).cloned().collect();
    for dependency in &mut listed {
        dependency.enabled = true;
        if let Some(found) = chart.dependencies.iter().find(|subchart| matches_dependency(dependency, subchart)) {
            let mut subchart = found.clone();
            if !dependency.alias.is_empty() {
                subchart.metadata.name.clone_from(&dependency.alias);
            }
            subcharts.push(subchart);
        }
        if !dependency.alias.is_empty() {
            dependency.name.clone_from(&dependency.alias);
        }
    }
    chart.dependencies = subcharts;
    let all = values::coalesced(chart, given, Null::Removes)?;
    if let Some(warnings) = warnings {
        warnings.switches(&listed, &all, path);
    }
    for dependency in &mut listed {
        apply_tags(dependency, &all);
        apply_conditions(dependency, &all, path);
    }
    let is_off = |name: &str| listed.iter().any(|dependency| !dependency.enabled && dependency.name == name);
    chart.dependencies.retain(|subchart| !is_off(subchart.name()));
    let off: Vec<String> =
        listed.iter().filter(|dependency| !dependency.enabled).map(|dependency| dependency.name.clone()).collect();
    listed.retain(|dependency| !off.contains(&dependency.name));
    for subchart in &mut chart.dependencies {
        let path = format!("{path}{}.", subchart.name());
        remove_disabled(subchart, &all, &path, warnings)?;
    }
    chart.metadata.dependencies = Some(listed);
    Ok(())
}

/// Returns whether `chart` has the dependency's name and satisfies its version constraint.
fn matches_dependency(dependency: &Dependency, chart: &Chart) -> bool {
    let is_allowed = || {
        let (version, constraint) = (Version::parse(&chart.metadata.version), Constraint::parse(&dependency.version));
        matches!((version, constraint), (Ok(version), Ok(constraint)) if constraint.allows(&version))
    };
    dependency.name == chart.name() && is_allowed()
}

fn apply_tags(dependency: &mut Dependency, all: &Map) {
    let Some(Value::Map(tags)) = all.get(b"tags") else { return };
    let said: Vec<bool> = dependency
        .tags
        .iter()
        .filter_map(|tag| match tags.get(tag.as_bytes()) {
            Some(Value::Bool(said)) => Some(said),
            _ => None,
        })
        .collect();
    dependency.enabled = said.is_empty() || said.contains(&true);
}

/// Enables or disables the dependency according to the first `condition` path that resolves to a boolean.
fn apply_conditions(dependency: &mut Dependency, all: &Map, path: &str) {
    let conditions = dependency.condition.trim().split(',').filter(|condition| !condition.is_empty());
    let said = conditions.filter_map(|condition| match values::leaf(all, &format!("{path}{condition}")) {
        Some(Value::Bool(said)) => Some(said),
        _ => None,
    });
    if let Some(said) = { said }.next() {
        dependency.enabled = said;
    }
}

/// Copies the maps listed in `import-values` from subcharts to their parents, innermost first. The parent's own values
/// take precedence.
fn import(chart: &mut Chart) -> Result<(), String> {
    chart.dependencies.iter_mut().try_for_each(import)?;
    let Some(listed) = &chart.metadata.dependencies else { return Ok(()) };
    let has_imports = listed.iter().any(|dependency| !dependency.imports.is_empty());
    if chart.dependencies.is_empty() && !has_imports {
        return Ok(());
    }
    let all = values::coalesced(chart, &values::empty(), Null::Stays)?;
    if !has_imports {
        chart.values = all;
        return Ok(());
    }
    let imported = values::empty();
    for dependency in listed {
        for import in &dependency.imports {
            let Ok(table) = values::table(&all, &format!("{}.{}", dependency.name, import.child)) else { continue };
            values::take_missing(&imported, &nest_under(&import.parent, table), Null::Stays);
        }
    }
    let own = values::copied(&all);
    values::take_missing(&own, &imported, Null::Stays);
    chart.values = own;
    Ok(())
}

/// Returns `table` nested in new maps along the dotted `path`.
fn nest_under(path: &str, table: Map) -> Map {
    if path == "." {
        return table;
    }
    path.rsplit('.').fold(table, |inner, key| {
        let outer = values::empty();
        outer.insert(key.into(), Value::Map(inner));
        outer
    })
}
