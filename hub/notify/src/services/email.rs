//! Email: the settings of an SMTP server, and the mail that is submitted to it.

use std::fmt;

use serde_json::Value;

use super::{
    escape::Format,
    exchange::{Delivery, Failure, Request, Sent, StateChange, Transport},
    fields::{Field, Fields as _, InvalidField, Shape, TEXT},
    message::truncate,
    settings::{SettingsReader, host_of, is_loopback},
};

/// The maximum number of addresses in one recipient. SMTP servers must accept at least this many.
const ADDRESSES_MAX: usize = 100;
/// The maximum length of a subject.
const SUBJECT_CHARS_MAX: usize = 500;
/// The port on which SMTP servers expect TLS from the start.
const IMPLICIT_TLS_PORT: u16 = 465;

/// The field of a message's part that contains the `message` of the templates, escaped as HTML.
pub(super) const HTML_MESSAGE: &str = "htmlMessage";

pub(super) const SETTINGS: &[Field] = &[
    ("host", Shape::Literal),
    ("port", Shape::Literal),
    ("from", Shape::Literal),
    ("username", Shape::Literal),
    ("password", Shape::Secret),
    ("html", Shape::Flag),
    ("insecure_skip_verify", Shape::Flag),
    ("tls", Shape::Literal),
    ("localName", Shape::Literal),
    ("oauth2", Shape::Object(OAUTH_SETTINGS)),
];

const OAUTH_SETTINGS: &[Field] = &[
    ("tokenURL", Shape::Literal),
    ("clientID", Shape::Literal),
    ("clientSecret", Shape::Secret),
    ("scope", Shape::Literal),
];

pub(super) const PART: &[Field] = &[("subject", TEXT), ("body", Shape::Template(Format::Markup))];

/// An SMTP server and the login for it.
#[derive(Clone, PartialEq, Eq)]
pub struct MailServer {
    pub host: String,
    pub port: u16,
    pub security: MailSecurity,
    pub insecure_skip_verify: bool,
    /// The user name and the password.
    pub login: Option<(String, String)>,
    /// Whether the password is an access token, for the mechanism XOAUTH2.
    pub has_access_token: bool,
    /// The name for `EHLO`, if the settings specify one.
    pub local_name: Option<String>,
}

impl fmt::Debug for MailServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MailServer").field("host", &self.host).field("port", &self.port).finish_non_exhaustive()
    }
}

/// How the connection to an SMTP server is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailSecurity {
    /// TLS from the start.
    Implicit,
    /// STARTTLS, which the server must offer.
    StartTls,
    /// STARTTLS if the server offers it.
    Opportunistic,
}

/// A mail. Its subject and addresses contain no control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    pub from: String,
    pub to: Vec<String>,
    /// The addresses of `to` that have not received the mail yet.
    pub recipients: Vec<String>,
    pub subject: String,
    pub body: String,
    pub is_html: bool,
}

/// An OAuth client that obtains access tokens with its own credentials, as Exchange Online requires.
#[derive(Clone, PartialEq, Eq)]
struct OauthClient {
    token_url: String,
    form: Vec<(&'static str, String)>,
}

impl OauthClient {
    fn read(settings: &Value) -> Result<Self, InvalidField> {
        let required = |name: &str| match settings.text(name).trim() {
            "" => Err(InvalidField::new(&format!("oauth2.{name}"), "this field is required")),
            text => Ok(text.to_owned()),
        };
        let token_url = required("tokenURL")?;
        let is_local = token_url.starts_with("http://") && is_loopback(host_of(&token_url));
        if !token_url.starts_with("https://") && !is_local {
            return Err(InvalidField::new("oauth2.tokenURL", "expected a URL that starts with https://"));
        }
        let form = vec![
            ("grant_type", "client_credentials".to_owned()),
            ("client_id", required("clientID")?),
            ("client_secret", required("clientSecret")?),
            ("scope", required("scope")?),
        ];
        Ok(Self { token_url, form })
    }

