//! Signs in to Azure Container Registry and Azure Repos with Microsoft Entra Workload ID or a service principal.

use serde_json::Value;
use windlass_formats::percent;
use windlass_outgoing::{Client, Failure, Method, Request, Url};

use super::{
    Identities, Issued,
    issuer::{call, field, invalid, lifetime},
    token_request,
};
use crate::{Credentials, ServicePrincipal};

const AUTHORITY: &str = "https://login.microsoftonline.com";
/// The application ID of Azure DevOps, which is the same in every tenant.
const DEVOPS_RESOURCE: &str = "499b84ac-1321-427f-aa17-267ca6975798";
/// The user name with which a registry accepts one of its refresh tokens as the password.
const TOKEN_USER: &str = "00000000-0000-0000-0000-000000000000";

pub(super) async fn git_login(identities: &Identities) -> Result<Issued, Failure> {
    issued(&request_token(identities, DEVOPS_RESOURCE).await?)
}

/// Returns a token for Azure Repos. `client` has the repository's address rules and connection settings.
pub(super) async fn principal_login(
    client: &Client,
    principal: &ServicePrincipal,
    server: &Url,
) -> Result<Issued, Failure> {
    let ServicePrincipal { tenant_id, client_id, client_secret, authority } = principal;
    if tenant_id.is_empty() || client_id.is_empty() {
        return Err(invalid("also set azureServicePrincipalTenantId and azureServicePrincipalClientId"));
    }
    let authority = if authority.is_empty() { AUTHORITY } else { authority };
    let scope = format!("{DEVOPS_RESOURCE}/.default");
    let fields = [("grant_type", "client_credentials"), ("client_id", client_id.as_str()), ("scope", scope.as_str())];
    let request = token_request(&token_url(authority, tenant_id), server)?;
    issued(
        &call(client, "Microsoft Entra ID", request.form(&fields, &[("client_secret", client_secret.as_str())]))
            .await?,
    )
}

/// Exchanges an Entra ID token for a refresh token of the registry. `client` has the repository's connection settings.
pub(super) async fn registry_login(
    identities: &Identities,
    client: &Client,
    registry: &Url,
) -> Result<Issued, Failure> {
    let resource = identities.environment.get("AZURE_ARM_TOKEN_RESOURCE");
    let response = request_token(identities, resource.unwrap_or("https://management.core.windows.net")).await?;
    let token = field(&response, "access_token")?;
    let fields = [("grant_type", "access_token"), ("service", registry.host_str().unwrap_or_default())];
    let request =
        Request::parse(Method::POST, &format!("{}/oauth2/exchange", registry.origin().ascii_serialization()))?;
    let request = request.form(&fields, &[("access_token", token.as_str())]);
    let password = field(&call(client, "the registry's token exchange", request).await?, "refresh_token")?;
    Ok((Credentials::Basic { username: TOKEN_USER.to_owned(), password }, None))
}

async fn request_token(identities: &Identities, resource: &str) -> Result<Value, Failure> {
    let environment = &identities.environment;
    let authority = environment.get("AZURE_AUTHORITY_HOST").unwrap_or(AUTHORITY);
    let request = Request::parse(Method::POST, &token_url(authority, environment.require("AZURE_TENANT_ID")?))?;
    // The file is rotated, so it is read each time.
    let path = environment.require("AZURE_FEDERATED_TOKEN_FILE")?;
    let assertion = tokio::fs::read_to_string(path).await;
    let assertion = assertion.map_err(|error| invalid(format!("cannot read the token file {path}: {error}")))?;
    let scope = format!("{resource}/.default");
    let fields = [
        ("grant_type", "client_credentials"),
        ("client_id", environment.require("AZURE_CLIENT_ID")?),
        ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
        ("scope", scope.as_str()),
    ];
    let request = request.form(&fields, &[("client_assertion", assertion.trim())]);
    call(&identities.client, "Microsoft Entra ID", request).await
}

fn token_url(authority: &str, tenant: &str) -> String {
    format!("{}/{}/oauth2/v2.0/token", authority.trim_end_matches('/'), percent::encode(tenant))
}

fn issued(response: &Value) -> Result<Issued, Failure> {
    Ok((Credentials::Token(field(response, "access_token")?), Some(lifetime(response))))
}
