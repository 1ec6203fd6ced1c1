//! Tests who may choose the route of credentials that a global repository inherits.

use windlass_hub_core::app_of_apps::{AUTHOR_ANNOTATION, Author};

use super::{
    authors::{resolve_authors, upgraded},
    *,
};
use crate::access::{Authorizer, RouteAuthors};

const URL: &str = "https://git.test/acme/shop";
const PROXY: &str = "http://proxy.test";

fn creator() -> Rights {
    let lines = ["repositories, create, *", "repositories, update, */shop", "certificates, *, *"];
    Hub::user_rights(lines.map(str::to_owned))
}

fn owner() -> Rights {
    Hub::user_rights(["repositories, *, *", "certificates, *, *"].map(str::to_owned))
}

fn repository(fields: &Value) -> Value {
    secret("shop", "repository", fields)
}

fn template(insecure: &str) -> Value {
    secret("acme", "repo-creds", &json!({"url": "https://git.test/acme", "password": "p", "insecure": insecure}))
}

fn authority(host: &str) -> Value {
    config_map("argocd-tls-certs-cm", &json!({host: "pem"}))
}

#[test]
fn only_a_reader_of_all_credentials_chooses_a_route_that_reveals_them() {
    // The template may be created later.
    let hub = Hub::with_root(STATE_VERSION, &[shop()]);
    for (fields, is_open) in [
        (json!({"url": URL}), true),
        (json!({"url": URL, "proxy": PROXY, "insecure": "false"}), true),
        (json!({"url": URL, "proxy": PROXY, "insecure": "true", "password": "own"}), true),
        (json!({"url": URL, "proxy": PROXY, "insecure": "true", "project": "shop"}), true),
        (json!({"url": "ssh://git@git.test/shop", "insecure": "true", "sshPrivateKey": "own"}), true),
        (json!({"url": URL, "insecure": " T"}), false),
        (json!({"url": URL, "insecureIgnoreHostKey": "true", "sshPrivateKey": "own", "password": " "}), false),
        (json!({"url": "oci://git.test/shop", "insecureOCIForceHttp": "true"}), false),
        (json!({"url": "HTTP://git.test/shop", "proxy": PROXY}), false),
        (json!({"url": "http://git.test/shop", "proxy": "http://\u{fffd}@proxy.test"}), false),
    ] {
        for kind in ["repository", "repo-creds"] {
            let written = secret("shop", kind, &fields);
            let denied = hub.try_write(&creator(), &written).err();
            assert_eq!(denied.is_none(), is_open, "{fields}");
            assert!(denied.is_none_or(|denied| denied.to_string().contains("its own credentials")));
            assert!(hub.try_write(&owner(), &written).is_ok(), "{fields}");
            assert!(hub.try_write(&Rights::of_mirror(&hub.state), &written).is_ok(), "{fields}");
        }
    }
}

#[test]
fn a_tunnel_is_open_to_all_only_while_its_proxy_cannot_read_it() {
    let tunnel = repository(&json!({"url": URL, "proxy": PROXY}));
    for (stored, written, is_open) in [
        (template("false"), tunnel.clone(), true),
        (template("true"), tunnel.clone(), false),
        (authority("other.test"), tunnel.clone(), true),
        (authority("git.test"), tunnel.clone(), false),
        (tunnel.clone(), authority("other.test"), true),
        (tunnel, authority("git.test"), false),
    ] {
        let hub = Hub::with_root(STATE_VERSION, &[shop(), stored]);
        assert_eq!(hub.try_write(&creator(), &written).is_ok(), is_open, "{written}");
        assert!(hub.try_write(&owner(), &written).is_ok(), "{written}");
    }
}

#[test]
fn a_stored_route_stays_but_does_not_start_to_inherit() {
    let with = |password: &str, lfs: &str| {
        repository(&json!({"url": URL, "insecure": "true", "password": password, "enableLfs": lfs}))
    };
    for (password, is_open) in [("", true), ("own", false)] {
        let hub = Hub::with_root(STATE_VERSION, &[shop(), with(password, "false")]);
        assert_eq!(hub.try_write(&creator(), &with("", "true")).is_ok(), is_open);
    }
}

#[test]
fn a_connection_test_reveals_stored_credentials_only_to_their_readers() {
    let hub = Hub::with_root(STATE_VERSION, &[shop(), template("false")]);
    let reader = Hub::user_rights(["repositories, *, https://git.test/*".to_owned()]);
    let unseal = &windlass_hub_core::ObjectRecord::value;
    let authorizer = Authorizer { state: &hub.state, policy: reader.policy(), unseal };
    for (spec, is_open) in [
        (json!({"url": URL, "proxy": PROXY}), true),
        (json!({"url": URL, "proxy": PROXY, "insecure": true}), false),
        (json!({"url": URL, "insecure": 1, "password": "ignored", "credentials": null}), false),
        (json!({"url": URL, "insecure": true, "credentials": {"password": "own"}}), true),
        (json!({"url": "https://git.test/other/shop", "insecure": true}), true),
    ] {
        let permission = authorizer.on_repository_check(&spec);
        assert_eq!((creator().have(&permission), reader.have(&permission)), (is_open, true), "{spec}");
    }
}

