//! The SMTP client. This is the only module that uses lettre.

use std::{
    fs, io,
    sync::LazyLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lettre::{
    Message,
    message::{
        Mailbox,
        header::{HeaderName, HeaderValue, MIME_VERSION_1_0},
    },
    transport::smtp::{
        self,
        authentication::{Credentials, Mechanism},
        client::{AsyncSmtpConnection, Certificate, TlsParameters},
        commands::{self, Data, Rcpt},
        extension::{ClientId, Extension, MailBodyParameter, MailParameter},
        response::Severity,
    },
};
use tokio::time::timeout;
use windlass_notify::services::{Failure, Mail, MailSecurity, MailServer};
use windlass_outgoing::Addresses;
use windlass_transport::servers;

use crate::{Certificates, trust_advice};

/// The time limit for opening a connection.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// How long the server may take to close the session after it has accepted a mail.
const QUIT_TIME_MAX: Duration = Duration::from_secs(2);

/// The name of this machine, if it is fully qualified. Servers refuse other names and loopback addresses in `EHLO`.
static HOST_NAME: LazyLock<Option<String>> = LazyLock::new(|| {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned();
    let is_valid = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    (is_valid && name.contains('.') && !name.starts_with("localhost.")).then_some(name)
});

/// Submits one mail in a session of its own. Returns the recipients that were refused, each with the reason.
pub(crate) async fn send(
    server: &MailServer,
    mail: &Mail,
    addresses: &Addresses,
    certificates: &Certificates,
) -> Result<Vec<(String, Failure)>, Failure> {
    let (message, from) = (build(mail)?, mailbox(&mail.from)?);
    let name = server.local_name.as_deref().or_else(|| HOST_NAME.as_deref()).unwrap_or_else(|| from.email.domain());
    let mut connection = connect(server, &ClientId::Domain(name.to_owned()), addresses, certificates).await?;
    let (mechanisms, missing): (&[Mechanism], _) = if server.has_access_token {
        (&[Mechanism::Xoauth2], "does not offer XOAUTH2")
    } else {
        (&[Mechanism::Plain, Mechanism::Login], "offers neither PLAIN nor LOGIN")
    };
    let can_log_in = connection.server_info().get_auth_mechanism(mechanisms).is_some();
    if let Some((username, password)) = server.login.as_ref().filter(|_| can_log_in) {
        let credentials = Credentials::new(username.clone(), password.clone());
        connection.auth(mechanisms, &credentials).await.map_err(|error| failure(server, "log in to", &error))?;
    }
    let submitted = submit(&mut connection, server, mail, &message).await;
    // If the mail is accepted, a failure to close the session must not cause a second one.
    let _ = timeout(QUIT_TIME_MAX, connection.quit()).await;
    // As in Argo CD, a relay that offers no authentication is used without it.
    let explain = |failure: Failure| match server.login {
        Some(_) if !can_log_in => failure.with_remark(&format!("the login was not used, because the server {missing}")),
        _ => failure,
    };
    Ok(submitted.map_err(explain)?.into_iter().map(|(address, failure)| (address, explain(failure))).collect())
}

/// Sends the mail to the recipients that the server accepts. lettre's own `send` would stop at the first refusal.
async fn submit(
    connection: &mut AsyncSmtpConnection,
    server: &MailServer,
    mail: &Mail,
    message: &Message,
) -> Result<Vec<(String, Failure)>, Failure> {
    let failed = |error: smtp::Error| failure(server, "send the mail to", &error);
    let formatted = message.formatted();
    let is_needed = |extension| !formatted.is_ascii() && connection.server_info().supports_feature(extension);
    let mut options = Vec::new();
    options.extend(is_needed(Extension::SmtpUtfEight).then_some(MailParameter::SmtpUtfEight));
    options.extend(is_needed(Extension::EightBitMime).then_some(MailParameter::Body(MailBodyParameter::EightBitMime)));
    connection.command(commands::Mail::new(message.envelope().from().cloned(), options)).await.map_err(failed)?;
    let mut refused = Vec::new();
    for address in &mail.recipients {
        let refusal = match mailbox(address) {
            Err(invalid) => invalid,
            Ok(recipient) => match connection.command(Rcpt::new(recipient.email, Vec::new())).await {
                Ok(_) => continue,
                Err(error) if error.status().is_some() => failure(server, &format!("reach {address} through"), &error),
                Err(error) => return Err(failed(error)),
            },
        };
        refused.push((address.clone(), refusal));
    }
    if refused.len() == mail.recipients.len() {
        return Ok(refused);
    }
    // The sequence that ends the data starts with a line break of its own.
    let data = formatted.strip_suffix(b"\r\n").unwrap_or(&formatted);
    // After a reply of another class, the server would read the mail as commands, or would not have accepted it.
    if connection.command(Data).await.map_err(failed)?.code().severity == Severity::PositiveIntermediate
        && connection.message(data).await.map_err(failed)?.code().severity == Severity::PositiveCompletion
    {
        return Ok(refused);
    }
    Err(Failure::temporary(format!("the SMTP server {} did not acknowledge the mail", server.host)))
}

async fn connect(
    server: &MailServer,
    name: &ClientId,
    addresses: &Addresses,
    certificates: &Certificates,
) -> Result<AsyncSmtpConnection, Failure> {
    // The client gets the checked addresses instead of the name, so that it cannot resolve the name to others.
    let allowed = addresses.lookup(&server.host, server.port).await.map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => Failure::permanent(error.to_string()),
        _ => Failure::temporary(format!("failed to resolve the SMTP server {}: {error}", server.host)),
    })?;
    let implicit = (server.security == MailSecurity::Implicit).then(|| tls(server, certificates)).transpose()?;
    let connection =
        AsyncSmtpConnection::connect_tokio1(allowed.as_slice(), Some(CONNECT_TIME_MAX), name, implicit, None);
    let mut connection = connection.await.map_err(|error| failure(server, "connect to", &error))?;
    if connection.can_starttls() {
        let upgraded = connection.starttls(tls(server, certificates)?, name).await;
        upgraded.map_err(|error| failure(server, "start TLS with", &error))?;
    } else if server.security == MailSecurity::StartTls {
        return Err(Failure::permanent(format!(
            "the SMTP server {} does not offer STARTTLS, so nothing was sent; use a port that supports TLS",
            server.host
        )));
    }
    Ok(connection)
}

