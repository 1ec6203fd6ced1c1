//! Signs in to Amazon ECR with the AWS credentials that the environment configures, or else with those of the instance.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::hmac;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use windlass_formats::hex;
use windlass_outgoing::{
    Cause, Failure, Method, Request,
    aws::{AccessKey, Source, Sts},
};
use windlass_transport::clock::system_time;

use super::{Identities, Issued, issuer::call};
use crate::Credentials;

/// The region of a registry, and the hosts of the services that issue its tokens.
pub(super) struct Endpoints<'a> {
    region: &'a str,
    ecr: String,
    sts: String,
}

impl<'a> Endpoints<'a> {
    /// Parses the host of a private registry: `ACCOUNT.dkr.ecr.REGION.amazonaws.com`, or `ACCOUNT.dkr-ecr.REGION.on.aws`
    /// for IPv6. In both, `ecr` can be `ecr-fips`.
    pub(super) fn of_registry(host: &'a str) -> Option<Self> {
        let (account, rest) = host.split_once(".dkr")?;
        let (service, rest) = rest.get(1..).filter(|_| rest.starts_with(['.', '-']))?.split_once('.')?;
        let (region, domain) = rest.split_once('.')?;
        // Customers can choose names below other labels of the domain, such as `s3` and `s3-eu-west-1`.
        let area = region.split('-').next().unwrap_or_default();
        let is_region = area.len() == 2 && area.bytes().all(|byte| byte.is_ascii_lowercase());
        if !is_region || !account.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let (ecr, domain) = match (service, domain) {
            ("ecr", "amazonaws.com" | "amazonaws.com.cn") => (format!("api.ecr.{region}.{domain}"), domain),
            ("ecr-fips", "amazonaws.com" | "amazonaws.com.cn") => (format!("ecr-fips.{region}.{domain}"), domain),
            ("ecr" | "ecr-fips", "on.aws") => (format!("{service}.{region}.api.aws"), "amazonaws.com"),
            _ => return None,
        };
        Some(Self { region, ecr, sts: format!("sts.{region}.{domain}") })
    }

    fn of_region(region: &'a str) -> Self {
        Self { region, ecr: format!("api.ecr.{region}.amazonaws.com"), sts: format!("sts.{region}.amazonaws.com") }
    }
}

pub(super) async fn registry_login(identities: &Identities, host: &str) -> Result<Issued, Failure> {
    let environment = &identities.environment;
    let Endpoints { region, ecr, sts } = match Endpoints::of_registry(host) {
        Some(endpoints) => endpoints,
        None => Endpoints::of_region(environment.require("AWS_REGION")?),
    };
    let variable = |name: &str| environment.get(name).map(str::to_owned);
    let source = Source::configured(&variable)?.map_or_else(|| Source::instance(&variable), Ok)?;
    let sts = Sts { client: identities.client.clone(), url: format!("https://{sts}"), session_name: "windlass-hub" };
    let key = source.fetch(&variable, &sts).await.map_err(|failure| failure.of_service(source.description()))?;
    let url = variable("AWS_ENDPOINT_URL_ECR").unwrap_or_else(|| format!("https://{ecr}"));
    let mut request =
        Request::parse(Method::POST, &url).map_err(|failure| failure.of_service("AWS_ENDPOINT_URL_ECR"))?;
    let (url, time) = (request.url().clone(), system_time().rfc3339().replace(['-', ':'], ""));
    let mut headers =
        vec![("content-type", "application/x-amz-json-1.1"), ("host", url.authority()), ("x-amz-date", time.as_str())];
    headers.extend(key.session.as_deref().map(|session| ("x-amz-security-token", session)));
    headers.push(("x-amz-target", "AmazonEC2ContainerRegistry_V20150921.GetAuthorizationToken"));
    let signature = sign(&key, [time.as_str(), region, "ecr"], ["POST", url.path(), "{}"], &headers);
    // The HTTP client derives the host from the URL.
    for (name, value) in headers.into_iter().filter(|(name, _)| *name != "host") {
        request = request.secret(name, value);
    }
    let response = call(&identities.client, "Amazon ECR", request.authorization(Some(&signature)).body("{}")).await?;
    let token = response.pointer("/authorizationData/0/authorizationToken").and_then(Value::as_str).unwrap_or_default();
    let login = String::from_utf8(STANDARD.decode(token).unwrap_or_default()).unwrap_or_default();
    let missing = || Failure::new(Cause::Malformed, "Amazon ECR returned no valid authorizationToken");
    let (username, password) = login.split_once(':').ok_or_else(missing)?;
    Ok((Credentials::Basic { username: username.to_owned(), password: password.to_owned() }, None))
}

/// Returns the `Authorization` value of AWS Signature Version 4 for a request without a query. `time` has the form
/// `20150830T123600Z`, and `headers` must be sorted by their lower-case names.
fn sign(
    key: &AccessKey,
    [time, region, service]: [&str; 3],
    [method, path, body]: [&str; 3],
    headers: &[(&str, &str)],
) -> String {
    let hash = |text: &str| hex::encode(&Sha256::digest(text));
    let mac =
        |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec();
    let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let lines = headers.iter().map(|(name, value)| format!("{name}:{value}")).collect::<Vec<_>>().join("\n");
    let request = format!("{method}\n{path}\n\n{lines}\n\n{names}\n{}", hash(body));
    let parts = [time.get(..8).unwrap_or_default(), region, service, "aws4_request"];
    let scope = parts.join("/");
    let signing = parts.into_iter().fold(format!("AWS4{}", key.secret).into_bytes(), |key, part| mac(&key, part));
    let signature = hex::encode(&mac(&signing, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&request))));
    format!("AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}", key.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_a_registry_has_its_own_api() {
        let api = |host| Endpoints::of_registry(host).map(|endpoints| endpoints.ecr);
        for (host, expected) in [
            ("1.dkr.ecr.us-east-1.amazonaws.com", Some("api.ecr.us-east-1.amazonaws.com")),
            ("1.dkr.ecr-fips.us-east-1.amazonaws.com", Some("ecr-fips.us-east-1.amazonaws.com")),
            ("1.dkr-ecr.us-east-1.on.aws", Some("ecr.us-east-1.api.aws")),
            ("1.dkr-ecr-fips.us-east-1.on.aws", Some("ecr-fips.us-east-1.api.aws")),
            ("1.dkr-ecr.lambda-url.us-east-1.on.aws", None),
            ("1.dkrxecr.us-east-1.on.aws", None),
        ] {
            assert_eq!(api(host).as_deref(), expected, "{host}");
        }
    }

    /// Uses the case `post-vanilla` of AWS's test suite for Signature Version 4.
    #[test]
    fn the_signature_matches_the_published_example() {
        let secret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".to_owned();
        let key = AccessKey { id: "AKIDEXAMPLE".to_owned(), secret, session: None };
        let time = "20150830T123600Z";
        let headers = [("host", "example.amazonaws.com"), ("x-amz-date", time)];
        assert_eq!(
            sign(&key, [time, "us-east-1", "service"], ["POST", "/", ""], &headers),
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
             SignedHeaders=host;x-amz-date, Signature=5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b"
        );
    }
}
