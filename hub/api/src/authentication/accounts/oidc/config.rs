//! Parses `oidc.config` in `argocd-cm`. Error messages contain field names but never values.

use serde_json::Value;
use windlass_formats::{json, yaml};
use windlass_outgoing::Url;

use super::{Frontend, OFFLINE, OidcError};

/// The scopes that are requested by default, as in Argo CD.
const SCOPES: [&str; 4] = ["openid", "profile", "email", "groups"];
/// The path at which the hub serves Dex, as in Argo CD.
pub(crate) const DEX_PATH: &str = "/api/dex";
/// The client of `windlass login` in the chart's Dex. Dex keeps one refresh token for each user and client, so with
/// `cliClientID`, a sign-in of `argocd` would replace the hub's token.
const DEX_CLI_CLIENT: &str = "windlass-cli";
const GOOGLE_ISSUER: &str = "https://accounts.google.com";
/// The scopes for which Google refuses the whole sign-in.
const NOT_AT_GOOGLE: [&str; 2] = ["groups", OFFLINE];
const GRAPH_URL: &str = "https://graph.microsoft.com/v1.0";

pub(crate) struct OidcConfig {
    pub(crate) name: String,
    pub(crate) issuer: String,
    pub(crate) client_id: String,
    pub(super) client_secret: Option<String>,
    pub(crate) cli_client_id: Option<String>,
    pub(crate) scopes: Vec<String>,
    /// The value of `requestedIDTokenClaims`.
    pub(crate) claims: Option<Value>,
    /// The audiences that are accepted in ID tokens used as bearer tokens.
    pub(super) audiences: Vec<String>,
    pub(super) root_ca: Option<String>,
    pub(super) logout_url: Option<String>,
    pub(super) domain_hint: Option<String>,
    /// Whether the scope `offline_access` is added to `scopes` if the provider lists it.
    pub(super) adds_offline_access: bool,
    pub(super) uses_workload_identity: bool,
    pub(super) uses_user_info: bool,
    /// The issuer followed by `userInfoPath`.
    pub(super) user_info_url: Option<String>,
    /// The URL of Microsoft Graph, if it is queried for the groups that do not fit into an ID token.
    pub(super) graph_url: Option<String>,
    /// The address of the chart's Dex server, if that is the provider.
    pub(crate) dex_server: Option<Url>,
}

impl OidcConfig {
    /// Parses the YAML of `oidc.config`. `secret` resolves references of the form `$KEY` and `$SECRET:KEY`.
    pub(crate) fn parse(text: &str, secret: impl FnMut(&str) -> Option<String>) -> Result<Self, OidcError> {
        let unreadable = || OidcError::Settings("argocd-cm: oidc.config must be a YAML map".to_owned());
        let map = yaml::value(text).ok().filter(Value::is_object).ok_or_else(unreadable)?;
        let mut fields = Fields { map: &map, secret };
        let issuer = fields.text("issuer")?.ok_or_else(|| wrong("issuer", "is required"))?;
        if !Url::parse(&issuer).is_ok_and(|url| super::http::is_protected(&url)) {
            return Err(wrong("issuer", "must be an https:// URL"));
        }
        let client_id = fields.text("clientID")?.ok_or_else(|| wrong("clientID", "is required"))?;
        let cli_client_id = fields.text("cliClientID")?;
        let clients = || std::iter::once(&client_id).chain(&cli_client_id).cloned().collect();
        let scopes = fields.list("requestedScopes")?;
        let graph_url = fields.text("azure.graphApiEndpoint")?.unwrap_or_else(|| GRAPH_URL.to_owned());
        let user_info_path = fields.text("userInfoPath")?;
        // Keycloak refuses the scope to users without a special role, and issues refresh tokens without it.
        let adds_offline_access = scopes.is_none() && !issuer.contains("/realms/");
        let mut scopes = scopes.unwrap_or_else(|| SCOPES.map(str::to_owned).into());
        scopes.retain(|scope| issuer != GOOGLE_ISSUER || !NOT_AT_GOOGLE.contains(&scope.as_str()));
        Ok(Self {
            adds_offline_access,
            domain_hint: fields.text("domainHint")?,
            uses_workload_identity: fields.flag("azure.useWorkloadIdentity")?,
            uses_user_info: fields.flag("enableUserInfoGroups")?,
            user_info_url: user_info_path
                .map(|path| format!("{}/{}", issuer.trim_end_matches('/'), path.trim_start_matches('/'))),
            graph_url: fields
                .flag("azure.enableUserGroupOverageClaim")?
                .then(|| graph_url.trim_end_matches('/').to_owned()),
            dex_server: None,
            name: fields.text("name")?.unwrap_or_else(|| "SSO".to_owned()),
            client_secret: fields.text("clientSecret")?,
            scopes,
            claims: map.get("requestedIDTokenClaims").filter(|claims| claims.is_object()).cloned(),
            audiences: fields.list("allowedAudiences")?.unwrap_or_else(clients),
            root_ca: fields.text("rootCA")?,
            logout_url: fields.text("logoutURL")?,
            issuer,
            client_id,
            cli_client_id,
        })
    }