fn tls(server: &MailServer, certificates: &Certificates) -> Result<TlsParameters, Failure> {
    let invalid = |error: smtp::Error| {
        Failure::permanent(format!("the TLS settings for the SMTP server {} are invalid: {error}", server.host))
    };
    let mut builder =
        TlsParameters::builder(server.host.clone()).dangerous_accept_invalid_certs(server.insecure_skip_verify);
    if let Some(roots) = certificates.get(&server.host) {
        builder = builder.add_root_certificate(Certificate::from_pem(roots.as_bytes()).map_err(invalid)?);
    }
    builder.build_rustls().map_err(invalid)
}

fn mailbox(address: &str) -> Result<Mailbox, Failure> {
    address.parse().map_err(|_| Failure::permanent(format!("{address:?} is not an email address")))
}

fn build(mail: &Mail) -> Result<Message, Failure> {
    let from = mailbox(&mail.from)?;
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let id = format!("<{time}.{}@{}>", std::process::id(), from.email.domain());
    let content_type = format!("text/{}; charset=\"UTF-8\"", if mail.is_html { "html" } else { "plain" });
    let mut builder = Message::builder()
        .from(from)
        .subject(&mail.subject)
        .message_id(Some(id))
        .header(MIME_VERSION_1_0)
        .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("Content-Type"), content_type));
    // An invalid address is reported as a refused recipient.
    for address in mail.to.iter().filter_map(|address| mailbox(address).ok()) {
        builder = builder.to(address);
    }
    builder.body(mail.body.clone()).map_err(|error| Failure::permanent(format!("failed to build the mail: {error}")))
}

fn failure(server: &MailServer, action: &str, error: &smtp::Error) -> Failure {
    let reason = format!("failed to {action} the SMTP server {}:{}: {error}", server.host, server.port);
    if servers::is_unknown_issuer(error) {
        Failure::temporary(format!("{reason}; {}", trust_advice(&server.host)))
    } else if error.is_permanent() || error.is_client() {
        Failure::permanent(reason)
    } else {
        Failure::temporary(reason)
    }
}
