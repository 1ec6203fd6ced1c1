//! Reads an installation from an export file, and refuses an export that is cut off.

use std::path::{Path, PathBuf};

use anyhow::Result;
use windlass_formats::yaml::Limits;
use windlass_migrate::installation::{ALWAYS_EXPORTED, InputObject, Installation};
use windlass_model::{manifest, resource::Kind};

use crate::{
    failure::Failure,
    manifest::{Depth, Manifest, read_within},
    output::Output,
};

/// The maximum size of an export file. An export contains the status of every Application.
const EXPORT_BYTES_MAX: usize = 512 << 20;
const EXPORT_OBJECTS_MAX: usize = 200_000;

/// Reads an export from a file, or from standard input for `-`.
pub(super) fn read(file: &Path, namespace: Option<&str>, output: &mut Output) -> Result<Installation> {
    let limits = Limits {
        bytes: EXPORT_BYTES_MAX,
        documents: EXPORT_OBJECTS_MAX,
        nodes: EXPORT_BYTES_MAX / 4,
        ..Limits::default()
    };
    let read = read_within(&[PathBuf::from(file)], Depth::Flat, limits, output)?;
    if !read.problems.is_empty() {
        return Err(Failure::new(read.problems.join("\nerror: ")).into());
    }
    if read.manifests.is_empty() {
        return Err(Failure::new("the file contains no objects").into());
    }
    // `argocd admin export` starts with these ConfigMaps, and writes a separator after every object.
    let names = read.manifests.iter().map(|it| (manifest::namespace(&it.object), manifest::name(&it.object)));
    let first = ALWAYS_EXPORTED.iter().filter(|(kind, _)| *kind == Kind::ConfigMap).map(|(_, name)| ("", *name));
    let is_long = read.manifests.len() >= first.clone().count();
    let is_export = (is_long || read.has_separator) && names.zip(first).all(|(name, expected)| name == expected);
    let (is_terminated, installation) =
        (read.ends_with_separator, Installation::new(input_objects(read.manifests), namespace));
    if !is_export {
        return Ok(installation);
    }
    let unterminated = (!is_terminated).then(|| "it does not end with the line `---`".to_owned());
    if let Some(reason) = unterminated.or_else(|| installation.missing_end()) {
        let message = format!(
            "the export {} is cut off, because {reason}: run `argocd admin export` again. If you have edited the file, move \
             argocd-cm to its end to skip this check",
            file.display()
        );
        return Err(Failure::new(message).into());
    }
    let [applications, sets] = [Kind::Application, Kind::ApplicationSet].map(|kind| installation.of_kind(kind).count());
    output.print_message(format!(
        "The export has {applications} Applications and {sets} ApplicationSets. Compare these numbers with Argo CD, because an \
         export that is cut off between two objects can look complete."
    ));
    Ok(installation)
}

pub(crate) fn input_objects(manifests: Vec<Manifest>) -> Vec<InputObject> {
    manifests.into_iter().map(|Manifest { object, location }| InputObject { object, location }).collect()
}