#[test]
fn a_secret_records_the_author_of_its_route() {
    let with = |proxy: &str, insecure: &str| repository(&json!({"url": URL, "proxy": proxy, "insecure": insecure}));
    let marked = |secret: Value| annotated(secret, AUTHOR_ANNOTATION, "restricted");
    for (stored, rights, written, is_restricted) in [
        (shop(), creator(), with("", ""), false),
        (shop(), creator(), with(PROXY, ""), true),
        (shop(), owner(), with(PROXY, ""), false),
        (with(PROXY, ""), creator(), with(PROXY, "false"), false),
        (with(PROXY, ""), creator(), with("http://other.test", ""), true),
        (marked(with(PROXY, "")), creator(), with(PROXY, ""), true),
        (marked(with(PROXY, "")), owner(), with(PROXY, ""), false),
        (marked(with(PROXY, "")), owner(), marked(with(PROXY, "true")), true),
        (marked(with(PROXY, "")), owner(), marked(with("http://other.test", "")), false),
    ] {
        let result = Hub::with_root(STATE_VERSION, &[stored]).try_write(&rights, &written).unwrap();
        assert_eq!(Author::of(&result), is_restricted.then_some(Author::Restricted), "{written}");
    }
}

#[test]
fn an_older_route_is_restricted_if_a_restricted_author_wrote_it_or_could_have() {
    let manifest = repository(&json!({"url": URL, "proxy": PROXY}));
    for (subject, action, is_restricted) in [
        ("user:admin", "create", false),
        ("user:ann", "create", true),
        ("user:ann", "*", false),
        ("hub", "create", true),
        ("hub", "get", true),
        ("application:argocd/root", "get", true),
    ] {
        let csv = format!("p, ann, repositories, {action}, *, allow");
        let mut hub =
            upgraded(subject, &manifest, &[shop(), config_map("argocd-rbac-cm", &json!({"policy.csv": csv}))]);
        let mut stored = hub.stored_version(&manifest).unwrap();
        json::set(&mut stored, &["stringData"], json!({"url": URL, "proxy": PROXY}));
        let found = RouteAuthors::default().is_restricted(&hub.state, &key_of(&manifest), &stored);
        assert_eq!(found, is_restricted, "{subject} {action}");
        // The stored result no longer depends on the policy.
        resolve_authors(&mut hub, &|_| Some(stored.clone()));
        let author = Author::of(&hub.stored_version(&manifest).unwrap());
        assert_eq!(author, is_restricted.then_some(Author::Restricted), "{subject} {action}");
    }
}

#[test]
fn an_older_route_is_trusted_only_if_its_writer_is_shown_to_be_unrestricted() {
    let manifest = repository(&json!({"url": URL, "proxy": PROXY}));
    let policy = |rule: &str| {
        let csv = format!("g, admins, role:admin\ng, bob, role:admin\n{rule}");
        config_map("argocd-rbac-cm", &json!({"policy.csv": csv}))
    };
    for (writer, later_editor, proxy, is_restricted) in [
        ("user:ann", Some("user:admin"), PROXY, true),
        ("user:ann", Some("user:admin"), "", false),
        ("user:bob", Some("user:admin"), PROXY, false),
        ("user:sso:eve", None, PROXY, false),
        ("user:sso:eve", Some("user:sso:eve"), PROXY, false),
        ("user:sso:eve", Some("user:admin"), PROXY, true),
    ] {
        let rule = if later_editor.is_some() { "p, ann, repositories, create, *, allow" } else { "" };
        let mut hub = Hub::with_root(7, &[shop(), policy(rule)]);
        let (key, body) = (key_of(&manifest), manifest.to_string());
        let create = Write::Create { key: key.clone(), uid: "secret".to_owned(), body, sealed: None };
        let body = policy("").to_string();
        let revoke = Write::Replace { key: key_of(&policy("")), part: Part::Main, body, sealed: None };
        for (subject, write) in [(Some(writer), create), (later_editor, revoke)] {
            let Some(subject) = subject else { continue };
            let mut envelope = hub.envelope(Command::Write { writes: vec![write] }, Vec::new());
            envelope.subject = subject.to_owned();
            hub.state.apply(&envelope).result.unwrap();
        }
        hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
        let mut stored = hub.stored_version(&manifest).unwrap();
        json::set(&mut stored, &["stringData"], json!({"url": URL, "proxy": proxy}));
        let found = RouteAuthors::default().is_restricted(&hub.state, &key, &stored);
        assert_eq!(found, is_restricted, "{writer} {later_editor:?} {proxy}");
    }
}
