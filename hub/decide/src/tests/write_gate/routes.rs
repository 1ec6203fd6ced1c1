//! Tests who may choose the route of credentials that a global repository inherits.

use super::*;
use crate::access::Authorizer;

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
