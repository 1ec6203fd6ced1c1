//! Selects the source of the S3 credentials from the settings and the environment.
//!
//! The S3 client library falls back to the EC2 metadata service whenever its other settings are incomplete. That service
//! must be the operator's explicit choice, so the library only ever receives one complete source.

use std::path::PathBuf;

use windlass_outgoing::aws::{Environment, STS_ENDPOINT, Source};

use super::S3Error;
use crate::config::{S3Credentials, S3Settings};

/// The source of the S3 credentials. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CredentialSource {
    KeyFiles { id: PathBuf, secret: PathBuf },
    Environment(Source),
}

impl CredentialSource {
    /// Returns the configured source, or the first one that the environment provides in the order of the AWS SDKs.
    pub(super) fn select(settings: &S3Settings, environment: Environment<'_>) -> Result<Self, S3Error> {
        let source = match (&settings.access_key_file, &settings.secret_key_file, settings.credentials) {
            (Some(id), Some(secret), S3Credentials::Auto) => {
                return Ok(Self::KeyFiles { id: id.clone(), secret: secret.clone() });
            }
            (Some(_), _, _) | (_, Some(_), _) => {
                return Err(invalid("set either both access_key_file and secret_key_file, or an AWS identity"));
            }
            (None, None, S3Credentials::WebIdentity) => Source::web_identity(environment).map(Some),
            (None, None, S3Credentials::Container) => Source::container(environment).map(Some),
            (None, None, S3Credentials::Instance) => Source::instance(environment).map(Some),
            (None, None, S3Credentials::Auto) => Source::configured(environment),
        };
        let is_plain_sts = environment(STS_ENDPOINT).is_some_and(|url| !url.starts_with("https://"));
        match source.map_err(|failure| invalid(&failure.reason))? {
            Some(Source::WebIdentity { .. }) if is_plain_sts => {
                Err(invalid(&format!("{STS_ENDPOINT} must be an https URL, because it receives the identity token")))
            }
            Some(source) => Ok(Self::Environment(source)),
            None => Err(invalid(
                "no S3 credentials are configured: set access_key_file and secret_key_file, or AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY, or give the Pod an IAM role. To use the EC2 instance profile, set \
                 credentials = \"instance\" (or pass --s3-credentials instance)",
            )),
        }
    }

    /// Returns the name of the source for error messages.
    pub(super) const fn description(&self) -> &'static str {
        match self {
            Self::KeyFiles { .. } => "access_key_file and secret_key_file",
            Self::Environment(source) => source.description(),
        }
    }

    /// Returns the next step for an operator if the source provides no valid credentials.
    pub(super) const fn advice(&self) -> &'static str {
        match self {
            Self::KeyFiles { .. } => "check that both belong to the same active access key",
            Self::Environment(source) => source.advice(),
        }
    }
}

fn invalid(message: &str) -> S3Error {
    S3Error::Settings { name: "credentials", message: message.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB_TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
    const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    const VARIABLES: [(&str, &str); 7] = [
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        (WEB_TOKEN_FILE, "/token"),
        ("AWS_ROLE_ARN", "role"),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/credentials/task"),
        (FULL_URI, "http://127.0.0.1:1/v1/credentials"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:2"),
    ];

    fn select(credentials: S3Credentials, variables: &[(&str, &str)]) -> Result<Source, S3Error> {
        let lookup =
            |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, text)| (*text).to_owned());
        match CredentialSource::select(&S3Settings { credentials, ..S3Settings::default() }, &lookup)? {
            CredentialSource::Environment(source) => Ok(source),
            CredentialSource::KeyFiles { .. } => panic!("no key files are configured"),
        }
    }

    #[test]
    fn no_environment_selects_the_instance_profile() {
        for mask in 0..1_u32 << VARIABLES.len() {
            let set = VARIABLES.into_iter().enumerate().filter(|(bit, _)| mask >> bit & 1 == 1);
            let set: Vec<_> = set.map(|(_, variable)| variable).collect();
            for credentials in [S3Credentials::Auto, S3Credentials::WebIdentity, S3Credentials::Container] {
                assert!(!matches!(select(credentials, &set), Ok(Source::Instance { .. })), "{set:?}");
            }
            assert!(matches!(select(S3Credentials::Instance, &set), Ok(Source::Instance { .. })), "{set:?}");
        }
    }

    #[test]
    fn variables_apply_in_the_order_of_the_aws_sdks() {
        let auto = |first: usize| select(S3Credentials::Auto, &VARIABLES[first..]).unwrap();
        let container = |url: &str| Source::Container { url: url.parse().unwrap() };
        assert_eq!(auto(0), Source::KeyVariables);
        assert!(matches!(auto(2), Source::WebIdentity { .. }));
        assert_eq!(auto(4), container("http://169.254.170.2/v2/credentials/task"));
        assert_eq!(auto(5), container("http://127.0.0.1:1/v1/credentials"));
        assert_eq!(select(S3Credentials::WebIdentity, &VARIABLES).unwrap(), auto(2));
    }

    #[test]
    fn an_incomplete_environment_names_the_variable() {
        let plain_sts = [VARIABLES[2], VARIABLES[3], (STS_ENDPOINT, "http://127.0.0.1:3")];
        for (credentials, variables, expected) in [
            (S3Credentials::Auto, &VARIABLES[..1], "AWS_SECRET_ACCESS_KEY"),
            (S3Credentials::Auto, &VARIABLES[2..3], "AWS_ROLE_ARN"),
            (S3Credentials::Auto, &VARIABLES[6..], "credentials = \"instance\""),
            (S3Credentials::Auto, &plain_sts[..], STS_ENDPOINT),
            (S3Credentials::Auto, &[(FULL_URI, "127.0.0.1:1")][..], FULL_URI),
            (S3Credentials::WebIdentity, &VARIABLES[..2], WEB_TOKEN_FILE),
            (S3Credentials::Container, &VARIABLES[..4], FULL_URI),
        ] {
            let error = select(credentials, variables).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
