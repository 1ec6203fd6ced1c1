//! Selects the source of the S3 credentials from the settings and the environment.
//!
//! The S3 client library falls back to the EC2 metadata service whenever its other settings are incomplete. That service
//! must be the operator's explicit choice, so the library only ever receives one complete source.

use std::path::PathBuf;

use reqwest::Url;

use super::S3Error;
use crate::config::{S3Credentials, S3Settings};

const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
const WEB_TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const METADATA_ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
const STS_ENDPOINT: &str = "AWS_ENDPOINT_URL_STS";
/// The address at which ECS serves the credentials of a task.
const ECS_ADDRESS: &str = "http://169.254.170.2";
/// The address of the EC2 instance metadata service.
const EC2_ADDRESS: &str = "http://169.254.169.254";

/// A function that returns the value of an environment variable, or `None` if the variable is unset or empty.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The source of the S3 credentials. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CredentialSource {
    KeyFiles {
        id: PathBuf,
        secret: PathBuf,
    },
    KeyVariables,
    /// An OIDC token that AWS STS exchanges for the credentials of a role, as with IRSA.
    WebIdentity {
        token_file: String,
        role: String,
    },
    /// The credentials endpoint of ECS or EKS Pod Identity.
    Container {
        url: Url,
    },
    /// The EC2 instance metadata service.
    Instance {
        url: Url,
    },
}

impl CredentialSource {
    /// Returns the configured source, or the first one that the environment provides in the order of the AWS SDKs.
    pub(super) fn select(settings: &S3Settings, environment: Environment<'_>) -> Result<Self, S3Error> {
        let has = |name| environment(name).is_some();
        match (&settings.access_key_file, &settings.secret_key_file, settings.credentials) {
            (Some(id), Some(secret), S3Credentials::Auto) => {
                Ok(Self::KeyFiles { id: id.clone(), secret: secret.clone() })
            }
            (Some(_), _, _) | (_, Some(_), _) => {
                Err(invalid("set either both access_key_file and secret_key_file, or an AWS identity".to_owned()))
            }
            (None, None, S3Credentials::WebIdentity) => web_identity(environment),
            (None, None, S3Credentials::Container) => container(environment),
            (None, None, S3Credentials::Instance) => {
                let address = environment(METADATA_ENDPOINT).unwrap_or_else(|| EC2_ADDRESS.to_owned());
                Ok(Self::Instance { url: parse_url(METADATA_ENDPOINT, &address)? })
            }
            (None, None, S3Credentials::Auto) if has(ACCESS_KEY) => {
                require(environment, "AWS_SECRET_ACCESS_KEY", "set it together with AWS_ACCESS_KEY_ID")?;
                Ok(Self::KeyVariables)
            }
            (None, None, S3Credentials::Auto) if has(WEB_TOKEN_FILE) => web_identity(environment),
            (None, None, S3Credentials::Auto) if has(RELATIVE_URI) || has(FULL_URI) => container(environment),
            (None, None, S3Credentials::Auto) => Err(invalid(
                "no S3 credentials are configured: set access_key_file and secret_key_file, or AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY, or give the Pod an IAM role. To use the EC2 instance profile, set \
                 credentials = \"instance\" (or pass --s3-credentials instance)"
                    .to_owned(),
            )),
        }
    }

    /// Returns the name of the source for error messages.
    pub(super) const fn description(&self) -> &'static str {
        match self {
            Self::KeyFiles { .. } => "access_key_file and secret_key_file",
            Self::KeyVariables => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            Self::WebIdentity { .. } => "the web identity",
            Self::Container { .. } => "the container's identity",
            Self::Instance { .. } => "the EC2 instance profile",
        }
    }

    /// Returns the next step for an operator if the source provides no valid credentials.
    pub(super) const fn advice(&self) -> &'static str {
        match self {
            Self::KeyFiles { .. } | Self::KeyVariables => "check that both belong to the same active access key",
            Self::WebIdentity { .. } => {
                "check AWS_ROLE_ARN, that the role's trust policy allows the hub's ServiceAccount, and that the hub \
                 can reach AWS STS"
            }
            Self::Container { .. } => "check the Pod Identity association and its agent, or the ECS task role",
            Self::Instance { .. } => {
                "check that the instance has an instance profile; in a container, the instance's metadata hop limit \
                 must be at least 2"
            }
        }
    }
}

