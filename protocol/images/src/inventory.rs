//! The record of the layers that imports have pushed to a site's registry.
//!
//! A registry stores layers by repository, while an export omits them by digest. The inventory therefore remembers a
//! repository for each layer, from which a later import can mount it. It remembers more layers than a report lists,
//! because an export can be based on an old report.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::{ImageError, RegistryOptions, SiteRegistry, digest::Digest, layout::replace_file};

const FILE: &str = "images.json";
/// The maximum number of layers in a report.
const REPORTED_MAX: usize = 4_096;
/// The maximum number of layers that a site remembers.
const REMEMBERED_MAX: usize = 4 * REPORTED_MAX;

/// The layers in a site's registry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// Each layer with a repository that contains it, the most recently needed first.
    layers: Vec<(Digest, String)>,
    /// The address and the CA file of the registry in the last import. Older agents did not record them.
    #[serde(default)]
    registry: Option<(String, Option<PathBuf>)>,
}

impl Inventory {
    /// Reads the inventory in an agent's data directory. It is empty before the first import of images.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn load(data: &Path) -> Result<Self, ImageError> {
        let path = data.join(FILE);
        match fs::read(&path) {
            // The inventory only saves bytes, so its loss must not block imports or reports.
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                tracing::warn!(%error, path = %path.display(), "ignoring a damaged inventory of image layers");
                Self::default()
            })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(cause) => Err(ImageError::File { path, cause }),
        }
    }

    /// Returns the digests that the site's report confirms.
    #[must_use]
    pub fn layers(&self) -> BTreeSet<String> {
        self.layers.iter().take(REPORTED_MAX).map(|(digest, _)| digest.to_string()).collect()
    }

    /// Returns those of [`Self::layers`] that the registry still has, or `None` if the registry's address is unknown.
    ///
    /// # Errors
    /// Fails if the registry cannot be read.
    pub async fn present_layers(&self) -> Result<Option<BTreeSet<String>>, ImageError> {
        let Some((address, ca_file)) = self.registry.clone() else { return Ok(None) };
        let docker_config = RegistryOptions::default_docker_config();
        let options = RegistryOptions { docker_config, ca_file, plain_http: Vec::new() };
        let (mut registry, mut present) = (address.parse::<SiteRegistry>()?.connect(options)?, BTreeSet::new());
        for (digest, repository) in self.layers.iter().take(REPORTED_MAX) {
            if Box::pin(registry.has_blob(repository, digest)).await? {
                present.insert(digest.to_string());
            }
        }
        Ok(Some(present))
    }

    pub(crate) fn note_registry(&mut self, site: &SiteRegistry, options: &RegistryOptions) {
        let ca_file = options.ca_file.as_ref().and_then(|path| std::path::absolute(path).ok());
        self.registry = Some((site.address(), ca_file));
    }

    /// Writes the inventory to an agent's data directory.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn save(&self, data: &Path) -> Result<(), ImageError> {
        let path = data.join(FILE);
        let bytes = serde_json::to_vec(self).map_err(io::Error::from).map_err(ImageError::file(&path))?;
        replace_file(&path, &bytes)
    }

    pub(crate) fn repository(&self, digest: &Digest) -> Option<&str> {
        self.layers.iter().find(|(known, _)| known == digest).map(|(_, repository)| repository.as_str())
    }

    pub(crate) fn record(&mut self, newest: impl IntoIterator<Item = (Digest, String)>) {
        let mut seen = BTreeSet::new();
        let all = newest.into_iter().chain(std::mem::take(&mut self.layers));
        self.layers = all.filter(|(digest, _)| seen.insert(digest.clone())).take(REMEMBERED_MAX).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_layers_leave_the_report_before_they_are_forgotten() {
        let layer = |number: usize| (Digest::of(&number.to_le_bytes()), "web".to_owned());
        let (first, _) = layer(0);
        let mut inventory = Inventory::default();
        inventory.record([layer(0)]);
        inventory.record((1..=REPORTED_MAX).map(layer));
        assert!(!inventory.layers().contains(&first.to_string()));
        assert_eq!(inventory.repository(&first), Some("web"));
        inventory.record((1..=REMEMBERED_MAX).map(layer));
        assert_eq!(inventory.repository(&first), None);
    }
}
