//! Decides which endpoint receives a request, and whether it names the bucket in the host (virtual-hosted) or the path.

use super::S3Error;
use crate::config::S3Settings;

/// The place of the bucket's name in a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Addressing {
    Path,
    Host,
    /// The endpoint may or may not select the bucket: `backups.example.com` can also be the name of the whole service.
    Unknown,
}

/// The endpoints in the `AWS_` variables.
pub(super) struct EndpointVariables {
    /// `AWS_ENDPOINT_URL_S3`. It takes precedence over the settings, because existing backups are at its endpoint.
    pub(super) s3: Option<String>,
    /// `AWS_ENDPOINT_URL` or `AWS_ENDPOINT`. The settings take precedence over it.
    pub(super) general: Option<String>,
}

impl EndpointVariables {
    /// Returns the endpoint that applies if the settings have none.
    pub(super) fn preferred(&self) -> Option<&str> {
        self.s3.as_deref().or(self.general.as_deref())
    }

    /// Returns whether requests go to another endpoint than the one in the settings.
    pub(super) fn overrides(&self, settings: &S3Settings) -> bool {
        let both = self.s3.as_deref().zip(settings.endpoint.as_deref());
        both.is_some_and(|(used, configured)| used.trim_end_matches('/') != configured.trim_end_matches('/'))
    }

    /// Returns the endpoint that receives the requests, with its origin unless that is the settings.
    pub(super) fn service_name(&self, settings: &S3Settings) -> String {
        match (settings.endpoint.as_deref(), self.preferred()) {
            (_, Some(url)) if self.overrides(settings) => {
                format!("{url} (from AWS_ENDPOINT_URL_S3, which overrides backup.s3.endpoint)")
            }
            (Some(url), _) => url.to_owned(),
            (None, Some(url)) => format!("{url} (from the environment)"),
            (None, None) => "AWS".to_owned(),
        }
    }
}

/// Returns the endpoint URL and its addressing. `inherited` is the endpoint in the environment.
pub(super) fn of(settings: &S3Settings, inherited: Option<&str>) -> (Option<String>, Addressing) {
    let bucket = settings.bucket.as_str();
    // AWS's certificate for `*.s3...` does not cover a bucket with a dot.
    let fits_aws_host = !bucket.contains('.');
    let Some(url) = settings.endpoint.as_deref().or(inherited).map(|url| url.trim_end_matches('/')) else {
        let is_in_host = settings.virtual_hosted || (fits_aws_host && !settings.path_style);
        return (None, if is_in_host { Addressing::Host } else { Addressing::Path });
    };
    let (scheme, host) = url.split_once("://").unwrap_or(("https", url));
    let has_bucket = host.strip_prefix(bucket).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    let is_aws = host.contains(".amazonaws.com");
    let addressing = if settings.path_style {
        Addressing::Path
    } else if settings.virtual_hosted || (is_aws && (has_bucket || fits_aws_host)) {
        Addressing::Host
    } else if has_bucket || settings.endpoint.is_none() {
        Addressing::Unknown
    } else {
        Addressing::Path
    };
    let needs_bucket = addressing == Addressing::Host && !has_bucket;
    (Some(if needs_bucket { format!("{scheme}://{bucket}.{host}") } else { url.to_owned() }), addressing)
}

/// Returns whether the host selects the bucket, given the backups that a listing finds in each way.
///
/// An empty listing without the bucket in the path shows nothing, because a service can respond with its buckets.
pub(super) fn is_in_host(
    by_host: Result<Vec<String>, S3Error>,
    by_path: Result<Vec<String>, S3Error>,
) -> Result<bool, S3Error> {
    match (by_host, by_path) {
        (Ok(names), _) if !names.is_empty() => Ok(true),
        (Err(error @ (S3Error::Unreachable { .. } | S3Error::Throttled { .. })), _)
        | (_, Err(error @ (S3Error::Unreachable { .. } | S3Error::Throttled { .. }))) => Err(error),
        // The service has taken the bucket's name for the name of an object.
        (_, Err(S3Error::NoObject { .. })) => Ok(true),
        (_, Err(S3Error::Denied { .. })) => Err(S3Error::Settings {
            name: "endpoint",
            message: "cannot list the bucket to find out whether the endpoint's host selects it: allow s3:ListBucket, \
                      or set path_style or virtual_hosted (--s3-path-style, --s3-virtual-hosted)"
                .to_owned(),
        }),
        _ => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::{Addressing::*, *};

    #[test]
    fn the_bucket_goes_in_the_host_or_the_path_as_the_service_expects() {
        let (aws, own) = ("https://s3.eu-central-1.amazonaws.com", "https://b.store.example.com");
        let in_aws = "https://b.s3.eu-central-1.amazonaws.com";
        for (endpoint, bucket, chosen, url, expected) in [
            (aws, "b", Unknown, in_aws, Host),
            (in_aws, "b", Unknown, in_aws, Host),
            (aws, "b", Path, aws, Path),
            (aws, "b.example.com", Unknown, aws, Path),
            ("http://minio:9000/", "b", Unknown, "http://minio:9000", Path),
            ("https://store.example.com", "b", Host, own, Host),
            (own, "b", Unknown, own, Unknown),
            (own, "b", Host, own, Host),
            (own, "b", Path, own, Path),
            ("", "b", Unknown, "", Host),
            ("", "b.example.com", Unknown, "", Path),
        ] {
            let settings = S3Settings {
                endpoint: (!endpoint.is_empty()).then(|| endpoint.to_owned()),
                bucket: bucket.to_owned(),
                path_style: chosen == Path,
                virtual_hosted: chosen == Host,
                ..S3Settings::default()
            };
            let (actual, addressing) = of(&settings, None);
            assert_eq!((actual.unwrap_or_default().as_str(), addressing), (url, expected), "{endpoint} {bucket}");
        }
    }

    #[test]
    fn messages_name_the_endpoint_that_receives_the_requests() {
        for (configured, s3, general, expected) in [
            ("a", "b", "c", "b (from AWS_ENDPOINT_URL_S3, which overrides backup.s3.endpoint)"),
            ("a", "a/", "", "a"),
            ("a", "", "c", "a"),
            ("", "b", "c", "b (from the environment)"),
            ("", "", "c", "c (from the environment)"),
            ("", "", "", "AWS"),
        ] {
            let [endpoint, s3, general] =
                [configured, s3, general].map(|url| (!url.is_empty()).then(|| url.to_owned()));
            let settings = S3Settings { endpoint, ..S3Settings::default() };
            assert_eq!(EndpointVariables { s3, general }.service_name(&settings), expected);
        }
    }

    #[test]
    fn only_evidence_selects_virtual_hosted_urls() {
        let text = String::new;
        let (found, empty) = (|| Ok(vec![text()]), || Ok(Vec::new()));
        let down = || Err(S3Error::Unreachable { service: text(), detail: text() });
        let denied =
            || Err(S3Error::Denied { service: text(), bucket: text(), action: "", origin: "", detail: text() });
        let no_object = Err(S3Error::NoObject { service: text(), bucket: text(), name: text() });
        for (by_host, by_path, expected) in [
            (found(), empty(), Some(true)),
            (empty(), no_object, Some(true)),
            (empty(), empty(), Some(false)),
            (denied(), found(), Some(false)),
            (down(), empty(), None),
            (denied(), denied(), None),
        ] {
            assert_eq!(is_in_host(by_host, by_path).ok(), expected);
        }
    }
}
