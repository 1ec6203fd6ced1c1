//! Parses and evaluates Argo CD's deep links: the keys `application.links`, `resource.links` and `project.links` of
//! `argocd-cm`. An invalid entry disables only itself.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_decide::settings::shorten;
use windlass_expr::{Environment, Program};
use windlass_formats::{json, yaml};
use windlass_hub_core::ObjectKey;
use windlass_model::resource::{Kind, SETTINGS_CONFIG_MAP};
use windlass_template::{GoTemplate, Limits, TemplateError, go::TimeAndSeed, notification::unstructured};

/// The maximum number of links per key.
const LINKS_MAX: usize = 50;
/// The limits of one URL template. Web servers commonly reject longer URLs.
const URL_LIMITS: Limits = Limits { output_bytes: 8 * 1024, depth: 64, steps: 100_000 };
/// The prefixes of URLs that cannot run code in the browser.
const SAFE_PREFIXES: [&str; 2] = ["https://", "http://"];
/// The key of `argocd-cm` with the target of the banner's link.
pub(crate) const BANNER_URL: &str = "ui.bannerurl";

/// The kind of object for which links are shown.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LinkLocation {
    Application,
    Project,
    Resource,
}

impl LinkLocation {
    const fn key(self) -> &'static str {
        match self {
            Self::Application => "application.links",
            Self::Project => "project.links",
            Self::Resource => "resource.links",
        }
    }
}

