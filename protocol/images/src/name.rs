//! Image names, normalized as container runtimes normalize them.

use std::{fmt, str::FromStr};

use crate::{ImageError, digest::Digest};

pub(crate) const DOCKER_HUB: &str = "docker.io";
const TAG_BYTES_MAX: usize = 128;

/// A full image name. It has a tag, a digest or both, and all of its parts are safe in URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ImageName {
    pub(crate) registry: String,
    pub(crate) repository: String,
    pub(crate) tag: Option<String>,
    pub(crate) digest: Option<Digest>,
}

impl ImageName {
    /// Returns the digest or tag by which a runtime requests the image.
    pub(crate) fn reference(&self) -> String {
        self.digest.as_ref().map(Digest::to_string).or_else(|| self.tag.clone()).unwrap_or_default()
    }
}

impl FromStr for ImageName {
    type Err = ImageError;

    fn from_str(text: &str) -> Result<Self, ImageError> {
        let (rest, digest) = match text.split_once('@') {
            Some((rest, digest)) => (rest, Some(digest.parse::<Digest>()?)),
            None => (text, None),
        };
        let (registry, rest) = match rest.split_once('/') {
            Some(("index.docker.io", rest)) => (DOCKER_HUB, rest),
            Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => (host, rest),
            _ => (DOCKER_HUB, rest),
        };
        let (path, tag) = match rest.split_once(':') {
            Some((path, tag)) => (path, Some(tag)),
            None => (rest, digest.is_none().then_some("latest")),
        };
        if !is_host(registry) || !is_repository(path) || !tag.is_none_or(is_tag) {
            return Err(ImageError::Invalid {
                subject: "image name",
                value: text.to_owned(),
                expected: "[HOST[:PORT]/]PATH[:TAG][@DIGEST], with PATH in lower case",
            });
        }
        let library = if registry == DOCKER_HUB && !path.contains('/') { "library/" } else { "" };
        let repository = format!("{library}{path}");
        Ok(Self { registry: registry.to_owned(), repository, tag: tag.map(str::to_owned), digest })
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.repository)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        self.digest.as_ref().map_or(Ok(()), |digest| write!(f, "@{digest}"))
    }
}

pub(crate) fn is_host(text: &str) -> bool {
    let (host, port) = text.split_once(':').unwrap_or((text, "0"));
    let is_label = |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    host.split('.').all(is_label) && port.chars().all(|c| c.is_ascii_digit()) && port.parse::<u16>().is_ok()
}

pub(crate) fn is_repository(path: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    path.split('/').all(|part| {
        part.starts_with(is_plain) && part.ends_with(is_plain) && part.chars().all(|c| is_plain(c) || "._-".contains(c))
    })
}

fn is_tag(tag: &str) -> bool {
    (1..=TAG_BYTES_MAX).contains(&tag.len())
        && !tag.starts_with(['.', '-'])
        && tag.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_are_normalized() {
        let digest = Digest::of(b"");
        for (short, full) in [
            ("nginx", "docker.io/library/nginx:latest".to_owned()),
            ("index.docker.io/nginx:1.27", "docker.io/library/nginx:1.27".to_owned()),
            ("team/web:v1", "docker.io/team/web:v1".to_owned()),
            ("localhost/web", "localhost/web:latest".to_owned()),
            ("registry:5000/a/b/c:1", "registry:5000/a/b/c:1".to_owned()),
            (format!("quay.io/web@{digest}").as_str(), format!("quay.io/web@{digest}")),
            (format!("web:1@{digest}").as_str(), format!("docker.io/library/web:1@{digest}")),
        ] {
            assert_eq!(short.parse::<ImageName>().unwrap().to_string(), full);
        }
        for text in ["", "Web", "a.io/../b", "a.io//b", "a:", "a:1/", "a@sha256:12", "a.io:x/b", "a?b", "a:.."] {
            assert!(text.parse::<ImageName>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn normalizing_is_idempotent_and_safe_in_urls(text in "[ab1./:_-]{0,12}|\\PC{0,20}") {
            if let Ok(name) = text.parse::<ImageName>() {
                let path = format!("/v2/{}/manifests/{}", name.repository, name.reference());
                let url = windlass_outgoing::Url::parse(&format!("https://registry.test{path}")).unwrap();
                prop_assert_eq!(url.path(), path.as_str());
                prop_assert_eq!(name.to_string().parse::<ImageName>().unwrap(), name);
            }
        }
    }
}
