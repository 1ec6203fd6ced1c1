//! Loads a chart and its subcharts from a directory or an archive.

use std::{collections::BTreeMap, sync::Arc};

use windlass_template::go::Map;

use super::{
    archive::{ArchiveLimits, unpack_chart},
    ignore::Ignore,
    metadata::Metadata,
    values,
};
use crate::{
    error::{Problem, ProblemKind},
    path,
    reader::Reader,
    secrets::{EncryptedInputs, Input},
    tree::EntryKind,
};

/// The maximum nesting depth of subcharts.
const LEVELS_MAX: usize = 32;

/// A file of a chart.
#[derive(Clone, Debug)]
pub(super) struct File {
    /// The path relative to the chart's root directory.
    pub(super) name: String,
    pub(super) data: Arc<[u8]>,
}

impl File {
    /// Creates a chart file, removing a leading UTF-8 byte order mark.
    pub(super) fn new(name: String, data: Arc<[u8]>) -> Self {
        match data.strip_prefix(b"\xef\xbb\xbf") {
            Some(rest) => Self { name, data: rest.into() },
            None => Self { name, data },
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Chart {
    pub(super) metadata: Metadata,
    pub(super) templates: Vec<File>,
    /// The remaining files, which templates can read through `.Files`. They include the CRDs.
    pub(super) files: Vec<File>,
    /// The chart's default values. They must not be modified in place, because aliases of the chart share them.
    pub(super) values: Map,
    /// The raw content of `values.yaml`.
    values_file: Option<Arc<[u8]>>,
    pub(super) schema: Option<Arc<[u8]>>,
    pub(super) dependencies: Vec<Self>,
}

impl Chart {
    /// Loads the chart in the directory `root`, honoring `.helmignore`.
    pub(super) fn in_directory(reader: &mut Reader<'_>, root: &str) -> Result<Self, Problem> {
        Self::with_files(reader, root).map(|(chart, _)| chart)
    }

    /// Does the same as [`Self::in_directory`], and also returns the files.
    pub(super) fn with_files(reader: &mut Reader<'_>, root: &str) -> Result<(Self, Vec<File>), Problem> {
        let ignore = match reader.file(&path::join(root, ".helmignore")?)? {
            Some(text) => String::from_utf8_lossy(text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&text)).into_owned(),
            None => String::new(),
        };
        let ignore = Ignore::new(&ignore)
            .map_err(|message| Problem::new(ProblemKind::Syntax, message).in_file(&format!("{root}/.helmignore")))?;
        let mut files = Vec::new();
        gather(reader, root, "", &ignore, &mut files)?;
        let chart = Self::of_files(files.clone())?;
        chart.record_ciphertext(root, &mut reader.encrypted);
        Ok((chart, files))
    }

    pub(super) fn of_files(files: Vec<File>) -> Result<Self, Problem> {
        let chart = Self::at_level(files, LEVELS_MAX, &mut ArchiveLimits::default());
        chart.map_err(|message| Problem::new(ProblemKind::Syntax, message))
    }

    /// Returns whether `test` accepts a text of this chart or a subchart that can be executed. Notes are never deployed.
    pub(super) fn has_text(&self, test: &dyn Fn(&[u8]) -> bool) -> bool {
        let files = self.templates.iter().chain(&self.files).filter(|it| !it.name.ends_with("NOTES.txt"));
        files.map(|file| &file.data).chain(&self.values_file).any(|data| test(data))
            || self.dependencies.iter().any(|subchart| subchart.has_text(test))
    }

    /// Records the ciphertext in the defaults of this chart, which is in `directory`, and of its subcharts.
    fn record_ciphertext(&self, directory: &str, encrypted: &mut EncryptedInputs) {
        let inside = |name: &str| if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") };
        if let Some(content) = &self.values_file {
            encrypted.record_helm_values(&Input::File(inside("values.yaml")), content);
        }
        for subchart in &self.dependencies {
            subchart.record_ciphertext(&inside(&format!("charts/{}", subchart.metadata.name)), encrypted);
        }
    }

    /// Loads a chart from a `.tgz` archive.
    pub(super) fn packed(archive: &[u8]) -> Result<Self, String> {
        let mut limits = ArchiveLimits::default();
        Self::at_level(unpack(archive, &mut limits)?, LEVELS_MAX, &mut limits)
    }

    /// Builds a chart from its files. `levels` is the remaining subchart depth, and `limits` is shared by all nested
    /// archives.
    fn at_level(files: Vec<File>, levels: usize, limits: &mut ArchiveLimits) -> Result<Self, String> {
        let below = levels.checked_sub(1).ok_or("charts are nested too deeply")?;
        let mut chart = Self {
            metadata: Metadata::default(),
            templates: Vec::new(),
            files: Vec::new(),
            values: values::empty(),
            values_file: None,
            schema: None,
            dependencies: Vec::new(),
        };
        let about = files.iter().find(|file| file.name == "Chart.yaml").ok_or("Chart.yaml file is missing")?;
        chart.metadata.read(&about.data).map_err(|error| {
            format!("cannot load Chart.yaml: {}", crate::encoding::explain_pointer(&about.data, error))
        })?;
        if chart.metadata.api_version.is_empty() {
            chart.metadata.api_version = "v1".to_owned();
        }
        let mut subcharts: BTreeMap<String, Vec<File>> = BTreeMap::new();
        for file in files {
            chart.take(file, &mut subcharts)?;
        }
        chart.metadata.check()?;
        for (name, files) in subcharts {
            if name.starts_with(['_', '.']) {
                continue;
            }
            let subchart = Self::below(&name, files, below, limits);
            let subchart = subchart
                .map_err(|error| format!("error unpacking subchart {name} in {}: {error}", chart.metadata.name))?;
            chart.dependencies.push(subchart);
        }
        Ok(chart)
    }

    /// Loads one entry of `charts/`, which is either an archive or a directory.
    fn below(name: &str, files: Vec<File>, levels: usize, limits: &mut ArchiveLimits) -> Result<Self, String> {
        if let Some(file) = files.first().filter(|_| name.ends_with(".tgz")) {
            return Self::at_level(unpack(&file.data, limits)?, levels, limits);
        }
        let inner = |file: File| {
            let (_, name) = file.name.split_once('/')?;
            Some(File { name: name.to_owned(), data: file.data })
        };
        Self::at_level(files.into_iter().filter_map(inner).collect(), levels, limits)
    }

    fn take(&mut self, file: File, subcharts: &mut BTreeMap<String, Vec<File>>) -> Result<(), String> {
        let is_old = self.metadata.api_version == "v1";
        match &*file.name {
            "Chart.yaml" | "Chart.lock" => {}
            "values.yaml" => {
                self.values =
                    values::read_file(&file.data).map_err(|error| format!("cannot load values.yaml: {error}"))?;
                self.values_file = Some(file.data);
            }
            "values.schema.json" => self.schema = Some(file.data),
            "requirements.yaml" => {
                let read = self.metadata.read(&file.data);
                read.map_err(|error| format!("cannot load requirements.yaml: {error}"))?;
                if is_old {
                    self.files.push(file);
                }
            }
            "requirements.lock" => {
                if is_old {
                    self.files.push(file);
                }
            }
            name if name.starts_with("templates/") => self.templates.push(file),
            name => match name.strip_prefix("charts/").filter(|name| !name.ends_with(".prov")) {
                None => self.files.push(file),
                Some(name) => {
                    let (chart, _) = name.split_once('/').unwrap_or((name, ""));
                    let (chart, name) = (chart.to_owned(), name.to_owned());
                    subcharts.entry(chart).or_default().push(File { name, data: file.data });
                }
            },
        }
        Ok(())
    }

    pub(super) fn name(&self) -> &str {
        &self.metadata.name
    }

    /// Returns the CRD files of the chart and its subcharts, each with a path that starts with the root chart's name.
    pub(super) fn definitions(&self, above: &str) -> Vec<(String, File)> {
        let path = self.path(above);
        let is_manifest = |name: &str| {
            let extension = name.rsplit_once('.').map(|(_, extension)| extension.to_ascii_lowercase());
            matches!(extension.as_deref(), Some("yaml" | "yml" | "json"))
        };
        let own = self.files.iter().filter(|file| file.name.starts_with("crds/") && is_manifest(&file.name));
        let mut all: Vec<(String, File)> = own.map(|file| (format!("{path}/{}", file.name), file.clone())).collect();
        all.extend(self.dependencies.iter().flat_map(|chart| chart.definitions(&path)));
        all
    }

    /// Returns the chart's path as shown in messages and `# Source:` comments. `above` is the parent chart's path.
    pub(super) fn path(&self, above: &str) -> String {
        if above.is_empty() { self.name().to_owned() } else { format!("{above}/charts/{}", self.name()) }
    }
}

fn unpack(archive: &[u8], limits: &mut ArchiveLimits) -> Result<Vec<File>, String> {
    let files = unpack_chart(archive, limits).map_err(|error| error.to_string())?;
    Ok(files.into_iter().map(|(name, data)| File::new(name, data.into())).collect())
}

/// Collects all files below a directory that `.helmignore` does not exclude, sorted by name.
fn gather(
    reader: &mut Reader<'_>,
    root: &str,
    below: &str,
    ignore: &Ignore,
    files: &mut Vec<File>,
) -> Result<(), Problem> {
    if below.split('/').count() > reader.limits.depth {
        return Err(Problem::limit("depth", reader.limits.depth).in_file(below));
    }
    let directory = path::join(root, below)?;
    for entry in reader.directory(&directory)?.unwrap_or_default() {
        let name = if below.is_empty() { entry.name } else { format!("{below}/{}", entry.name) };
        let full = path::join(root, &name)?;
        let is_directory = match entry.kind {
            EntryKind::Directory => true,
            EntryKind::File => false,
            EntryKind::Submodule => continue,
            EntryKind::Symlink => match reader.link(&full)? {
                Ok(is_file) => !is_file,
                Err(_) if ignore.has(&name, false) => continue,
                Err(message) => return Err(Problem::new(ProblemKind::Escape, message).in_file(&full)),
            },
        };
        if ignore.has(&name, is_directory) {
            continue;
        }
        if is_directory {
            gather(reader, root, &name, ignore, files)?;
        } else if let Some(data) = reader.file(&full)? {
            files.push(File::new(name, data));
        }
    }
    Ok(())
}
