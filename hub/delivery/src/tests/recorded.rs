//! Compares deliveries with the requests that Argo CD sent in the recorded cases of the kind `send`.

use std::{fs, sync::Arc};

use windlass_formats::{percent, yaml};
use windlass_notify::{Destination, NoRepository, Notification, Scope, Secrets, Settings, StringMap};

use super::*;

/// The types of service that have cases but that Windlass refuses.
const REFUSED: [&str; 2] = ["service.teams", "service.webex"];

#[tokio::test]
async fn requests_are_those_of_argo_cd() {
    let Some(directory) = skip::shared("reference/notification-cases") else { return };
    let Some(mailpit) = Mailpit::start("--smtp-auth-file logins --smtp-auth-allow-insecure").await else { return };
    let (mut count, mut differences) = (0, Vec::new());
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_stem().unwrap().to_str().unwrap();
        if !name.starts_with("send-") {
            continue;
        }
        let case = yaml::value(&fs::read_to_string(&path).unwrap()).unwrap();
        let (requests, errors) = Box::pin(run(&case, &mailpit)).await;
        let (expected, must_fail) = expectation(name, &case);
        let is_same = requests.len() == expected.len() && requests.iter().zip(&expected).all(is_same_request);
        if !is_same || errors.is_empty() == must_fail {
            differences.push(format!("{name}: errors {errors:?}\n{}\n{}", json!(requests), json!(expected)));
        }
        count += 1;
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
    assert!(count > 0);
}

/// Sends the case's template to each of its recipients. Returns the requests and the errors.
async fn run(case: &Value, mailpit: &Mailpit) -> (Vec<Value>, Vec<String>) {
    let mock = Mock::start(&case["replies"]).await;
    let strings =
        |name: &str| serde_json::from_value::<Option<StringMap>>(case[name].clone()).unwrap().unwrap_or_default();
    let local =
        |text: &str| text.replace("127.0.0.1:18080", &mock.address).replace("18025", &mailpit.smtp_port.to_string());
    let secret =
        |text: &str| if text.starts_with("<an RSA") { openssl(Path::new("."), "genrsa 2048") } else { local(text) };
    let data: StringMap = strings("settings").into_iter().map(|(key, text)| (key, local(&text))).collect();
    let secrets: Secrets = strings("secret").into_iter().map(|(key, text)| (key, secret(&text).into_bytes())).collect();
    let settings = Settings::parse(Scope::Central { self_service: false }, &data, &secrets);
    let (sender, now, earlier_mails) = (Sender::new(Addresses::default()), system_time(), mailpit.mails().await.len());
    let (mut states, mut errors) = (BTreeMap::<Option<String>, String>::new(), Vec::new());
    for recipient in case["recipients"].as_array().unwrap() {
        let (destination, template) =
            (Destination::parse(recipient.as_str().unwrap()), case["template"].as_str().unwrap());
        let notification = Notification::manual(
            destination,
            vec![template.to_owned()],
            &case["application"],
            case.get("project"),
            now,
        );
        let prepared = settings.prepare(&notification, now, Arc::new(NoRepository));
        let Ok(prepared) = prepared.map_err(|error| errors.push(error.to_string())) else { continue };
        let key = prepared.message.state_key(prepared.service.kind(), &prepared.recipient);
        let state = states.get(&key).cloned();
        match sender.send_with_retries(&prepared.delivery(state.as_deref()), &Certificates::new()).await {
            Outcome::Sent { state: StateChange::Set(state) } => states.extend([(key, state)]),
            Outcome::Sent { .. } => {}
            Outcome::Retry { reason, .. } | Outcome::Failed { reason } | Outcome::Adjusted { warning: reason, .. } => {
                errors.push(reason)
            }
        }
    }
    let mut requests = mock.requests();
    requests.extend(mailpit.mails().await.iter().skip(earlier_mails).map(as_recorded_mail));
    (requests, errors)
}

fn as_recorded_mail(mail: &Value) -> Value {
    let to: Value = mail["To"].as_array().unwrap().iter().map(|to| to["Address"].clone()).collect();
    let header = |name: &str| mail["Headers"][name][0].clone();
    json!({"mail": {
        "to": to,
        // Mailpit has verified the password.
        "login": [mail["Username"], "word"],
        "from": mail["ReturnPath"],
        "headers": {"From": header("From"), "To": header("To"), "Subject": mail["Subject"], "Content-Type": header("Content-Type")},
        "body": mail["Text"].as_str().unwrap().replace("\r\n", "\n"),
    }})
}