/// The reason why a link is not shown.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("{0}: the fields are title, url, description, icon.class and if")]
    Fields(#[from] serde_json::Error),
    #[error("failed to evaluate `if`: {0}")]
    Condition(#[from] windlass_expr::Error),
    #[error("failed to evaluate `url`: {0}")]
    Template(#[from] TemplateError),
    #[error("failed to evaluate `url`: {0}")]
    Variables(#[from] windlass_template::go::Error),
    #[error("`url` must start with http:// or https://, and must contain no credentials or control characters")]
    UnsafeUrl,
}

/// Argo CD's `LinkInfo`, and an entry of a key as it is written.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Link {
    title: String,
    url: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    description: Option<String>,
    #[serde(rename(deserialize = "icon.class", serialize = "iconClass"), skip_serializing_if = "Option::is_none")]
    icon_class: Option<String>,
    #[serde(rename = "if", skip_serializing)]
    condition: Option<String>,
}

#[derive(Debug)]
struct LinkTemplate {
    /// The start of every message about this entry.
    subject: String,
    link: Link,
    url: GoTemplate,
    condition: Option<Program>,
}

impl LinkTemplate {
    fn parse(subject: &str, entry: &Value) -> Result<Self, LinkError> {
        let link = Link::deserialize(entry)?;
        if !link.url.contains("{{") && !is_safe_url(link.url.trim()) {
            return Err(LinkError::UnsafeUrl);
        }
        let url = GoTemplate::parse(&Value::from(link.url.as_str()), &[])?;
        let condition = link.condition.as_deref().map(Program::compile).transpose()?;
        Ok(Self { subject: subject.to_owned(), link, url, condition })
    }

    /// Returns the link, or `None` if its condition is not true.
    fn evaluate(&self, variables: &Value, now_millis: i64) -> Result<Option<Link>, LinkError> {
        let all = variables.as_object().into_iter().flatten();
        let environment = all.fold(Environment::new(now_millis), |it, (name, value)| it.with_json(name, value));
        if let Some(condition) = &self.condition
            && !condition.is_true(&environment)?
        {
            return Ok(None);
        }
        let template = self.url.with_time_and_seed(TimeAndSeed { now_millis, seed: [0; 32] });
        let rendered = template.render_data(&unstructured(variables)?, &URL_LIMITS)?;
        let url = rendered.as_str().map(str::trim).filter(|url| is_safe_url(url)).ok_or(LinkError::UnsafeUrl)?;
        Ok(Some(Link { url: url.to_owned(), ..self.link.clone() }))
    }
}

/// The links that are configured for one location.
#[derive(Debug, Default)]
pub(crate) struct DeepLinks {
    templates: Vec<LinkTemplate>,
    /// A message for each entry that is invalid.
    problems: Vec<String>,
}

impl DeepLinks {
    /// Parses the location's key of `argocd-cm`.
    pub(crate) fn parse(config_map: &Value, location: LinkLocation) -> Self {
        let subject = format!("{SETTINGS_CONFIG_MAP}: key {}", location.key());
        let (mut links, text) = (Self::default(), json::text(config_map, &["data", location.key()]));
        let entries = match yaml::value(text) {
            _ if text.trim().is_empty() => Vec::new(),
            Ok(Value::Null) => Vec::new(),
            Ok(Value::Array(entries)) => entries,
            Ok(_) | Err(_) => {
                links.problems.push(format!("{subject} has no effect: the value must be a YAML list of title and url"));
                Vec::new()
            }
        };
        if entries.len() > LINKS_MAX {
            links.problems.push(format!("{subject}: only the first {LINKS_MAX} links are shown"));
        }
        for (number, entry) in (1..=LINKS_MAX).zip(&entries) {
            let title = shorten(json::text(entry, &["title"]));
            let subject = format!("{subject}: link {number} ({title}) is not shown");
            match LinkTemplate::parse(&subject, entry) {
                Ok(template) => links.templates.push(template),
                Err(error) => links.problems.push(format!("{subject}: {error}")),
            }
        }
        links
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.templates.is_empty()
    }

    /// Returns the links for an object, and a message for each link that failed. `variables` maps names to objects, and
    /// must contain no Secret values.
    pub(crate) fn evaluate(self, variables: &Value, now_millis: i64) -> (Vec<Link>, Vec<String>) {
        let (mut links, mut problems) = (Vec::new(), self.problems);
        for template in &self.templates {
            match template.evaluate(variables, now_millis) {
                Ok(link) => links.extend(link),
                Err(error) => problems.push(format!("{}: {error}", template.subject)),
            }
        }
        (links, problems)
    }
}

/// Returns whether a URL is an absolute HTTP URL without credentials.
pub(crate) fn is_safe_url(url: &str) -> bool {
    let lowercase = url.to_ascii_lowercase();
    let rest = SAFE_PREFIXES.iter().find_map(|prefix| lowercase.strip_prefix(*prefix));
    let authority = rest.and_then(|rest| rest.split(['/', '\\', '?', '#']).next()).unwrap_or_default();
    !authority.is_empty() && !authority.contains('@') && !url.contains(char::is_control)
}

/// Returns the warnings about the links in `argocd-cm`, which `windlass-hub-core` cannot parse.
pub(crate) fn warnings(key: &ObjectKey, object: &Value) -> Vec<String> {
    if key.kind != Kind::ConfigMap || key.name.name != SETTINGS_CONFIG_MAP {
        return Vec::new();
    }
    let locations = [LinkLocation::Application, LinkLocation::Project, LinkLocation::Resource];
    let problems = locations.into_iter().flat_map(|location| DeepLinks::parse(object, location).problems);
    let banner = json::text(object, &["data", BANNER_URL]).trim();
    let banner = (!banner.is_empty() && !is_safe_url(banner)).then(|| {
        format!(
            "{SETTINGS_CONFIG_MAP}: key {BANNER_URL} has no effect: use an http:// or https:// URL without credentials"
        )
    });
    problems.chain(banner).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        /// A tenant controls the annotations that a template prints. The URL parser follows the same standard as browsers.
        #[test]
        fn a_link_is_always_http_without_credentials(
            value in r"[ \t]?(https?|HTTP|javascript|java\tscript|data|)[:/\\]{0,4}([a-z]{1,3}[:@/\\#?.\n]){0,3}[a-z]{0,3}",
        ) {
            let settings = json!({"data": {"application.links": "- {title: t, url: '{{.app.url}}'}"}});
            let links = DeepLinks::parse(&settings, LinkLocation::Application);
            let (links, problems) = links.evaluate(&json!({"app": {"url": value}}), 0);
            prop_assert_eq!(links.len() + problems.len(), 1);
            for url in links.iter().filter_map(|link| windlass_outgoing::Url::parse(&link.url).ok()) {
                prop_assert!(["http", "https"].contains(&url.scheme()));
                prop_assert_eq!((url.username(), url.password()), ("", None));
            }
        }
    }
}
