//! The repositories that a RolloutPolicy declares equivalent, as with one registry for each environment.

use serde::{Deserialize, Serialize};

use super::Image;

/// The RolloutPolicy annotation with groups such as `staging.example.com=production.example.com`, separated by commas or
/// lines.
pub(super) const EQUIVALENT_REPOSITORIES_ANNOTATION: &str = "windlass.io/equivalent-repositories";
/// The maximum number of names in the annotation. Each lookup of an image compares all of them.
const NAMES_MAX: usize = 200;

/// Groups of repositories, or of their prefixes, in which one tag names one image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EquivalentRepositories(Vec<Vec<String>>);

/// The reason why the annotation is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RepositoriesError {
    #[error("{0:?} must have the form REPOSITORY=REPOSITORY, without a tag or a wildcard")]
    Malformed(String),
    #[error("{0} appears twice: write all equivalent repositories as one group, such as A=B=C")]
    Repeated(String),
    #[error("it has more than {NAMES_MAX} names: declare registries instead of single repositories")]
    TooMany,
}

impl EquivalentRepositories {
    /// Parses the value of the annotation.
    ///
    /// # Errors
    /// Returns the first invalid group.
    pub fn parse(text: &str) -> Result<Self, RepositoriesError> {
        let mut groups: Vec<Vec<String>> = Vec::new();
        for group in text.split([',', '\n']).map(str::trim).filter(|group| !group.is_empty()) {
            let names: Option<Vec<String>> = group.split('=').map(prefix).collect();
            let Some(names) = names.filter(|names| names.len() > 1) else {
                return Err(RepositoriesError::Malformed(group.to_owned()));
            };
            groups.push(names);
        }
        let mut all = Vec::from_iter(groups.iter().flatten());
        all.sort();
        if let Some((name, _)) = all.iter().zip(all.iter().skip(1)).find(|(one, next)| one == next) {
            return Err(RepositoriesError::Repeated((*name).clone()));
        }
        if all.len() > NAMES_MAX {
            return Err(RepositoriesError::TooMany);
        }
        Ok(Self(groups))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a repository and its equivalents. The longest matching prefix decides.
    pub(super) fn names_of(&self, repository: &str) -> Vec<String> {
        let matches = self.0.iter().flat_map(|group| {
            let paths = group.iter().filter_map(|name| repository.strip_prefix(name.as_str()));
            paths.filter(|path| path.is_empty() || path.starts_with('/')).map(move |path| (group, path))
        });
        match matches.min_by_key(|(_, path)| path.len()) {
            Some((group, path)) => group.iter().map(|name| format!("{name}{path}")).collect(),
            None => vec![repository.to_owned()],
        }
    }

    /// Returns whether `image` names `known`: by its digest in any repository, or by its tag in an equivalent one.
    pub(super) fn is_same(&self, image: &Image, known: &Image) -> bool {
        if !image.digest.is_empty() {
            return image.digest == known.digest;
        }
        (image.chart, &image.tag) == (known.chart, &known.tag)
            && self.names_of(&image.repository).contains(&known.repository)
    }
}

/// Returns a name as images spell it, or `None` if it is no repository or registry.
fn prefix(text: &str) -> Option<String> {
    let name = text.trim().trim_end_matches('/');
    let (host, path) = name.split_once('/').unwrap_or((name, ""));
    let is_plain = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c));
    let (host, port) = host.split_once(':').unwrap_or((host, "0"));
    let is_valid = !host.is_empty() && is_plain(host) && port.parse::<u16>().is_ok() && is_plain(path);
    is_valid.then(|| if path.is_empty() { name.to_owned() } else { Image::parse(name).repository })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_of_whole_segments_decides() {
        let declared = EquivalentRepositories::parse("a.test = b.test:5000/\n a.test/old=docker.io/c/new,").unwrap();
        assert_eq!(declared.names_of("b.test:5000/x/web"), ["a.test/x/web", "b.test:5000/x/web"]);
        assert_eq!(declared.names_of("a.test/old"), ["a.test/old", "c/new"]);
        assert_eq!(declared.names_of("a.testing/web"), ["a.testing/web"]);
    }

    #[test]
    fn a_mistake_is_an_error() {
        for text in ["a", "a, b", "a=", "a/web:1=b/web:1", "a/*=b/*", "a=b, b=c", "https://a=https://b"] {
            assert!(EquivalentRepositories::parse(text).is_err(), "{text}");
        }
    }
}