/// Returns the expected requests and whether sending must fail: Argo CD's result, or the case's `better`.
fn expectation(name: &str, case: &Value) -> (Vec<Value>, bool) {
    if REFUSED.iter().any(|key| case["settings"].get(key).is_some()) {
        return (Vec::new(), true);
    }
    let mut requests = case["argo"]["requests"].as_array().unwrap().clone();
    if case.get("better").is_none() {
        return (requests, case["argo"].get("error").is_some());
    }
    let (app, status) = (&case["application"], &case["application"]["status"]);
    let app_name = &app["metadata"]["name"];
    match name {
        "send-secret-references" => {}
        "send-github-comment" => {
            let body = &mut requests.last_mut().unwrap()["json"]["body"];
            *body = body.as_str().unwrap().rsplit_once('\n').unwrap().0.into();
        }
        "send-github-several-sources" => {
            let commit = status["operationState"]["syncResult"]["revisions"][1].as_str().unwrap();
            let path = format!("/api/v3/repos/retail/gitops/statuses/{commit}");
            requests = vec![json!({"method": "POST"}), json!({"method": "POST", "path": path})];
        }
        "send-slack-quote-in-message" => {
            let attachments = json!([{"text": status["operationState"]["message"]}]);
            requests = vec![json!({"form": {"channel": "shops", "text": "failed", "attachments": attachments}})];
        }
        "send-toyaml-undefined" | "send-webhook-wait-as-text" => requests = vec![json!({"text": app_name})],
        _ => panic!("{name} has a `better` result that this test does not know"),
    }
    (requests, false)
}

fn is_same_request((sent, expected): (&Value, &Value)) -> bool {
    let text = sent["text"].as_str().unwrap_or_default();
    let is_slack = expected.get("form").is_some();
    let mut fields = expected.as_object().unwrap().iter();
    // A recorded request without `headers` had none. The expectations of `better` check only the fields that they have.
    let is_recorded = expected.get("path").is_some() && expected.get("text").is_some();
    let has_no_extra_headers = !is_recorded || expected.get("headers").is_some() || sent["headers"] == json!({});
    has_no_extra_headers
        && fields.all(|(field, wanted)| match field.as_str() {
            "answered" => true,
            "json" => is_same(&serde_json::from_str(text).unwrap_or_default(), wanted),
            "form" => {
                is_same(&parse_form(text, wanted.get("token").map(|_| &sent["headers"]["authorization"])), wanted)
            }
            "headers" if is_slack => sent["headers"]["content-type"] == wanted["content-type"],
            _ => is_same(&sent[field], wanted),
        })
}

/// Parses a request to Slack. The token is moved from its header into the form, where Argo CD sends it.
fn parse_form(text: &str, authorization: Option<&Value>) -> Value {
    let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
    let token = authorization.map(|header| ("token", header.as_str().unwrap().replace("Bearer ", "").into()));
    let fields = pairs.map(|(name, value)| match (name, percent::decode(&value.replace('+', " "))) {
        ("attachments" | "blocks", value) => (name, serde_json::from_str::<Value>(&value).unwrap()),
        (name, value) => (name, value.into()),
    });
    fields.chain(token).collect()
}

/// Compares JSON, apart from placeholders and the empty fields that Argo CD's libraries add.
fn is_same(sent: &Value, expected: &Value) -> bool {
    match (sent, expected) {
        (Value::Object(own), Value::Object(wanted)) => {
            own.keys().all(|key| wanted.contains_key(key))
                && wanted.iter().all(|(key, value)| is_same(&sent[key], value))
        }
        (Value::Array(own), Value::Array(wanted)) => {
            own.len() == wanted.len() && own.iter().zip(wanted).all(|(own, wanted)| is_same(own, wanted))
        }
        (Value::Null, _) => expected.is_null() || expected == "",
        _ if expected == "<now>" || expected == "<uuid>" => true,
        _ if expected == "Bearer <jwt>" => sent.as_str().is_some_and(|header| header.matches('.').count() == 2),
        _ => sent == expected,
    }
}