fn web_identity(environment: Environment<'_>) -> Result<CredentialSource, S3Error> {
    let advice = "on EKS, annotate the hub's ServiceAccount with eks.amazonaws.com/role-arn and restart the Pod";
    let (token_file, role) =
        (require(environment, WEB_TOKEN_FILE, advice)?, require(environment, "AWS_ROLE_ARN", advice)?);
    let is_https = |url: &String| url.parse::<http::Uri>().is_ok_and(|url| url.scheme_str() == Some("https"));
    if environment(STS_ENDPOINT).is_some_and(|url| !is_https(&url)) {
        return Err(invalid(format!("{STS_ENDPOINT} must be an https URL, because it receives the identity token")));
    }
    Ok(CredentialSource::WebIdentity { token_file, role })
}

fn container(environment: Environment<'_>) -> Result<CredentialSource, S3Error> {
    let url = match environment(RELATIVE_URI) {
        Some(path) => parse_url(RELATIVE_URI, &format!("{ECS_ADDRESS}/{}", path.trim_start_matches('/')))?,
        None => {
            let advice = "create a Pod Identity association and restart the Pod, or give the ECS task a role";
            parse_url(FULL_URI, &require(environment, FULL_URI, advice)?)?
        }
    };
    Ok(CredentialSource::Container { url })
}

fn require(environment: Environment<'_>, variable: &str, advice: &str) -> Result<String, S3Error> {
    environment(variable).ok_or_else(|| invalid(format!("the environment variable {variable} is not set: {advice}")))
}

fn parse_url(variable: &str, text: &str) -> Result<Url, S3Error> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| invalid(format!("{variable} must be an http or https URL")))
}

const fn invalid(message: String) -> S3Error {
    S3Error::Settings { name: "credentials", message }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VARIABLES: [(&str, &str); 7] = [
        (ACCESS_KEY, "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        (WEB_TOKEN_FILE, "/token"),
        ("AWS_ROLE_ARN", "role"),
        (RELATIVE_URI, "/v2/credentials/task"),
        (FULL_URI, "http://127.0.0.1:1/v1/credentials"),
        (METADATA_ENDPOINT, "http://127.0.0.1:2"),
    ];

    fn select(credentials: S3Credentials, variables: &[(&str, &str)]) -> Result<CredentialSource, S3Error> {
        let lookup =
            |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, text)| (*text).to_owned());
        CredentialSource::select(&S3Settings { credentials, ..S3Settings::default() }, &lookup)
    }

    #[test]
    fn no_environment_selects_the_instance_profile() {
        for mask in 0..1_u32 << VARIABLES.len() {
            let set = VARIABLES.into_iter().enumerate().filter(|(bit, _)| mask >> bit & 1 == 1);
            let set: Vec<_> = set.map(|(_, variable)| variable).collect();
            for credentials in [S3Credentials::Auto, S3Credentials::WebIdentity, S3Credentials::Container] {
                assert!(!matches!(select(credentials, &set), Ok(CredentialSource::Instance { .. })), "{set:?}");
            }
            assert!(matches!(select(S3Credentials::Instance, &set), Ok(CredentialSource::Instance { .. })), "{set:?}");
        }
    }

    #[test]
    fn variables_apply_in_the_order_of_the_aws_sdks() {
        let auto = |first: usize| select(S3Credentials::Auto, &VARIABLES[first..]).unwrap();
        let container = |url: &str| CredentialSource::Container { url: url.parse().unwrap() };
        assert_eq!(auto(0), CredentialSource::KeyVariables);
        assert!(matches!(auto(2), CredentialSource::WebIdentity { .. }));
        assert_eq!(auto(4), container(&format!("{ECS_ADDRESS}/v2/credentials/task")));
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
