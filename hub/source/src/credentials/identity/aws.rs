//! Signs in to Amazon ECR with the AWS credentials that the environment configures, or else with those of the instance.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use windlass_outgoing::{
    Cause, Failure, Method, Request,
    aws::{SignedRequest, Source, Sts, domain},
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
        let domain = domain(region);
        Self { region, ecr: format!("api.ecr.{region}.{domain}"), sts: format!("sts.{region}.{domain}") }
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
    let headers = [
        ("content-type", "application/x-amz-json-1.1"),
        ("x-amz-target", "AmazonEC2ContainerRegistry_V20150921.GetAuthorizationToken"),
    ];
    let (url, body) = (request.url().clone(), "{}");
    let signed = SignedRequest { region, service: "ecr", method: &Method::POST, url: &url, headers: &headers, body };
    for (name, value) in key.sign(&signed, system_time()) {
        request = request.secret(name, value);
    }
    let response = call(&identities.client, "Amazon ECR", request.body(body)).await?;
    let token = response.pointer("/authorizationData/0/authorizationToken").and_then(Value::as_str).unwrap_or_default();
    let login = String::from_utf8(STANDARD.decode(token).unwrap_or_default()).unwrap_or_default();
    let missing = || Failure::new(Cause::Malformed, "Amazon ECR returned no valid authorizationToken");
    let (username, password) = login.split_once(':').ok_or_else(missing)?;
    Ok((Credentials::Basic { username: username.to_owned(), password: password.to_owned() }, None))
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
}
