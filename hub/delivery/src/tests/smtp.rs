//! Tests of email against Mailpit, with TLS and authentication.

use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};

use super::{mailpit::SMTP_TLS, *};

fn email(mailpit: &Mailpit, extra: &Value) -> Service {
    let mut settings = json!({
        "host": "127.0.0.1", "port": mailpit.smtp_port, "from": "Hub <hub@mail.test>", "username": "robot", "password": "word",
    });
    settings.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    service("email", &settings)
}

async fn send(service: &Service, message: &Message, certificates: &Certificates) -> Outcome {
    Sender::new(Addresses::default()).send(&delivery(service, "a@mail.test, b@mail.test", message), certificates).await
}

#[tokio::test]
async fn a_mail_arrives_over_starttls_and_implicit_tls() {
    for (option, settings) in
        [("--smtp-require-starttls", json!({})), ("--smtp-require-tls", json!({"tls": "implicit"}))]
    {
        let Some(mailpit) = Mailpit::start(&format!("{SMTP_TLS} --smtp-auth-file logins {option}")).await else {
            return;
        };
        let (service, message) = (email(&mailpit, &settings), Message::plain("Größe \"east\"\n.\nlast line\n"));
        assert_retries(&send(&service, &message, &Certificates::new()).await, "windlass cert add-tls 127.0.0.1");
        assert_eq!(send(&service, &message, &mailpit.certificates).await, SENT);
        let [mail] = mailpit.mails().await.try_into().unwrap();
        assert_eq!(
            [&mail["Username"], &mail["ReturnPath"], &mail["Subject"]],
            ["robot", "hub@mail.test", "Größe \"east\""]
        );
        assert_eq!([&mail["To"][0]["Address"], &mail["To"][1]["Address"]], ["a@mail.test", "b@mail.test"]);
        assert_eq!(mail["Text"], message.text.replace('\n', "\r\n"));
    }
}

#[tokio::test]
async fn a_wrong_password_is_permanent_and_is_not_shown() {
    let Some(mailpit) = Mailpit::start(&format!("{SMTP_TLS} --smtp-auth-file logins")).await else { return };
    let service = email(&mailpit, &json!({"password": "hunter2", "insecure_skip_verify": true}));
    let outcome = send(&service, &Message::plain("m"), &Certificates::new()).await;
    assert_fails(&outcome, "failed to log in");
    assert!(!format!("{outcome:?}").contains("hunter2"));
    assert!(mailpit.mails().await.is_empty());
}

#[tokio::test]
async fn nothing_is_sent_without_required_tls_or_to_a_blocked_address() {
    let Some(mailpit) = Mailpit::start("--smtp-auth-file logins --smtp-auth-allow-insecure").await else { return };
    let (message, none) = (Message::plain("m"), Certificates::new());
    assert_fails(
        &send(&email(&mailpit, &json!({"tls": "starttls"})), &message, &none).await,
        "does not offer STARTTLS",
    );
    let (service, closed) = (email(&mailpit, &json!({})), Sender::new(Addresses::within(Vec::new())));
    assert_fails(&closed.send(&delivery(&service, "a@mail.test", &message), &none).await, "outgoing.private_networks");
    assert!(mailpit.mails().await.is_empty());
    assert_eq!(send(&service, &message, &none).await, SENT);
}

#[tokio::test]
async fn a_subject_cannot_add_a_header_and_html_is_marked() {
    let Some(mailpit) = Mailpit::start("").await else { return };
    let part = json!({"subject": "down\r\nX-Added: 1", "body": "<p>down</p>"}).as_object().unwrap().clone();
    let service = email(&mailpit, &json!({"html": true}));
    assert_eq!(send(&service, &Message { part, ..Message::default() }, &Certificates::new()).await, SENT);
    let [mail] = mailpit.mails().await.try_into().unwrap();
    assert_eq!(mail["Headers"].get("X-Added"), None);
    assert_eq!(mail["HTML"].as_str().unwrap().trim_end(), "<p>down</p>");
}

#[tokio::test]
async fn a_temporary_rejection_is_retried() {
    let Some(mailpit) = Mailpit::start("--enable-chaos --chaos-triggers Sender:451:100").await else { return };
    assert_retries(&send(&email(&mailpit, &json!({})), &Message::plain("m"), &Certificates::new()).await, "451");
}

#[tokio::test]
async fn an_unknown_recipient_does_not_stop_the_others() {
    let Some(mailpit) = Mailpit::start("--smtp-allowed-recipients ^b@").await else { return };
    let outcome = send(&email(&mailpit, &json!({})), &Message::plain("m"), &Certificates::new()).await;
    for part in ["a@mail.test", "neither PLAIN nor LOGIN", "1 of 2 recipients"] {
        assert_fails(&outcome, part);
    }
    assert_eq!(mailpit.mails().await.len(), 1);
}

#[tokio::test]
async fn the_greeting_has_a_host_name() {
    let Some(mailpit) = Mailpit::start("").await else { return };
    for settings in [json!({}), json!({"localName": "hub.corp.test"})] {
        assert_eq!(send(&email(&mailpit, &settings), &Message::plain("m"), &Certificates::new()).await, SENT);
    }
    let mails = mailpit.mails().await;
    let names: Vec<&str> =
        mails.iter().map(|mail| mail["Headers"]["Received"][0].as_str().unwrap().split(' ').nth(1).unwrap()).collect();
    assert!(
        names.contains(&"hub.corp.test") && names.iter().all(|name| name.contains('.') && !name.starts_with('[')),
        "{names:?}"
    );
}

/// Serves one SMTP session that offers PLAIN and XOAUTH2, which Mailpit lacks. Returns the client's `AUTH` command.
async fn serve_xoauth2(listener: TcpListener) -> String {
    let (reader, mut writer) = listener.accept().await.unwrap().0.into_split();
    let (mut lines, mut login, mut in_data) = (BufReader::new(reader).lines(), String::new(), false);
    writer.write_all(b"220 ready\r\n").await.unwrap();
    while let Some(line) = lines.next_line().await.unwrap() {
        let reply = match line.split(' ').next().unwrap() {
            _ if in_data && line != "." => continue,
            "EHLO" => "250-mail.test\r\n250 AUTH PLAIN XOAUTH2",
            "AUTH" => {
                login.clone_from(&line);
                "235 accepted"
            }
            "DATA" => "354 continue",
            _ => "250 done",
        };
        in_data = line == "DATA";
        writer.write_all(format!("{reply}\r\n").as_bytes()).await.unwrap();
    }
    login
}

#[tokio::test]
async fn an_oauth_client_logs_in_with_an_access_token() {
    let tokens = Mock::start(&json!([{"body": {"access_token": "t"}}])).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let oauth = json!({"tokenURL": tokens.url("/token"), "clientID": "c", "clientSecret": "s&", "scope": "mail"});
    let port = listener.local_addr().unwrap().port();
    let settings =
        json!({"host": "127.0.0.1", "port": port, "from": "hub@mail.test", "username": "u", "oauth2": oauth});
    let session = tokio::spawn(serve_xoauth2(listener));
    assert_eq!(send(&service("email", &settings), &Message::plain("m"), &Certificates::new()).await, SENT);
    // The argument is `user=u^Aauth=Bearer t^A^A` in base64.
    assert_eq!(session.await.unwrap(), "AUTH XOAUTH2 dXNlcj11AWF1dGg9QmVhcmVyIHQBAQ==");
    let form = "grant_type=client_credentials&client_id=c&client_secret=s%26&scope=mail";
    assert_eq!(tokens.requests()[0]["text"], form);
}
