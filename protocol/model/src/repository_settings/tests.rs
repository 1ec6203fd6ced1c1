//! Tests of repository Secrets, host keys, TLS certificates and GPG keys.

use serde_json::{Value, json};

use super::{
    RepositoryEntry, SecretData,
    SecretType::{CredentialTemplate, Repository},
    certificates::{self, HostKey, HostKeyConflict, HostOverlap, KNOWN_HOSTS_KEY, TlsConflict},
    config_map::{self, ConfigData},
    gpg_keys::{self, KeyImport, PublicKey},
};

fn data(fields: &[(&str, &str)]) -> SecretData {
    fields.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn entry(name: &str, fields: &[(&str, &str)]) -> RepositoryEntry {
    let mut secret = Repository.new_secret("argocd", &data(fields), &[]);
    secret["metadata"]["name"] = json!(name);
    secret["metadata"]["resourceVersion"] = json!("7");
    RepositoryEntry::decode(Repository, &secret)
}

#[test]
fn a_masked_field_is_shown_as_the_mask() {
    let mut secret = Repository.new_secret("argocd", &data(&[("username", "robot")]), &[]);
    crate::secrets::mask(&mut secret, &[]);
    assert_eq!(RepositoryEntry::decode(Repository, &secret).to_argo()["username"], crate::secrets::MASK);
}

#[test]
fn a_new_secret_has_the_name_that_argo_cd_uses_unless_it_is_taken() {
    let name = |secret: Value| secret["metadata"]["name"].as_str().unwrap().to_owned();
    // FNV-1a's own test vectors.
    assert_eq!(name(CredentialTemplate.new_secret("argocd", &data(&[]), &[])), "creds-2166136261");
    let (wanted, preferred) = (data(&[("url", "foo"), ("project", "bar")]), format!("repo-{}", 0xbf9c_f968_u32));
    assert_eq!(name(Repository.new_secret("argocd", &wanted, &[])), preferred);
    let taken = [entry(&preferred, &[("url", "foobar")]), entry(&format!("{preferred}-1"), &[])];
    assert_eq!(name(Repository.new_secret("argocd", &wanted, &taken)), format!("{preferred}-2"));
}

#[test]
fn entries_are_found_by_url_and_project_whatever_their_name() {
    let entries = [
        entry("repo-123", &[("url", "https://git.example/a"), ("project", "shop")]),
        entry("repo-0a1b2c3d4e", &[("url", "https://git.example/a.git\n")]),
        entry("manual", &[("url", "https://git.example/A/")]),
        entry("ssh", &[("url", "git@git.example:a"), ("project", "shop")]),
        entry("ssh-web", &[("url", "git@git.example:a.git"), ("project", "web")]),
    ];
    let best = |url, project| -> Vec<&str> {
        RepositoryEntry::best_matches(&entries, url, project).iter().map(|it| it.secret_name.as_str()).collect()
    };
    assert_eq!(RepositoryEntry::matching(&entries, "https://git.example/a", None).len(), 3);
    assert_eq!(best("https://git.example/a.git", Some("shop")), ["repo-123"]);
    assert_eq!(best("https://git.example/a.git", None), ["repo-0a1b2c3d4e"]);
    assert_eq!(best("https://git.example/a", None), ["repo-0a1b2c3d4e", "manual"]);
    assert_eq!(best("git@git.example:a", None), ["ssh", "ssh-web"]);
    assert!(best("git@git.example:a", Some("")).is_empty());
}

#[test]
fn secrets_of_another_type_are_not_entries() {
    let secrets = [Repository, CredentialTemplate].map(|it| it.new_secret("argocd", &data(&[]), &[]));
    let names: Vec<String> = CredentialTemplate.entries(&secrets).into_iter().map(|it| it.secret_name).collect();
    assert_eq!(names, ["creds-2166136261"]);
}

#[test]
fn a_replacement_keeps_the_name_and_the_resource_version_but_no_old_credential() {
    let wanted = data(&[("url", "u"), ("bearerToken", "new")]);
    let secret = entry("repo-0a1b2c3d4e", &[("url", "u"), ("password", "old")]).replacement("argocd", &wanted);
    let replaced = RepositoryEntry::decode(Repository, &secret);
    assert_eq!((replaced.secret_name.as_str(), replaced.resource_version.as_str()), ("repo-0a1b2c3d4e", "7"));
    assert!(replaced.has_data(&wanted));
}

#[test]
fn every_field_of_the_argo_api_is_stored_and_no_confidential_one_is_returned() {
    let public = json!({
        "repo": "u", "type": "helm", "name": "n", "project": "p", "username": "ci", "proxy": "x", "noProxy": "y",
        "githubAppEnterpriseBaseUrl": "g", "githubAppID": 7, "githubAppInstallationID": 8, "insecure": true,
        "insecureIgnoreHostKey": true, "enableLfs": true, "enableOCI": true, "forceHttpBasicAuth": true,
        "useAzureWorkloadIdentity": true, "insecureOCIForceHttp": true, "azureServicePrincipalTenantId": "t",
        "azureServicePrincipalClientId": "c", "azureActiveDirectoryEndpoint": "e",
    });
    let confidential = [
        "password",
        "bearerToken",
        "sshPrivateKey",
        "tlsClientCertData",
        "tlsClientCertKey",
        "githubAppPrivateKey",
        "gcpServiceAccountKey",
        "azureServicePrincipalClientSecret",
    ];
    let mut object = public.clone();
    confidential.iter().for_each(|key| object[key] = json!("hidden"));
    let secret = Repository.new_secret("argocd", &Repository.data_from_argo(&object), &[]);
    let stored = RepositoryEntry::decode(Repository, &secret);
    assert_eq!(confidential.map(|key| stored.text(key)), ["hidden"; 8]);
    let mut returned = stored.to_argo();
    returned.as_object_mut().unwrap().remove("connectionState").unwrap();
    assert_eq!(returned, public);
    assert!(stored.equals_argo(&public) && stored.equals_argo(&object));
    object["password"] = json!("another");
    assert!(!stored.equals_argo(&object));
    assert!(!format!("{stored:?}").contains("hidden"));
}

#[test]
fn an_update_through_the_argo_api_clears_only_the_options_that_it_has() {
    let object = json!({"username": "ci", "insecure": false, "enableLfs": true, "useAwsIdentity": true});
    let cleared = json!({
        "proxy": null, "noProxy": null, "insecureIgnoreHostKey": null, "enableOCI": null, "forceHttpBasicAuth": null,
        "useAzureWorkloadIdentity": null, "insecureOCIForceHttp": null, "name": null, "password": null, "bearerToken": null,
        "tlsClientCertData": null, "tlsClientCertKey": null, "sshPrivateKey": null, "githubAppID": null,
        "githubAppInstallationID": null, "githubAppPrivateKey": null, "githubAppEnterpriseBaseUrl": null,
        "gcpServiceAccountKey": null, "azureServicePrincipalTenantId": null, "azureServicePrincipalClientId": null,
        "azureServicePrincipalClientSecret": null, "azureActiveDirectoryEndpoint": null,
    });
    let specified = json!({"username": "ci", "insecure": "false", "enableLfs": "true"});
    assert_eq!(entry("bare", &[]).patch_from_argo(&object), json!({"data": cleared, "stringData": specified}));
}

#[test]
fn an_edit_keeps_the_credentials_that_it_neither_names_nor_replaces_nor_redirects() {
    let basic = entry("basic", &[("username", "ci"), ("password", "p"), ("tlsClientCertKey", "k"), ("proxy", "x")]);
    let app = entry("app", &[("githubAppID", "7"), ("githubAppPrivateKey", "k")]);
    for (stored, edit, kept) in [
        (&basic, json!({"name": "new"}), "password tlsClientCertKey username"),
        (&basic, json!({"password": "new"}), "tlsClientCertKey username"),
        (&basic, json!({"username": null, "password": ""}), "tlsClientCertKey"),
        (&basic, json!({"bearerToken": "new"}), "tlsClientCertKey"),
        (&app, json!({"githubAppID": 7, "useAzureWorkloadIdentity": false}), "githubAppPrivateKey"),
        (&app, json!({"githubAppEnterpriseBaseUrl": "https://other.test"}), "githubAppID"),
    ] {
        assert_eq!(Vec::from_iter(stored.kept_by_argo(&edit).into_keys()).join(" "), kept, "{edit}");
    }
}

#[test]
fn a_different_github_app_id_is_a_different_repository_entry() {
    let known = entry("app", &[("githubAppID", "7")]);
    assert!(known.equals_argo(&json!({"githubAppID": 7})));
    assert!(known.equals_argo(&json!({"githubAppID": "7", "githubAppInstallationID": 0})));
    assert!(!known.equals_argo(&json!({"githubAppID": 8})));
    assert!(!known.equals_argo(&json!({"githubAppID": 7, "githubAppInstallationID": 1})));
}

#[test]
fn a_config_map_is_written_only_if_its_data_changes() {
    let (stored, wanted) = (json!({"metadata": {"resourceVersion": "7"}, "data": {"a": "1"}}), data(&[("a", "2")]));
    assert_eq!(config_map::with_data(Some(&stored), "argocd", "keys", &data(&[("a", "1")])), None);
    assert_eq!(config_map::with_data(None, "argocd", "keys", &data(&[])), None);
    let edited = json!({"metadata": {"resourceVersion": "7"}, "data": {"a": "2"}});
    assert_eq!(config_map::with_data(Some(&stored), "argocd", "keys", &wanted), Some(edited));
    assert_eq!(config_map::with_data(None, "argocd", "keys", &wanted).unwrap()["metadata"]["name"], "keys");
}

/// A host key in the form `[@marker] NAMES ALGORITHM FINGERPRINT`.
#[derive(Debug)]
struct FakeHostKey([String; 3]);

impl HostKey for FakeHostKey {
    fn parse(line: &str) -> Option<Self> {
        let words: Vec<String> = line.rsplitn(3, ' ').map(str::to_owned).collect();
        words.try_into().ok().map(Self)
    }

    fn names(&self) -> String {
        self.0[2].clone()
    }

    fn algorithm(&self) -> String {
        self.0[1].clone()
    }

    fn fingerprint(&self) -> String {
        self.0[0].clone()
    }
}

#[test]
fn a_host_key_replaces_only_the_overlapping_keys_of_its_algorithm() {
    let stored = "#comment\na,b rsa 1\na ed 2\n@revoked c,a rsa 3\n";
    let add = |line: &str, overlap, upsert| {
        let mut data = data(&[(KNOWN_HOSTS_KEY, stored)]);
        let added = [(FakeHostKey::parse(line).unwrap(), line.to_owned())];
        (certificates::add_host_keys(&mut data, &added, overlap, upsert), data.remove(KNOWN_HOSTS_KEY).unwrap())
    };
    let conflict = HostKeyConflict { names: "a,b".to_owned(), algorithm: "rsa".to_owned() };
    let replaced = |line: &str, new: &str| (Ok(1), format!("{}{new}\n", stored.replace("a,b rsa 1\n", line)));
    assert_eq!(add("a,b rsa 1", HostOverlap::AnyName, false), (Ok(0), stored.to_owned()));
    assert_eq!(add("a rsa 9", HostOverlap::AnyName, false), (Err(conflict.clone()), stored.to_owned()));
    assert_eq!(add("a rsa 9", HostOverlap::AnyName, true), replaced("b rsa 1\n", "a rsa 9"));
    assert_eq!(add("a rsa 9", HostOverlap::AllNames, false), (Ok(1), format!("{stored}a rsa 9\n")));
    assert_eq!(add("a,b rsa 9", HostOverlap::AllNames, false), (Err(conflict), stored.to_owned()));
    assert_eq!(add("a,b rsa 9", HostOverlap::AllNames, true), replaced("", "a,b rsa 9"));
}

#[test]
fn removing_host_keys_keeps_the_other_lines() {
    let mut stored = data(&[(KNOWN_HOSTS_KEY, "#comment\na rsa 1\nb rsa 2")]);
    assert_eq!(certificates::remove_host_keys(&mut stored, |key: &FakeHostKey| key.names() == "a").len(), 1);
    assert_eq!(stored[KNOWN_HOSTS_KEY], "#comment\nb rsa 2\n");
}

#[test]
fn tls_certificates_are_replaced_only_on_request() {
    let mut stored = ConfigData::new();
    let results = [("one", false), ("one", false), ("two", false), ("two", true)]
        .map(|(pem, upsert)| certificates::add_tls(&mut stored, "git.example", pem, upsert));
    assert_eq!(results, [Ok(true), Ok(false), Err(TlsConflict), Ok(true)]);
    assert_eq!(["git.example", "git.example:443", ""].map(certificates::is_tls_host), [true, false, false]);
}

/// A key in the form `ID:STATE;`.
struct FakePublicKey(String, String);

impl PublicKey for FakePublicKey {
    type Error = ();

    fn parse(bytes: &[u8]) -> Result<Vec<Self>, ()> {
        let key = |text: &str| text.split_once(':').map(|(id, state)| Self(id.to_owned(), state.to_owned())).ok_or(());
        std::str::from_utf8(bytes).unwrap().split_terminator(';').map(key).collect()
    }

    fn id(&self) -> String {
        self.0.clone()
    }

    fn fingerprint(&self) -> String {
        format!("FF{}", self.0)
    }

    fn algorithm(&self) -> String {
        String::new()
    }

    fn owner(&self) -> String {
        String::new()
    }

    fn armored(&self) -> Result<String, ()> {
        Ok(format!("{}:{};", self.0, self.1))
    }

    fn drops_revocation(&self, known: &Self) -> bool {
        self.0 == known.0 && known.1 == "revoked" && self.1 != "revoked"
    }
}

#[test]
fn a_gpg_key_is_stored_once_and_keeps_its_revocation() {
    let mut stored = data(&[("team", "A:old;B:old;")]);
    let results = [("C", "new"), ("C", "new"), ("A", "revoked"), ("A", "old")]
        .map(|(id, state)| gpg_keys::add(&mut stored, &FakePublicKey(id.to_owned(), state.to_owned())).unwrap());
    assert_eq!(results, [KeyImport::Added, KeyImport::Unchanged, KeyImport::Updated, KeyImport::KeptRevoked]);
    assert_eq!(stored, data(&[("A", "A:revoked;"), ("C", "C:new;"), ("team", "B:old;")]));
}

#[test]
fn a_gpg_key_is_removed_from_every_entry() {
    let mut stored = data(&[("A", "A:new;"), ("team", "A:old;B:old;"), ("broken", "text")]);
    assert_eq!(["ffa", "a"].map(|id| gpg_keys::remove::<FakePublicKey>(&mut stored, id)), [Ok(true), Ok(false)]);
    let removed = ["team", "broken"].map(|name| gpg_keys::remove_invalid_entry::<FakePublicKey>(&mut stored, name));
    assert_eq!((removed, stored), ([false, true], data(&[("team", "B:old;")])));
}
