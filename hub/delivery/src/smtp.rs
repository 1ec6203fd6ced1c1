//! The SMTP client. This is the only module that uses lettre.

use std::{
    io,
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
        extension::ClientId,
    },
};
use tokio::time::timeout;
use windlass_notify::services::{Failure, Mail, MailSecurity, MailServer};
use windlass_outgoing::Addresses;
use windlass_transport::servers;

use crate::{CONNECT_TIME_MAX, Certificates, trust_advice};

/// How long the server may take to close the session after it has accepted a mail.
const QUIT_TIME_MAX: Duration = Duration::from_secs(2);
const MECHANISMS: [Mechanism; 2] = [Mechanism::Plain, Mechanism::Login];

/// Submits one mail in a session of its own.
pub(crate) async fn send(
    server: &MailServer,
    mail: &Mail,
    addresses: &Addresses,
    certificates: &Certificates,
) -> Result<(), Failure> {
    let message = build(mail)?;
    let mut connection = connect(server, addresses, certificates).await?;
    // As in Argo CD, a relay that offers no authentication is used without it.
    if let Some((username, password)) = &server.login
        && connection.server_info().get_auth_mechanism(&MECHANISMS).is_some()
    {
        let credentials = Credentials::new(username.clone(), password.clone());
        connection.auth(&MECHANISMS, &credentials).await.map_err(|error| failure(server, "log in to", &error))?;
    }
    // The sequence that ends the data starts with a line break of its own.
    let formatted = message.formatted();
    let data = formatted.strip_suffix(b"\r\n").unwrap_or(&formatted);
    connection.send(message.envelope(), data).await.map_err(|error| failure(server, "send the mail to", &error))?;
    // The mail is accepted, so a failure to close the session must not cause a second one.
    let _ = timeout(QUIT_TIME_MAX, connection.quit()).await;
    Ok(())
}

async fn connect(
    server: &MailServer,
    addresses: &Addresses,
    certificates: &Certificates,
) -> Result<AsyncSmtpConnection, Failure> {
    // The client gets the checked addresses instead of the name, so that it cannot resolve the name to others.
    let allowed = addresses.lookup(&server.host, server.port).await.map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => Failure::permanent(error.to_string()),
        _ => Failure::temporary(format!("failed to resolve the SMTP server {}: {error}", server.host)),
    })?;
    let name = ClientId::default();
    let implicit = (server.security == MailSecurity::Implicit).then(|| tls(server, certificates)).transpose()?;
    let connection =
        AsyncSmtpConnection::connect_tokio1(allowed.as_slice(), Some(CONNECT_TIME_MAX), &name, implicit, None);
    let mut connection = connection.await.map_err(|error| failure(server, "connect to", &error))?;
    if connection.can_starttls() {
        let upgraded = connection.starttls(tls(server, certificates)?, &name).await;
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

fn build(mail: &Mail) -> Result<Message, Failure> {
    let mailbox = |address: &str| {
        address.parse::<Mailbox>().map_err(|_| Failure::permanent(format!("{address:?} is not an email address")))
    };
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
    for address in &mail.to {
        builder = builder.to(mailbox(address)?);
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