    /// Returns the settings for the chart's Dex server at `server`. `url` is the hub's external URL. All clients are
    /// public, so the hubs and Dex share no secret.
    pub(crate) fn of_dex(server: &str, url: Option<&str>) -> Result<Self, OidcError> {
        let failed = |message: &str| OidcError::Settings(message.to_owned());
        let server = Url::parse(server).ok().filter(|server| ["http", "https"].contains(&server.scheme()));
        let server = server.ok_or_else(|| failed("dex_server in the hub's configuration must be an http(s):// URL"))?;
        let url = url.map(|url| url.trim().trim_end_matches('/')).filter(|url| url.starts_with("https://"));
        let url = url.ok_or_else(|| failed("argocd-cm: Dex needs url: set it to the hub's https:// address"))?;
        let text = serde_json::json!({
            "name": "Dex", "issuer": format!("{url}{DEX_PATH}"), "clientID": "argo-cd", "cliClientID": "argo-cd-cli",
            "requestedScopes": ["openid", "profile", "email", "groups", "federated:id"],
        });
        Ok(Self { adds_offline_access: true, dex_server: Some(server), ..Self::parse(&text.to_string(), |_| None)? })
    }

    /// Returns the path below which Dex serves its routes. It starts with the hub's sub-path if `url` has one.
    pub(crate) fn issuer_path(&self) -> String {
        Url::parse(&self.issuer).map_or_else(|_| DEX_PATH.to_owned(), |issuer| issuer.path().to_owned())
    }

    /// Returns the client ID with which `frontend` signs in.
    pub(super) fn client_of(&self, frontend: Frontend) -> &str {
        match frontend {
            Frontend::CommandLine if self.dex_server.is_some() => DEX_CLI_CLIENT,
            Frontend::CommandLine => self.cli_client_id.as_ref().unwrap_or(&self.client_id),
            Frontend::Web => &self.client_id,
        }
    }

    /// Returns the parameters for the provider's `end_session_endpoint`. `home` is the URL of the web UI.
    pub(super) fn logout_parameters<'a>(
        &'a self,
        frontend: Frontend,
        id_token: &'a str,
        home: &'a str,
    ) -> Vec<(&'static str, &'a str)> {
        if ["https://cognito-idp.", "https://issuer-cognito-idp."].iter().any(|it| self.issuer.starts_with(it)) {
            // Amazon Cognito does not implement the standard.
            return vec![("client_id", self.client_of(frontend)), ("logout_uri", home)];
        }
        // Send no redirect URL, because providers reject one that is not registered.
        vec![("id_token_hint", id_token)]
    }

    pub(super) fn is_google(&self) -> bool {
        self.issuer == GOOGLE_ISSUER
    }

    pub(super) fn is_entra_id(&self) -> bool {
        ["https://login.microsoftonline.", "https://sts.windows.net/"].iter().any(|it| self.issuer.starts_with(it))
    }
}

