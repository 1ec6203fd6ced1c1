//! The data that `repo.GetCommitMetadata` and `repo.GetAppDetails` read, and the parsing of repository URLs.

use serde_json::Value;
use windlass_formats::{json, time::Millis};

/// The source of repository data for conditions and templates.
pub trait Repository: Send + Sync {
    /// Returns a commit of the Application's first Git source.
    ///
    /// # Errors
    /// The commit is not available, or not yet.
    fn commit_metadata(&self, application: &Value, revision: &str) -> Result<CommitMetadata, LookupError>;

    /// Returns the details of the Application's first source.
    ///
    /// # Errors
    /// The details are not available, or not yet.
    fn app_details(&self, application: &Value) -> Result<AppDetails, LookupError>;
}

/// The reason why a [`Repository`] has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// The lookup is in progress. The evaluation or rendering must be repeated later.
    #[error("the repository lookup has not finished")]
    Pending,
    #[error("{0}")]
    Failed(String),
}

/// A [`Repository`] for callers that cannot read Git. It takes the details of a source from the Application alone.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoRepository;

impl Repository for NoRepository {
    fn commit_metadata(&self, _: &Value, _: &str) -> Result<CommitMetadata, LookupError> {
        Err(LookupError::Failed("commit metadata is available only on the hub".to_owned()))
    }

    fn app_details(&self, application: &Value) -> Result<AppDetails, LookupError> {
        Ok(AppDetails::from_source(application, ""))
    }
}

/// The result of `repo.GetCommitMetadata`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommitMetadata {
    pub message: String,
    /// The author as `Name <address>`.
    pub author: String,
    /// The author date, since the Unix epoch.
    pub date: Millis,
    pub tags: Vec<String>,
}

/// The result of `repo.GetAppDetails`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppDetails {
    /// `Helm`, `Kustomize` or `Directory`.
    pub source_type: String,
    pub helm_value_files: Vec<String>,
    pub helm_values: String,
    /// The name and value of each parameter in the chart's defaults and the selected value files.
    pub helm_parameters: Vec<(String, String)>,
    /// The name and value of each parameter that the Application sets.
    pub helm_parameter_overrides: Vec<(String, String)>,
    /// The name and path of each Helm file parameter.
    pub helm_file_parameters: Vec<(String, String)>,
    pub kustomize_images: Vec<String>,
}

impl AppDetails {
    /// Returns the details of the first source that the Application itself contains, which excludes a chart's files. If `source_type` is empty, the type is
    /// taken from the Application's status or spec.
    #[must_use]
    pub fn from_source(application: &Value, source_type: &str) -> Self {
        let first = |paths: [&str; 2]| paths.into_iter().find_map(|path| application.pointer(path));
        let source = first(["/spec/sources/0", "/spec/source"]).unwrap_or(&Value::Null);
        let reported = first(["/status/sourceTypes/0", "/status/sourceType"]).and_then(Value::as_str);
        let declared = match (source.get("helm").or_else(|| source.get("chart")), source.get("kustomize")) {
            (Some(_), _) => "Helm",
            (None, Some(_)) => "Kustomize",
            (None, None) => "Directory",
        };
        let source_type = [source_type, reported.unwrap_or_default()].into_iter().find(|name| !name.is_empty());
        let items = |path: &str| source.pointer(path).and_then(Value::as_array).into_iter().flatten();
        let images =
            json::at(application, &["status", "summary", "images"]).and_then(Value::as_array).into_iter().flatten();
        let pairs = |path: &str, field: &str| {
            items(path)
                .map(|item| (json::text(item, &["name"]).to_owned(), json::text(item, &[field]).to_owned()))
                .collect()
        };
        Self {
            source_type: source_type.unwrap_or(declared).to_owned(),
            helm_parameter_overrides: pairs("/helm/parameters", "value"),
            helm_file_parameters: pairs("/helm/fileParameters", "path"),
            kustomize_images: images.filter_map(Value::as_str).map(str::to_owned).collect(),
            ..Self::default()
        }
    }
}

/// Returns a repository URL with the scheme `https` and without a user.
pub(crate) fn url_to_https(url: &str) -> String {
    let (host, path) = split_url(url);
    format!("https://{host}{path}")
}

/// Returns the first two segments of a repository URL's path, without `.git`.
pub(crate) fn full_name(url: &str) -> String {
    let (_, path) = split_url(url);
    let path = path.strip_suffix(".git").unwrap_or(&path);
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).take(2).collect();
    if segments.len() == 2 { segments.join("/") } else { path.to_owned() }
}

/// Returns the host with its port, and the path, of a URL or of Git's short form `user@host:path`.
fn split_url(url: &str) -> (&str, String) {
    let (authority, path) = match (url.split_once("://"), url.split_once(':')) {
        (Some((_, rest)), _) => {
            let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            (authority, path.to_owned())
        }
        (None, Some((authority, path))) => (authority, format!("/{}", path.trim_start_matches('/'))),
        (None, None) => ("", url.to_owned()),
    };
    (authority.rsplit('@').next().unwrap_or_default(), path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kustomization_has_the_rendered_images() {
        let application = serde_json::json!({"spec": {"source": {"kustomize": {"images": ["web=shop:2"]}}},
            "status": {"summary": {"images": ["db:1", "shop:2"]}}});
        assert_eq!(AppDetails::from_source(&application, "").kustomize_images, ["db:1", "shop:2"]);
    }

    #[test]
    fn urls_lose_their_scheme_and_credentials() {
        for (url, https, name) in [
            ("git@example.com:team/shop.git", "https://example.com/team/shop.git", "team/shop"),
            ("ssh://git@example.com:22/a/b/c", "https://example.com:22/a/b/c", "a/b"),
            ("http://user:p@ss@example.com/shop.git", "https://example.com/shop.git", "/shop"),
        ] {
            assert_eq!((url_to_https(url).as_str(), full_name(url).as_str()), (https, name));
        }
    }
}