    async fn access_token(&self, transport: &mut impl Transport) -> Result<String, Failure> {
        let response = transport.request(Request::form(self.token_url.clone(), &self.form)).await?;
        let token = response.success("oauth2.tokenURL")?.non_empty("access_token").map(str::to_owned);
        token.ok_or_else(|| Failure::permanent("oauth2.tokenURL returned no access_token; check that URL"))
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Email {
    server: MailServer,
    oauth: Option<OauthClient>,
    from: String,
    pub(super) is_html: bool,
}

impl Email {
    pub(super) fn read(settings: &mut SettingsReader) -> Result<Self, InvalidField> {
        let host = settings.required("host")?.trim_matches(['[', ']']).to_owned();
        if host.contains(['/', ' ', '@']) || host.matches(':').count() == 1 {
            return Err(InvalidField::new("host", "expected a host name or an IP address, without a scheme or a port"));
        }
        let port = settings.number::<u16>("port", "a port number such as 587")?;
        let port = port.ok_or_else(|| InvalidField::new("port", "this field is required"))?;
        let from = settings.required("from")?;
        if !is_address(&from) {
            return Err(InvalidField::new("from", "expected an email address"));
        }
        let password = settings.values.text("password").trim_end_matches(['\r', '\n']).to_owned();
        let login = settings.values.non_empty("username").map(|username| (username.trim().to_owned(), password));
        if login.is_none() && settings.values.non_empty("password").is_some() {
            settings.warnings.push("password has no effect without username".to_owned());
        }
        let oauth = settings.values.get("oauth2").map(OauthClient::read).transpose()?;
        if oauth.is_some() && login.as_ref().is_none_or(|(_, password)| !password.is_empty()) {
            return Err(InvalidField::new("oauth2", "set username to the mailbox, and remove password"));
        }
        let security = match settings.values.text("tls") {
            "implicit" => MailSecurity::Implicit,
            "starttls" => MailSecurity::StartTls,
            "" if port == IMPLICIT_TLS_PORT => MailSecurity::Implicit,
            // A password never crosses a network unencrypted.
            "" if login.is_some() && !is_loopback(&host) => MailSecurity::StartTls,
            "" => MailSecurity::Opportunistic,
            _ => return Err(InvalidField::new("tls", "expected implicit or starttls")),
        };
        let insecure_skip_verify = settings.values.flag("insecure_skip_verify");
        let local_name = settings.values.non_empty("localName").map(|name| name.trim().to_owned());
        if local_name.as_ref().is_some_and(|name| !name.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err(InvalidField::new("localName", "expected a host name"));
        }
        let has_access_token = oauth.is_some();
        let server = MailServer { host, port, security, insecure_skip_verify, login, has_access_token, local_name };
        Ok(Self { server, oauth, from, is_html: settings.values.flag("html") })
    }

    pub(super) async fn send(&self, delivery: &Delivery<'_>, transport: &mut impl Transport) -> Sent {
        let message = delivery.message;
        let default_subject = if message.has_defaults() { message.headline() } else { "" };
        let subject = message.part.non_empty("subject").unwrap_or(default_subject);
        // Built-in messages are written as plain text, whose line breaks HTML would lose.
        let html_message = message.part.non_empty(HTML_MESSAGE).filter(|_| !message.use_defaults);
        let body = message.part.non_empty("body").or(html_message);
        let to = parse_recipients(delivery.recipient)?;
        let recipients = to.iter().filter(|address| !transport.delivered_parts().contains(*address)).cloned().collect();
        let mail = Mail {
            from: self.from.clone(),
            to,
            recipients,
            subject: truncate(subject.replace(char::is_control, " ").trim(), SUBJECT_CHARS_MAX),
            body: body.unwrap_or(&message.text).to_owned(),
            is_html: self.is_html && body.is_some(),
        };
        if mail.recipients.is_empty() {
            return Ok(StateChange::Keep);
        }
        let mut server = self.server.clone();
        if let (Some(oauth), Some((_, token))) = (&self.oauth, &mut server.login) {
            *token = oauth.access_token(transport).await?;
        }
        let refused = transport.send_mail(&server, &mail).await?;
        let accepted = mail.recipients.iter().filter(|address| refused.iter().all(|(other, _)| other != *address));
        transport.delivered_parts().extend(accepted.cloned());
        let remark =
            format!("{} of {} recipients have the mail", mail.to.len().saturating_sub(refused.len()), mail.to.len());
        let failure = Failure::most_hopeful(refused.into_iter().map(|(_, failure)| failure));
        failure.map_or(Ok(StateChange::Keep), |failure| Err(failure.with_remark(&remark)))
    }
}

/// Splits a recipient into its comma-separated addresses. One must be valid. The transport refuses each invalid one,
/// so that a typo does not stop the mail to the others.
pub(super) fn parse_recipients(recipient: &str) -> Result<Vec<String>, Failure> {
    let addresses: Vec<&str> = recipient.split(',').map(str::trim).filter(|address| !address.is_empty()).collect();
    if !addresses.iter().copied().any(is_address) || addresses.iter().any(|it| it.contains(char::is_control)) {
        return Err(Failure::permanent(format!("the recipient {recipient:?} is not a list of email addresses")));
    }
    if addresses.len() > ADDRESSES_MAX {
        let reason = format!("the recipient has more than {ADDRESSES_MAX} addresses; use a mailing list");
        return Err(Failure::permanent(reason));
    }
    Ok(addresses.into_iter().map(str::to_owned).collect())
}

/// Catches obvious mistakes when the settings are written. The SMTP client checks the full syntax.
fn is_address(text: &str) -> bool {
    let has_both_parts = text.split_once('@').is_some_and(|(user, domain)| !user.is_empty() && !domain.is_empty());
    has_both_parts && !text.contains(char::is_control)
}
