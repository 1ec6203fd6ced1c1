//! Signs in to Amazon ECR. The hub's AWS credentials come from the first source that is configured, in the order of the
//! AWS SDKs: an access key, a web identity (IRSA), the container endpoint (EKS Pod Identity, ECS), or the instance.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::header;
use reqwest::Url;
use ring::hmac;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use windlass_formats::{hex, percent};
use windlass_transport::clock::system_time;

use super::issuer::{Issuer, with_form};
use crate::{Credentials, SourceError};

const ROLES_PATH: &str = "latest/meta-data/iam/security-credentials/";

/// An AWS access key. It has no `Debug`, because it is secret.
struct AccessKey {
    id: String,
    secret: String,
    session: Option<String>,
}

/// Returns the region and the domain of a private registry's host, `ACCOUNT.dkr.ecr.REGION.amazonaws.com`.
pub(super) fn registry_region(host: &str) -> Option<(&str, &str)> {
    let (account, rest) = host.split_once(".dkr.ecr.").or_else(|| host.split_once(".dkr.ecr-fips."))?;
    let (region, domain) = rest.split_once('.')?;
    // Customers can choose names below other labels of the domain, such as `s3` and `s3-eu-west-1`.
    let is_region = region
        .split('-')
        .next()
        .is_some_and(|area| area.len() == 2 && area.bytes().all(|byte| byte.is_ascii_lowercase()));
    let is_account = account.bytes().all(|byte| byte.is_ascii_digit());
    (is_account && is_region && matches!(domain, "amazonaws.com" | "amazonaws.com.cn")).then_some((region, domain))
}

pub(super) async fn registry_login(issuer: &Issuer<'_>, host: &str) -> Result<Credentials, SourceError> {
    let (region, domain) = match registry_region(host) {
        Some(place) => place,
        None => (issuer.variable("AWS_REGION")?, "amazonaws.com"),
    };
    let key = access_key(issuer, &format!("https://sts.{region}.{domain}")).await?;
    let default = format!("https://api.ecr.{region}.{domain}");
    let url = Url::parse(issuer.environment.get("AWS_ENDPOINT_URL_ECR").unwrap_or(&default))
        .map_err(|error| issuer.refused(&format!("AWS_ENDPOINT_URL_ECR is not a URL: {error}")))?;
    let time = system_time().rfc3339().replace(['-', ':'], "");
    let mut headers =
        vec![("content-type", "application/x-amz-json-1.1"), ("host", url.authority()), ("x-amz-date", time.as_str())];
    headers.extend(key.session.as_deref().map(|session| ("x-amz-security-token", session)));
    headers.push(("x-amz-target", "AmazonEC2ContainerRegistry_V20150921.GetAuthorizationToken"));
    let signature = sign(&key, [time.as_str(), region, "ecr"], ["POST", url.path(), "{}"], &headers);
    let mut request = issuer.client()?.post(url.clone()).header(header::AUTHORIZATION, signature).body("{}");
    // The HTTP client derives the host from the URL.
    for (name, value) in headers.into_iter().filter(|(name, _)| *name != "host") {
        request = request.header(name, value);
    }
    let response = issuer.json("Amazon ECR", request).await?;
    let token = response.pointer("/authorizationData/0/authorizationToken").and_then(Value::as_str).unwrap_or_default();
    let login = String::from_utf8(STANDARD.decode(token).unwrap_or_default()).unwrap_or_default();
    let (username, password) =
        login.split_once(':').ok_or_else(|| issuer.refused("Amazon ECR returned no valid authorizationToken"))?;
    Ok(Credentials::Basic { username: username.to_owned(), password: password.to_owned() })
}

async fn access_key(issuer: &Issuer<'_>, default_sts: &str) -> Result<AccessKey, SourceError> {
    let environment = issuer.environment;
    if let Some(id) = environment.get("AWS_ACCESS_KEY_ID") {
        let (secret, session) = (issuer.variable("AWS_SECRET_ACCESS_KEY")?, environment.get("AWS_SESSION_TOKEN"));
        return Ok(AccessKey { id: id.to_owned(), secret: secret.to_owned(), session: session.map(str::to_owned) });
    }
    if environment.get("AWS_WEB_IDENTITY_TOKEN_FILE").is_some() {
        return assume_role(issuer, environment.get("AWS_ENDPOINT_URL_STS").unwrap_or(default_sts)).await;
    }
    let relative =
        environment.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").map(|path| format!("http://169.254.170.2{path}"));
    let response = match relative.as_deref().or_else(|| environment.get("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
        Some(url) => container_credentials(issuer, url).await?,
        None => instance_credentials(issuer).await?,
    };
    let field = |name: &str| issuer.field(&response, name);
    Ok(AccessKey { id: field("AccessKeyId")?, secret: field("SecretAccessKey")?, session: Some(field("Token")?) })
}

async fn assume_role(issuer: &Issuer<'_>, url: &str) -> Result<AccessKey, SourceError> {
    let token = issuer.token_file("AWS_WEB_IDENTITY_TOKEN_FILE").await?;
    let fields = [
        ("Action", "AssumeRoleWithWebIdentity"),
        ("Version", "2011-06-15"),
        ("RoleArn", issuer.variable("AWS_ROLE_ARN")?),
        ("RoleSessionName", issuer.environment.get("AWS_ROLE_SESSION_NAME").unwrap_or("windlass-hub")),
        ("WebIdentityToken", token.as_str()),
    ];
    let request = with_form(issuer.client()?.post(url), &fields);
    let xml = issuer.text("AWS STS", request).await?;
    // The values contain only base64 characters, which XML does not escape.
    let element = |name: &str| {
        let text = xml.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split_once('<'));
        text.map(|(text, _)| text.trim().to_owned())
            .ok_or_else(|| issuer.refused(&format!("AWS STS returned no {name}")))
    };
    Ok(AccessKey {
        id: element("AccessKeyId")?,
        secret: element("SecretAccessKey")?,
        session: Some(element("SessionToken")?),
    })
}

async fn container_credentials(issuer: &Issuer<'_>, url: &str) -> Result<Value, SourceError> {
    const FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
    let token = match issuer.environment.get(FILE) {
        Some(_) => Some(issuer.token_file(FILE).await?),
        None => issuer.environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned),
    };
    let mut request = issuer.local_client()?.get(url);
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, token);
    }
    issuer.json("the AWS container credentials endpoint", request).await
}

async fn instance_credentials(issuer: &Issuer<'_>) -> Result<Value, SourceError> {
    const SERVICE: &str = "the EC2 instance metadata service";
    let base = issuer.environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or("http://169.254.169.254");
    let (base, client) = (base.trim_end_matches('/'), issuer.local_client()?);
    let request = client.put(format!("{base}/latest/api/token")).header("x-aws-ec2-metadata-token-ttl-seconds", "60");
    let session = issuer.text(SERVICE, request).await?;
    let get = |role: &str| {
        client
            .get(format!("{base}/{ROLES_PATH}{}", percent::encode(role)))
            .header("x-aws-ec2-metadata-token", session.trim())
    };
    let roles = issuer.text(SERVICE, get("")).await?;
    let role = roles.lines().next().ok_or_else(|| issuer.refused("the EC2 instance has no role"))?;
    issuer.json(SERVICE, get(role)).await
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
