//! `oidc.config` of `argocd-cm`. Errors name fields and never values.

use serde_json::Value;
use windlass_protocol::yaml;

use super::OidcError;

/// As in Argo CD.
const SCOPES: [&str; 4] = ["openid", "profile", "email", "groups"];

pub(crate) struct OidcConfig {
    pub(crate) name: String,
    pub(crate) issuer: String,
    pub(crate) client_id: String,
    pub(super) client_secret: Option<String>,
    pub(crate) cli_client_id: Option<String>,
    pub(crate) scopes: Vec<String>,
    /// `requestedIDTokenClaims`
    pub(super) claims: Option<Value>,
    /// Of ID tokens that come as bearer tokens.
    pub(super) audiences: Vec<String>,
    pub(super) root_ca: Option<String>,
    pub(super) logout_url: Option<String>,
}

impl OidcConfig {
    /// `secret` gives what `$KEY` and `$SECRET:KEY` stand for.
    pub(crate) fn parse(text: &str, secret: impl FnMut(&str) -> Option<String>) -> Result<Self, OidcError> {
        let unreadable = || OidcError::Settings("argocd-cm: oidc.config: write a map in YAML".to_owned());
        let map = yaml::value(text).ok().filter(Value::is_object).ok_or_else(unreadable)?;
        let mut fields = Fields { map: &map, secret };
        // Without these groups, a policy that denies one of them would not hold.
        if map.get("enableUserInfoGroups") == Some(&Value::Bool(true)) {
            return Err(wrong("enableUserInfoGroups", "is not supported: have the provider put groups into ID tokens"));
        }
        let issuer = fields.text("issuer")?.ok_or_else(|| wrong("issuer", "is required"))?;
        if !reqwest::Url::parse(&issuer).is_ok_and(|url| super::http::is_protected(&url)) {
            return Err(wrong("issuer", "must be a URL with https"));
        }
        let client_id = fields.text("clientID")?.ok_or_else(|| wrong("clientID", "is required"))?;
        let cli_client_id = fields.text("cliClientID")?;
        let clients = || std::iter::once(&client_id).chain(&cli_client_id).cloned().collect();
        Ok(Self {
            name: fields.text("name")?.unwrap_or_else(|| "SSO".to_owned()),
            client_secret: fields.text("clientSecret")?,
            scopes: fields.list("requestedScopes")?.unwrap_or_else(|| SCOPES.map(str::to_owned).into()),
            claims: map.get("requestedIDTokenClaims").filter(|claims| claims.is_object()).cloned(),
            audiences: fields.list("allowedAudiences")?.unwrap_or_else(clients),
            root_ca: fields.text("rootCA")?,
            logout_url: fields.text("logoutURL")?,
            issuer,
            client_id,
            cli_client_id,
        })
    }
}

struct Fields<'a, F> {
    map: &'a Value,
    secret: F,
}

impl<F: FnMut(&str) -> Option<String>> Fields<'_, F> {
    fn text(&mut self, field: &str) -> Result<Option<String>, OidcError> {
        let value = self.map.get(field).filter(|value| !value.is_null());
        Ok(value.map(|value| self.resolve(field, value)).transpose()?.filter(|text| !text.is_empty()))
    }

    fn list(&mut self, field: &str) -> Result<Option<Vec<String>>, OidcError> {
        let Some(value) = self.map.get(field).filter(|value| !value.is_null()) else { return Ok(None) };
        let items = value.as_array().ok_or_else(|| wrong(field, "must be a list"))?;
        let texts = items.iter().map(|item| self.resolve(field, item)).collect::<Result<Vec<_>, _>>()?;
        Ok(Some(texts).filter(|texts| !texts.is_empty()))
    }

    fn resolve(&mut self, field: &str, value: &Value) -> Result<String, OidcError> {
        let text = value.as_str().ok_or_else(|| wrong(field, "must be a text: put it in quotes"))?;
        let Some(reference) = text.strip_prefix('$') else { return Ok(text.to_owned()) };
        let absent = "names no key of argocd-secret, or of a Secret with the label app.kubernetes.io/part-of: argocd";
        (self.secret)(reference).map(|text| text.trim().to_owned()).ok_or_else(|| wrong(field, absent))
    }
}

pub(super) fn wrong(field: &str, why: &str) -> OidcError {
    OidcError::Settings(format!("argocd-cm: oidc.config: {field} {why}"))
}