struct Fields<'a, F> {
    map: &'a Value,
    secret: F,
}

impl<F: FnMut(&str) -> Option<String>> Fields<'_, F> {
    fn flag(&self, field: &str) -> Result<bool, OidcError> {
        let value = given(self.map, field);
        value.map_or(Some(false), Value::as_bool).ok_or_else(|| wrong(field, "must be true or false"))
    }

    fn text(&mut self, field: &str) -> Result<Option<String>, OidcError> {
        let value = given(self.map, field);
        Ok(value.map(|value| self.resolve(field, value)).transpose()?.filter(|text| !text.is_empty()))
    }

    fn list(&mut self, field: &str) -> Result<Option<Vec<String>>, OidcError> {
        let Some(value) = self.map.get(field).filter(|value| !value.is_null()) else { return Ok(None) };
        let items = value.as_array().ok_or_else(|| wrong(field, "must be a list"))?;
        let texts = items.iter().map(|item| self.resolve(field, item)).collect::<Result<Vec<_>, _>>()?;
        Ok(Some(texts).filter(|texts| !texts.is_empty()))
    }

    fn resolve(&mut self, field: &str, value: &Value) -> Result<String, OidcError> {
        let text = value.as_str().ok_or_else(|| wrong(field, "must be a string: put the value in quotes"))?;
        let Some(reference) = text.strip_prefix('$') else { return Ok(text.to_owned()) };
        let absent = "refers to a key that is not in argocd-secret or in a Secret with the label \
             app.kubernetes.io/part-of: argocd";
        (self.secret)(reference).map(|text| text.trim().to_owned()).ok_or_else(|| wrong(field, absent))
    }
}

/// Returns the value of a field, whose name is a path with dots.
fn given<'a>(map: &'a Value, field: &str) -> Option<&'a Value> {
    json::at(map, &field.split('.').collect::<Vec<_>>()).filter(|value| !value.is_null())
}

pub(super) fn wrong(field: &str, why: &str) -> OidcError {
    OidcError::Settings(format!("argocd-cm: oidc.config: {field} {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cognito_gets_its_own_logout_parameters() {
        for (issuer, expected) in [
            ("https://cognito-idp.eu-west-1.amazonaws.com/pool", vec![("client_id", "a"), ("logout_uri", "home")]),
            ("https://id.example", vec![("id_token_hint", "token")]),
        ] {
            let config = OidcConfig::parse(&format!("{{issuer: '{issuer}', clientID: a}}"), |_| None).unwrap();
            assert_eq!(config.logout_parameters(Frontend::Web, "token", "home"), expected);
        }
    }

    #[test]
    fn the_two_clis_have_different_clients_in_the_charts_dex() {
        let config = OidcConfig::of_dex("http://dex", Some("https://hub.example")).unwrap();
        assert_ne!(config.cli_client_id.as_deref(), Some(config.client_of(Frontend::CommandLine)));
        let chart =
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/charts/windlass-hub/templates/_dex.tpl"));
        assert!(chart.contains(&format!(r#""id" "{DEX_CLI_CLIENT}""#)));
    }

    #[test]
    fn google_is_not_sent_the_scopes_that_it_refuses() {
        for (issuer, fields, expected) in [
            (GOOGLE_ISSUER, "", "openid profile email"),
            (GOOGLE_ISSUER, "requestedScopes: [openid, email, offline_access]", "openid email"),
            ("https://id.example", "requestedScopes: [openid, groups, offline_access]", "openid groups offline_access"),
        ] {
            let config =
                OidcConfig::parse(&format!("{{issuer: '{issuer}', clientID: a, {fields}}}"), |_| None).unwrap();
            assert_eq!(config.scopes.join(" "), expected);
        }
    }
}
