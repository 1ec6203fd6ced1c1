//! Parses `oidc.config` in `argocd-cm`. Error messages contain field names but never values.

use serde_json::Value;
use windlass_protocol::yaml;

use super::OidcError;

/// The scopes that are requested by default, as in Argo CD.
const SCOPES: [&str; 4] = ["openid", "profile", "email", "groups"];

pub(crate) struct OidcConfig {
    pub(crate) name: String,
    pub(crate) issuer: String,
    pub(crate) client_id: String,
    pub(super) client_secret: Option<String>,
    pub(crate) cli_client_id: Option<String>,
    pub(crate) scopes: Vec<String>,
    /// The value of `requestedIDTokenClaims`.
    pub(super) claims: Option<Value>,
    /// The audiences that are accepted in ID tokens used as bearer tokens.
    pub(super) audiences: Vec<String>,
    pub(super) root_ca: Option<String>,
    pub(super) logout_url: Option<String>,
}

impl OidcConfig {
    /// Parses the YAML of `oidc.config`. `secret` resolves references of the form `$KEY` and `$SECRET:KEY`.
    pub(crate) fn parse(text: &str, secret: impl FnMut(&str) -> Option<String>) -> Result<Self, OidcError> {
        let unreadable = || OidcError::Settings("argocd-cm: oidc.config must be a YAML map".to_owned());
        let map = yaml::value(text).ok().filter(Value::is_object).ok_or_else(unreadable)?;
        let mut fields = Fields { map: &map, secret };
        // Reject this option instead of ignoring it: without those groups, a policy that denies one of them would not
        // apply.
        if map.get("enableUserInfoGroups") == Some(&Value::Bool(true)) {
            return Err(wrong(
                "enableUserInfoGroups",
                "is not supported: configure the identity provider to include groups in its ID tokens",
            ));
        }
        let issuer = fields.text("issuer")?.ok_or_else(|| wrong("issuer", "is required"))?;
        if !reqwest::Url::parse(&issuer).is_ok_and(|url| super::http::is_protected(&url)) {
            return Err(wrong("issuer", "must be an https:// URL"));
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
        let text = value.as_str().ok_or_else(|| wrong(field, "must be a string: put the value in quotes"))?;
        let Some(reference) = text.strip_prefix('$') else { return Ok(text.to_owned()) };
        let absent = "refers to a key that is not in argocd-secret or in a Secret with the label \
             app.kubernetes.io/part-of: argocd";
        (self.secret)(reference).map(|text| text.trim().to_owned()).ok_or_else(|| wrong(field, absent))
    }
}

pub(super) fn wrong(field: &str, why: &str) -> OidcError {
    OidcError::Settings(format!("argocd-cm: oidc.config: {field} {why}"))
}
