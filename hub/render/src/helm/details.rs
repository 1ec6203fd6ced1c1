//! Describes the values of a chart without rendering it, as Argo CD's `GetAppDetails` does.

use std::collections::BTreeMap;

use serde_json::Value;
use windlass_formats::yaml::{self, DuplicateKeys};
use windlass_model::sources::split_source_ref;

use crate::{
    error::{Problem, RenderError},
    limits::Limits,
    path,
    reader::{self, Reader},
    remote::is_web_address,
    tree::{EntryKind, Tree},
};

/// The maximum size of the parameters of one chart. Their names repeat the names of their parents.
const PARAMETER_BYTES_MAX: usize = 4 << 20;

/// The values that a chart has before an Application's inline values and parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChartDetails {
    /// The YAML files in the chart's directory that have `values` in their name.
    pub value_files: Vec<String>,
    /// The content of `values.yaml`.
    pub values: String,
    /// The values of `values.yaml` and the selected value files, by a name such as `image.tag` or `hosts[0]`.
    pub parameters: BTreeMap<String, String>,
}

/// Reads the chart in the directory `root`. `references` are the files of the sources that have a `ref`. A value file that is
/// missing or is not a plain path adds no parameters.
///
/// # Errors
/// A file is invalid or outside its repository, or a limit is exceeded.
pub fn chart_details(
    (tree, root): (&dyn Tree, &str),
    value_files: &[String],
    references: &BTreeMap<&str, &dyn Tree>,
    limits: &Limits,
) -> Result<ChartDetails, RenderError> {
    let (mut reader, root) = (Reader::new(tree, limits), path::join("", root.trim_matches('/'))?);
    let mut details = ChartDetails { value_files: available_files(&mut reader, &root)?, ..ChartDetails::default() };
    let mut parameters = Parameters::default();
    if let Some(content) = reader.file(&path::join(&root, "values.yaml")?)? {
        details.values = reader::text("values.yaml", &content)?.into_owned();
        parameters.add_file("values.yaml", &content)?;
    }
    for file in value_files.iter().filter(|file| !is_web_address(file)) {
        let other = split_source_ref(file).and_then(|(name, rest)| Some((*references.get(name)?, rest)));
        let content = match (other, file.strip_prefix('/')) {
            (Some((tree, rest)), _) => {
                Reader::new(tree, limits).file(&path::join("", rest.trim_start_matches('/'))?)?
            }
            (None, Some(from_top)) => reader.file(&path::join("", from_top)?)?,
            (None, None) => reader.file(&path::join(&root, file)?)?,
        };
        if let Some(content) = content {
            parameters.add_file(file, &content)?;
        }
    }
    Ok(ChartDetails { parameters: parameters.values, ..details })
}

/// Lists the value files below `root`. The reader's limits bound the search, which follows no link.
fn available_files(reader: &mut Reader<'_>, root: &str) -> Result<Vec<String>, Problem> {
    let (mut found, mut pending) = (Vec::new(), vec![String::new()]);
    while let Some(directory) = pending.pop() {
        for entry in reader.directory(&path::join(root, &directory)?)?.unwrap_or_default() {
            let relative = path::join(&directory, &entry.name)?;
            let is_yaml = entry.name.rsplit_once('.').is_some_and(|(_, ending)| matches!(ending, "yaml" | "yml"));
            if entry.kind == EntryKind::Directory {
                pending.push(relative);
            } else if is_yaml && entry.name.contains("values") {
                found.push(relative);
            }
        }
    }
    found.sort();
    Ok(found)
}

#[derive(Default)]
struct Parameters {
    values: BTreeMap<String, String>,
    bytes: usize,
}

impl Parameters {
    fn add_file(&mut self, name: &str, content: &[u8]) -> Result<(), Problem> {
        let options = yaml::Options { duplicates: DuplicateKeys::LastWins, ..yaml::Options::default() };
        let documents = yaml::values(content, &options).map_err(|error| Problem::from_yaml(name, &error))?;
        let fields = documents.iter().filter_map(|document| document.value.as_object()).flatten();
        for (key, value) in fields {
            self.add(key.clone(), value)?;
        }
        Ok(())
    }

    /// The parser's nesting limit bounds the recursion.
    fn add(&mut self, name: String, value: &Value) -> Result<(), Problem> {
        self.bytes = self.bytes.saturating_add(name.len() + value.as_str().map_or(0, str::len));
        if self.bytes > PARAMETER_BYTES_MAX {
            return Err(Problem::field(format!("the chart's parameters are larger than {PARAMETER_BYTES_MAX} bytes")));
        }
        let text = match value {
            Value::Object(fields) => {
                return fields.iter().try_for_each(|(key, it)| self.add(format!("{name}.{key}"), it));
            }
            Value::Array(items) => {
                return items.iter().enumerate().try_for_each(|(index, it)| self.add(format!("{name}[{index}]"), it));
            }
            Value::String(text) => text.clone(),
            Value::Null => "<nil>".to_owned(),
            Value::Bool(_) | Value::Number(_) => value.to_string(),
        };
        self.values.insert(name, text);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::MemoryTree;

    #[test]
    fn selected_value_files_override_the_defaults() {
        let defaults = "image: {name: web, tag: v1}\nhosts: [a, {b: true}]\nport: 80\n";
        let files =
            [("c/values.yaml", defaults), ("c/env/values-eu.yml", "port: 81"), ("c/values-us.yaml", "port: 82")];
        let tree = MemoryTree::new(files.map(|(path, text)| (path, text.as_bytes())));
        let other = MemoryTree::new([("prod.yaml", "image: {tag: v2}".as_bytes())]);
        let references = BTreeMap::from([("other", &other as &dyn Tree)]);
        let read = |selected: &[&str]| {
            let selected = Vec::from_iter(selected.iter().map(|it| (*it).to_owned()));
            chart_details((&tree, "c"), &selected, &references, &Limits::default())
        };
        let details = read(&["env/values-eu.yml", "absent.yaml", "$other/prod.yaml"]).unwrap();
        assert_eq!(details.values, defaults);
        assert_eq!(details.value_files, ["env/values-eu.yml", "values-us.yaml", "values.yaml"]);
        let parameters = Vec::from_iter(details.parameters.iter().map(|(name, value)| format!("{name}={value}")));
        assert_eq!(parameters, ["hosts[0]=a", "hosts[1].b=true", "image.name=web", "image.tag=v2", "port=81"]);
        read(&["../../outside.yaml"]).unwrap_err();
    }
}
