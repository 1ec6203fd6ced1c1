//! Tests of the commands for projects, repositories, accounts, contexts and clusters.

use serde_json::{Value, json};
use windlass_model::repository_settings::{RepositoryEntry, SecretType};

use super::{
    api::{Hub, TOKEN},
    commands::{run, run_words},
};

const PROJECTS: &str = "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects";
const SECRETS: &str = "/api/v1/namespaces/argocd/secrets";
const CLUSTERS: &str = "/apis/windlass.io/v1alpha1/clusters";

async fn hub() -> Hub {
    Hub::start(|_| ()).await
}

fn spec(hub: &Hub, name: &str) -> Value {
    hub.object(&format!("{PROJECTS}/{name}")).unwrap()["spec"].clone()
}

/// Runs a command line that must succeed, and returns its standard output.
async fn good(hub: &Hub, line: &str) -> String {
    let ended = run(hub, line).await;
    assert_eq!(ended.code, 0, "{line}: {ended:?}");
    ended.stdout
}

/// Runs a command line that must fail, and returns its exit code and error message.
async fn bad(hub: &Hub, line: &str) -> (u8, String) {
    let ended = run(hub, line).await;
    assert_ne!(ended.code, 0, "{line}: {ended:?}");
    (ended.code, ended.error)
}

#[tokio::test]
async fn a_project_is_created_changed_and_deleted() {
    let hub = hub().await;
    let create =
        "proj create p -d https://a:6443,web -s https://git/x --description d --allow-cluster-resource /Namespace";
    assert_eq!(good(&hub, create).await, "project 'p' created\n");
    let expected = json!({
        "description": "d", "sourceRepos": ["https://git/x"],
        "destinations": [{"server": "https://a:6443", "namespace": "web"}],
        "clusterResourceWhitelist": [{"group": "", "kind": "Namespace"}],
    });
    assert_eq!(spec(&hub, "p"), expected);
    assert_eq!(good(&hub, create).await, "project 'p' unchanged\n");
    let (code, error) = bad(&hub, "proj create p --description other").await;
    assert!(code == 1 && error.contains("--upsert"), "{error}");
    good(&hub, "proj set p --src a --src b --orphaned-resources --orphaned-resources-warn=false").await;
    assert_eq!(spec(&hub, "p")["sourceRepos"], json!(["a", "b"]));
    assert_eq!(spec(&hub, "p")["orphanedResources"], json!({"warn": false}));
    assert_eq!(bad(&hub, "proj set p").await.0, 2);
    assert_eq!(bad(&hub, "proj set nobody --src a").await.0, 1);
    let table = good(&hub, "proj list").await;
    assert!(table.contains("p     d            https://a:6443,web  2 repos  /Namespace"), "{table}");
    assert!(good(&hub, "proj get p").await.contains("Orphaned Resources:            enabled (warn=false)\n"));
    assert_eq!(bad(&hub, "proj delete p").await.0, 2);
    assert_eq!(good(&hub, "proj delete p -y").await, "project 'p' deleted\n");
}

#[tokio::test]
async fn entries_are_added_to_and_removed_from_project_lists() {
    let hub = hub().await;
    good(&hub, "proj create p").await;
    good(&hub, "proj add-source p https://git/x").await;
    assert!(good(&hub, "proj add-source p https://git/x").await.contains("already allowed"));
    good(&hub, "proj add-destination p https://a ns").await;
    good(&hub, "proj add-destination p eu-1 ns --name").await;
    let (code, error) = bad(&hub, "proj add-destination p eu-1 ns --name").await;
    assert_eq!((code, error.as_str()), (1, "Specified destination is already defined in project"));
    good(&hub, "proj add-source-namespace p team-a").await;
    let line = "Group 'apps' and kind 'Deployment' is added to denied namespaced resources\n";
    assert_eq!(good(&hub, "proj deny-namespace-resource p apps Deployment").await, line);
    let line = "Group 'apps' and kind 'Deployment' is removed from denied namespaced resources\n";
    assert_eq!(good(&hub, "proj allow-namespace-resource p apps Deployment").await, line);
    let line = "Group 'rbac' and kind 'Role' not in allowed cluster resources\n";
    assert_eq!(good(&hub, "proj deny-cluster-resource p rbac Role").await, line);
    good(&hub, "proj allow-cluster-resource p rbac Role --list deny").await;
    good(&hub, "proj allow-cluster-resource p rbac Role").await;
    good(&hub, "proj add-orphaned-ignore p apps Deployment --name x*").await;
    good(&hub, "proj add-destination-service-account p https://a ns sa --service-account-namespace other").await;
    let wanted = json!({
        "sourceRepos": ["https://git/x"], "sourceNamespaces": ["team-a"],
        "destinations": [{"server": "https://a", "namespace": "ns"}, {"name": "eu-1", "namespace": "ns"}],
        "namespaceResourceBlacklist": [], "clusterResourceWhitelist": [{"group": "rbac", "kind": "Role"}],
        "orphanedResources": {"ignore": [{"group": "apps", "kind": "Deployment", "name": "x*"}]},
        "destinationServiceAccounts": [{"server": "https://a", "namespace": "ns", "defaultServiceAccount": "other:sa"}],
    });
    assert_eq!(spec(&hub, "p"), wanted);
    good(&hub, "proj remove-destination p https://a ns").await;
    good(&hub, "proj remove-source p https://git/x").await;
    good(&hub, "proj remove-orphaned-ignore p apps Deployment --name x*").await;
    assert_eq!(bad(&hub, "proj remove-destination p https://a ns").await.0, 1);
    let (_, error) = bad(&hub, "proj remove-destination p eu-1 ns").await;
    assert!(error.starts_with("Specified destination does not exist in project"), "{error}");
    assert!(error.ends_with("pass --name"), "{error}");
    assert!(good(&hub, "proj get p").await.contains("eu-1,ns (--name)\n"));
    assert_eq!(spec(&hub, "p")["destinations"], json!([{"name": "eu-1", "namespace": "ns"}]));
}

#[tokio::test]
async fn roles_have_policies_and_groups() {
    let hub = hub().await;
    good(&hub, "proj create p").await;
    assert_eq!(good(&hub, "proj role create p dev --description d").await, "Role 'dev' created\n");
    assert_eq!(good(&hub, "proj role create p dev").await, "Role 'dev' already exists\n");
    good(&hub, "proj role add-policy p dev -a sync -o * -p allow").await;
    good(&hub, "proj role add-policy p dev -a sync -o * -p allow").await;
    assert_eq!(good(&hub, "proj role add-group p dev team").await, "Group 'team' added to role 'dev'\n");
    let role = json!({"name": "dev", "description": "d", "groups": ["team"],
        "policies": ["p, proj:p:dev, applications, sync, p/*, allow"]});
    assert_eq!(spec(&hub, "p")["roles"], json!([role]));
    assert_eq!(good(&hub, "proj role list p").await, "ROLE-NAME  DESCRIPTION\ndev        d\n");
    let page = "Role Name:     dev\nDescription:   d\nPolicies:\np, proj:p:dev, projects, get, p, allow\n\
                p, proj:p:dev, applications, sync, p/*, allow\nGroups:\n  - team\n";
    assert_eq!(good(&hub, "proj role get p dev").await, page);
    good(&hub, "proj role remove-policy p dev -a sync -o *").await;
    assert_eq!(good(&hub, "proj role remove-group p dev team").await, "Group 'team' removed from role 'dev'\n");
    assert_eq!(good(&hub, "proj role delete p dev").await, "Role 'dev' deleted\n");
    assert_eq!(bad(&hub, "proj role add-group p dev team").await.0, 1);
}

#[tokio::test]
async fn sync_windows_are_addressed_by_id() {
    let hub = hub().await;
    good(&hub, "proj create p").await;
    let server = [format!("--server={}", hub.url), format!("--token={TOKEN}"), "--kubeconfig=/nonexistent".to_owned()];
    let words = [
        "windlass",
        "proj",
        "windows",
        "add",
        "p",
        "--kind=deny",
        "--schedule=* * * * *",
        "--duration=10m",
        "--applications=web-*,api",
        "--manual-sync",
    ];
    let ended = run_words(words.map(str::to_owned).into_iter().chain(server).collect()).await;
    assert_eq!(ended.code, 0, "{ended:?}");
    let table = good(&hub, "proj windows list p").await;
    assert!(table.ends_with(
        "0   Active  deny  * * * * *  10m       web-*,api     -           -         Enabled     UTC       Disabled\n"
    ), "{table}");
    good(&hub, "proj windows disable-manual-sync p 0").await;
    good(&hub, "proj windows update p 0 --duration 2h --clusters eu").await;
    let window = json!({"kind": "deny", "schedule": "* * * * *", "duration": "2h", "timeZone": "UTC",
        "manualSync": false, "applications": ["web-*", "api"], "clusters": ["eu"]});
    assert_eq!(spec(&hub, "p")["syncWindows"], json!([window]));
    assert_eq!(bad(&hub, "proj windows update p 7 --duration 2h").await.0, 1);
    good(&hub, "proj windows delete p 0 --yes").await;
    assert_eq!(spec(&hub, "p")["syncWindows"], json!([]));
}

#[tokio::test]
async fn a_repository_is_checked_stored_and_never_shown_with_its_password() {
    let hub = hub().await;
    let (code, error) = bad(&hub, "repo add https://git.example/x --username u --password wrong").await;
    assert!(code == 1 && error.contains("the server refuses them"), "{error}");
    assert!(!error.contains("wrong"), "{error}");
    let add = "repo add https://git.example/x --username u --password right";
    assert_eq!(good(&hub, add).await, "Repository 'https://git.example/x' added\n");
    assert_eq!(good(&hub, add).await, "Repository 'https://git.example/x' unchanged\n");
    let (_, error) = bad(&hub, "repo add https://git.example/x.git --username v --password right").await;
    assert!(error.contains("--upsert"), "{error}");
    let table = good(&hub, "repo list").await;
    let expected = "\
TYPE  NAME  REPO                   INSECURE  OCI    LFS    CREDS  STATUS      MESSAGE  PROJECT
git         https://git.example/x  false     false  false  true   Successful
";
    assert_eq!(table, expected);
    for format in ["json", "yaml"] {
        let text = good(&hub, &format!("repo list -o {format}")).await;
        assert!(text.contains("git.example") && !text.contains("right") && !text.contains("cmlnaHQ="), "{text}");
    }
    assert_eq!(good(&hub, "repo get https://git.example/x/ -o url").await, "https://git.example/x\n");
    let one: Value = serde_json::from_str(&good(&hub, "repo get https://git.example/x -o json").await).unwrap();
    assert_eq!(one["connectionState"]["status"], json!("Successful"));
    let name = hub.writes().into_iter().filter(|line| line.ends_with("/secrets")).count();
    assert_eq!(name, 1);
    assert_eq!(bad(&hub, "repo rm https://git.example/other --yes").await.0, 1);
    assert_eq!(good(&hub, "repo rm https://git.example/x --yes").await, "Repository 'https://git.example/x' removed\n");
    assert_eq!(bad(&hub, "repo add https://git.example/x --username u").await.0, 2);
}

#[tokio::test]
async fn a_helm_repository_has_a_name_and_its_own_options() {
    let hub = hub().await;
    for line in [
        "https://charts.example --type helm",
        "https://git.example/x --enable-oci",
        "https://git.example/x --ssh-private-key-path key",
        "registry.example/charts --type oci",
    ] {
        assert_eq!(bad(&hub, &format!("repo add {line}")).await.0, 2, "{line}");
    }
    good(&hub, "repo add https://charts.example/stable --type helm --name stable --insecure-skip-server-verification")
        .await;
    let add = "repo add registry.example:5000/charts --type helm --name own --enable-oci --username u --password right";
    assert_eq!(good(&hub, add).await, "Repository 'registry.example:5000/charts' added\n");
    let expected = "\
TYPE  NAME    REPO                           INSECURE  OCI    LFS    CREDS  STATUS      MESSAGE  PROJECT
helm  stable  https://charts.example/stable  true      false  false  false  Successful
helm  own     registry.example:5000/charts   false     true   false  true   Successful
";
    assert_eq!(good(&hub, "repo list").await, expected);
}

#[tokio::test]
async fn credentials_for_a_prefix_are_inherited() {
    let hub = hub().await;
    let line = "repocreds add https://git.example/team --username u --password p";
    assert_eq!(good(&hub, line).await, "Repository credentials for 'https://git.example/team' added\n");
    let table = "URL PATTERN               USERNAME  SSH_CREDS  TLS_CREDS\nhttps://git.example/team  u         false      false\n";
    assert_eq!(good(&hub, "repocreds list").await, table);
    good(&hub, "repo add https://git.example/team/x").await;
    assert!(good(&hub, "repo list --skip-check").await.contains(" inherited  Unknown\n"));
    assert_eq!(bad(&hub, "repocreds add https://git.example/team").await.0, 2);
    good(&hub, "repocreds rm https://git.example/team -y").await;
    assert!(good(&hub, "repo list").await.contains(" false  Successful\n"));
}

#[tokio::test]
async fn secrets_of_the_rest_api_are_updated_and_removed() {
    let hub = hub().await;
    for (command, kind, name) in [
        ("repo", SecretType::Repository, "repo-0a1b2c3d4e"),
        ("repocreds", SecretType::CredentialTemplate, "creds-0a1b2c3d4e"),
    ] {
        let object = json!({kind.argo_url_field(): "https://git.example/team", "username": "old", "insecure": false});
        let mut secret = kind.new_secret("argocd", &kind.data_from_argo(&object), &[]);
        secret["metadata"]["name"] = json!(name);
        let path = format!("{SECRETS}/{name}");
        hub.put(&path, secret);

        let add = format!("{command} add https://git.example/team --username new --password right");
        let (_, error) = bad(&hub, &add).await;
        assert!(error.contains("--upsert"), "{error}");
        good(&hub, &format!("{add} --upsert")).await;
        assert_eq!(RepositoryEntry::decode(kind, &hub.object(&path).unwrap()).text("username"), "new");
        good(&hub, &format!("{command} rm https://git.example/team --yes")).await;
        assert_eq!(hub.object(&path), None);
    }
    assert!(!hub.writes().iter().any(|line| line.ends_with("/secrets")), "{:?}", hub.writes());
}

#[tokio::test]
async fn a_repository_shows_no_password_and_keeps_it_until_it_is_cleared() {
    let hub = hub().await;
    let url = "https://git.example/x";
    good(&hub, "repo add https://ci:earlier@git.example/x --username u --password right").await;
    let added = good(&hub, "repo add https://ci:hunter2@git.example/x --upsert --username u --password right").await;
    assert_eq!(added, format!("Repository '{url}' updated\n"));
    for (flag, has_credentials) in [("--name renamed", true), ("--clear-credentials", false)] {
        good(&hub, &format!("repo add {url} --upsert --skip-check {flag}")).await;
        let listed: Value = serde_json::from_str(&good(&hub, "repo list --skip-check -o json").await).unwrap();
        assert_eq!(listed.as_array().unwrap().len(), 1);
        assert_eq!((&listed[0]["repo"], &listed[0]["hasCreds"]), (&json!(url), &json!(has_credentials)));
    }
}

#[tokio::test]
async fn a_new_password_changes_no_other_setting_and_no_scope() {
    let hub = hub().await;
    let add = "repo add https://charts.example --skip-check --username u";
    let settings =
        "--type helm --name charts --proxy http://proxy.example --insecure-skip-server-verification --project p";
    good(&hub, &format!("{add} --password a {settings}")).await;
    assert!(bad(&hub, &format!("{add} --password b --upsert")).await.1.contains("--project p"));
    good(&hub, &format!("{add} --password b --upsert --project p")).await;
    let listed: Value = serde_json::from_str(&good(&hub, "repo list --skip-check -o json").await).unwrap();
    assert_eq!(listed.as_array().unwrap().len(), 1);
    let kept = ["type", "name"].map(|field| listed[0][field].as_str().unwrap_or_default());
    assert_eq!(kept, ["helm", "charts"]);
    let same = format!("{add} --password b {settings}");
    assert!(good(&hub, &same).await.contains("unchanged"));
}

#[tokio::test]
async fn an_update_keeps_a_templates_other_fields_but_no_login_that_a_url_replaces() {
    let hub = hub().await;
    let (add, settings) = ("repocreds add registry.example", "--username u --type helm --enable-oci");
    good(&hub, &format!("{add} {settings} --password a")).await;
    good(&hub, &format!("{add} --password b --upsert")).await;
    assert!(good(&hub, &format!("{add} {settings} --password b")).await.contains("unchanged"));

    good(&hub, "repo add https://git.example/x --skip-check --username u --password old").await;
    good(&hub, "repo add https://u:new@git.example/x --skip-check --upsert").await;
    assert!(good(&hub, "repo add https://u:new@git.example/x --skip-check").await.contains("unchanged"));
}

#[tokio::test]
async fn a_credential_template_with_another_spelling_is_neither_replaced_nor_removed() {
    let hub = hub().await;
    good(&hub, "repocreds add https://git.example/team --username for-git --password right").await;
    good(&hub, "repocreds add https://git.example/team/ --type helm --username for-helm --password right --upsert")
        .await;
    good(&hub, "repocreds rm https://git.example/team/ --yes").await;
    bad(&hub, "repocreds rm https://git.example/team/ --yes").await;
    let listed = good(&hub, "repocreds list").await;
    assert!(listed.contains("for-git") && !listed.contains("for-helm"), "{listed}");
}

#[tokio::test]
async fn accounts_have_one_primary_token_each() {
    let hub = hub().await;
    let place = format!("{SECRETS}/windlass-accounts");
    hub.put(
        &place,
        json!({"kind": "Secret", "metadata": {"name": "windlass-accounts"}, "data": {"admin": "aGFzaA=="}}),
    );
    assert_eq!(good(&hub, "account list").await, "NAME   ENABLED  CAPABILITIES\nadmin  true     apiKey\n");
    let token = good(&hub, "account generate-token --account ci").await;
    assert!(token.starts_with("wla_") && token.trim().len() == 47, "{token}");
    let kept = hub.object(&place).unwrap()["data"]["ci"].as_str().unwrap().to_owned();
    assert!(kept.len() == 88 && !kept.contains(token.trim()), "{kept}");
    assert_eq!(
        bad(&hub, "account generate-token --account ci --replace-primary").await.0,
        2,
        "replacing a token needs --yes"
    );
    assert_ne!(good(&hub, "account generate-token --account ci --yes").await, token);
    assert_eq!(good(&hub, "account list -o name").await, "admin\nci\n");
    assert_eq!(bad(&hub, "account generate-token --account a/b").await.0, 2);
    assert_eq!(
        bad(&hub, "account delete-token --account admin --yes").await.0,
        1,
        "users cannot delete their own primary token"
    );
    good(&hub, "account delete-token --account ci --yes").await;
    let whoami = "Logged In: true\nUsername: admin\nIssuer: windlass\nGroups: system:authenticated\n";
    assert_eq!(good(&hub, "account get-user-info").await, whoami);
    hub.put("/api/v1/account/can-i/applications/get/%2A", json!({"value": "yes"}));
    hub.put("/api/v1/account/can-i/applications/delete/p%2Fa", json!({"value": "no"}));
    assert_eq!(good(&hub, "account can-i get applications *").await, "yes\n");
    assert_eq!(good(&hub, "account can-i delete applications p/a").await, "no\n");
}

#[tokio::test]
async fn contexts_are_listed_switched_logged_out_and_deleted() {
    let (one, two) = (hub().await, hub().await);
    let folder = tempfile::tempdir().unwrap();
    let config = format!("--kubeconfig={}", folder.path().join("config").display());
    let on = |line: &str| {
        let words = std::iter::once("windlass").chain(line.split_whitespace()).map(str::to_owned);
        run_words(words.chain([config.clone()]).collect())
    };
    for (hub, name) in [(&one, "windlass"), (&two, "windlass-two")] {
        let ended = on(&format!("login {} --token {TOKEN} --name {name}", hub.url)).await;
        assert_eq!(ended.code, 0, "{ended:?}");
    }
    let listed = format!(
        "CURRENT  NAME          SERVER\n*        windlass      {}\n         windlass-two  {}\n",
        one.url, two.url
    );
    assert_eq!(on("context").await.stdout, listed);
    assert_eq!(on("context windlass-two").await.stdout, "Switched to context 'windlass-two'\n");
    assert_eq!(on("context windlass-two").await.stdout, "Already at context 'windlass-two'\n");
    assert_eq!(on("context list -o name").await.stdout, "windlass\nwindlass-two\n");
    assert_eq!(on("logout").await.stdout, "Logged out from 'windlass-two'\n");
    assert_eq!(on("app list").await.code, 1);
    let ended = on(&format!("relogin --token {TOKEN}")).await;
    assert_eq!((ended.code, ended.stdout.as_str()), (0, "windlass-two\n"), "{ended:?}");
    assert_eq!(on("app list -o name").await.code, 0);
    assert_eq!(on("relogin --token bad").await.code, 1);
    assert_eq!(on("app list -o name").await.code, 0, "the good token is kept");
    assert_eq!(on("context windlass-two --delete").await.stdout, "Context 'windlass-two' deleted\n");
    assert_eq!(on("context nobody").await.code, 2);
    assert_eq!(on("context list -o name").await.stdout, "windlass\n");
}

#[tokio::test]
async fn deleting_the_only_copy_of_a_token_needs_confirmation() {
    let hub = hub().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    let on = |line: &str| {
        let words = std::iter::once("windlass").chain(line.split_whitespace()).map(str::to_owned);
        run_words(words.chain([format!("--kubeconfig={}", file.display())]).collect())
    };
    // As `windlass-hub init` writes it.
    let written = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "windlass",
        "clusters": [{"name": "windlass", "cluster": {"server": hub.url}}],
        "users": [{"name": "windlass", "user": {"token": TOKEN}}],
        "contexts": [{"name": "windlass", "context": {"cluster": "windlass", "user": "windlass", "namespace": "argocd"}}],
    });
    std::fs::write(&file, written.to_string()).unwrap();
    for line in ["logout", "context windlass --delete"] {
        let ended = on(line).await;
        assert_eq!(ended.code, 2, "{line}: {ended:?}");
        assert!(ended.error.contains("may contain the only copy") && ended.error.contains("--yes"), "{}", ended.error);
        assert!(std::fs::read_to_string(&file).unwrap().contains(TOKEN), "{line}");
    }
    assert_eq!(on("logout --yes").await.stdout, "Logged out from 'windlass'\n");
    assert!(!std::fs::read_to_string(&file).unwrap().contains(TOKEN));
    assert_eq!(on("logout").await.code, 0, "no confirmation is needed when no token is left");
}

#[tokio::test]
async fn logout_revokes_only_an_id_token() {
    // The headers of the JWTs name the algorithms RS256 and HS256.
    for (token, is_revoked) in
        [("eyJhbGciOiJSUzI1NiJ9.e30.c2ln", true), ("eyJhbGciOiJIUzI1NiJ9.e30.c2ln", false), (TOKEN, false)]
    {
        let (hub, folder) = (hub().await, tempfile::tempdir().unwrap());
        let file = folder.path().join("config");
        let written = json!({
            "clusters": [{"name": "a", "cluster": {"server": hub.url}}],
            "users": [{"name": "a", "user": {"token": token}}],
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        });
        std::fs::write(&file, written.to_string()).unwrap();
        let words =
            ["windlass", "logout", "a", "--yes", &format!("--kubeconfig={}", file.display())].map(str::to_owned);
        let ended = run_words(words.to_vec()).await;
        assert_eq!((ended.code, ended.stderr.contains("is not revoked")), (0, !is_revoked), "{ended:?}");
        assert_eq!(hub.writes().contains(&"DELETE /auth/session".to_owned()), is_revoked);
        assert!(!std::fs::read_to_string(&file).unwrap().contains(token));
    }
}

#[tokio::test]
async fn a_cluster_is_listed_as_argo_lists_it_and_changed() {
    let hub = hub().await;
    good(&hub, "cluster add eu-1 --label region=eu --label old=1 --server-url https://eu:6443").await;
    let table = "SERVER           NAME  VERSION  STATUS   MESSAGE              PROJECT  AGENT\n\
                 https://eu:6443  eu-1           Pending  no agent has joined\n";
    assert_eq!(good(&hub, "cluster list").await, table);
    good(&hub, "cluster add us-1").await;
    good(&hub, "cluster add in-cluster").await;
    let listed = good(&hub, "cluster list").await;
    let servers: Vec<&str> = listed.lines().skip(1).filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(servers, ["https://eu:6443", "https://kubernetes.default.svc", "windlass://us-1"]);
    let line = "cluster set eu-1 --label region=us --remove-label old --annotation a=b --project p";
    assert_eq!(good(&hub, line).await, "Cluster 'eu-1' updated.\n");
    let cluster = hub.object(&format!("{CLUSTERS}/eu-1")).unwrap();
    assert_eq!(cluster["metadata"]["labels"], json!({"region": "us"}));
    assert_eq!(cluster["metadata"]["annotations"], json!({"a": "b"}));
    assert_eq!(cluster["spec"], json!({"servers": ["https://eu:6443"], "project": "p"}));
    assert_eq!(bad(&hub, "cluster set eu-1").await.0, 2);
    assert_eq!(bad(&hub, "cluster set eu-1 --name other").await.0, 2);
    assert!(good(&hub, "cluster token eu-1").await.starts_with("windlass-agent --hub hub:7443 "));
    assert_eq!(good(&hub, "cluster rm eu-1 --orphan -y").await, "cluster 'eu-1' removed\n");
}

#[tokio::test]
async fn appset_commands_warn_about_a_selector_that_matches_no_cluster() {
    let hub = hub().await;
    good(&hub, "cluster add eu-1 --label env=staging").await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("set.json");
    let set = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "shop"},
        "spec": {"generators": [{"clusters": {"selector": {"matchLabels": {"env": "prod"}}}}]},
    });
    std::fs::write(&file, set.to_string()).unwrap();
    let lines = ["create", "generate"].map(|verb| format!("appset {verb} {}", file.display()));
    for is_unmatched in [true, false] {
        for line in lines.iter().map(String::as_str).chain(["appset get shop"]) {
            let ended = run(&hub, line).await;
            let has_warned = ended.stderr.contains("spec.generators[0].clusters.selector");
            assert_eq!((ended.code, has_warned), (0, is_unmatched), "{line}: {ended:?}");
        }
        good(&hub, "cluster set eu-1 --label env=prod").await;
    }
}

#[tokio::test]
async fn the_cluster_list_shows_and_filters_agent_versions_and_hub_addresses() {
    let hub = hub().await;
    for (name, phase, facts) in [
        ("away", "Disconnected", json!({"agentVersion": "0.10.0", "hubAddresses": ["old:7443"]})),
        ("moved", "Connected", json!({"agentVersion": "0.4.1", "hubAddresses": ["old:7443", "new:7443"]})),
        ("new", "Pending", json!({})),
        ("old", "Connected", json!({"agentVersion": "0.3.0"})),
        ("plant", "AirGapped", json!({"agentVersion": "0.3.0"})),
    ] {
        let status = json!({"phase": phase, "facts": facts});
        hub.put(&format!("{CLUSTERS}/{name}"), json!({"metadata": {"name": name}, "status": status}));
    }
    let listed = good(&hub, "cluster list").await;
    assert!(listed.lines().any(|line| line.contains("moved") && line.ends_with("0.4.1")), "{listed}");
    for (flags, names) in [
        ("--agent-version 0.3.0", "old\nplant\n"),
        ("--agent-version >=0.4", "away\nmoved\n"),
        ("--agent-version !=0.4.1", "away\nold\nplant\n"),
        ("--missing-hub-address NEW:7443", "away\nold\n"),
        ("--missing-hub-address new:7443 --agent-version <0.4", "old\n"),
    ] {
        assert_eq!(good(&hub, &format!("cluster list -o name {flags}")).await, names, "{flags}");
    }
    for flags in ["--agent-version newest", "--missing-hub-address new", "--missing-hub-address https://new:7443"] {
        let line = format!("windlass cluster list {flags}");
        let parsed = <crate::args::Arguments as clap::Parser>::try_parse_from(line.split(' '));
        assert_eq!(parsed.err().map(|error| error.kind()), Some(clap::error::ErrorKind::ValueValidation), "{flags}");
    }
}

#[tokio::test]
async fn the_cluster_list_shows_a_clock_skew() {
    let hub = hub().await;
    for (name, seconds) in [("fast", 10_800), ("slow", -95)] {
        let status = json!({"phase": "Connected", "facts": {"clockSkewSeconds": seconds}});
        hub.put(&format!("{CLUSTERS}/{name}"), json!({"metadata": {"name": name}, "status": status}));
    }
    let listed = good(&hub, "cluster list").await;
    assert!(listed.contains("3h ahead of the hub's") && listed.contains("95s behind the hub's"), "{listed}");
}

#[tokio::test]
async fn commands_fail_over_to_another_hub() {
    let (one, two) = (hub().await, hub().await);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    let config = format!("--kubeconfig={}", file.display());
    let on = |line: &str| {
        let words = std::iter::once("windlass").chain(line.split_whitespace()).map(str::to_owned);
        run_words(words.chain([config.clone()]).collect())
    };
    assert_eq!(on(&format!("login {} --token {TOKEN}", one.url)).await.code, 0);
    // The login has stored the other hub with an HTTPS URL, which a fake hub does not serve.
    let stored = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, stored.replace(&format!("https://{}", super::api::OTHER_HUB), &two.url)).unwrap();
    assert_eq!(on("proj create p").await.code, 0);
    assert!(one.object(&format!("{PROJECTS}/p")).is_some());
    let url = one.url.clone();
    drop(one);
    // The listener closes with its task, which ends when it is next polled.
    for _ in 0..1000 {
        if tokio::net::TcpStream::connect(url.trim_start_matches("http://")).await.is_err() {
            break;
        }
        tokio::task::yield_now().await;
    }
    let ended = on("proj create q").await;
    assert_eq!(ended.code, 0, "{ended:?}");
    assert!(two.object(&format!("{PROJECTS}/q")).is_some());
}

#[tokio::test]
async fn objects_are_exported_without_secrets_and_imported() {
    let (one, two) = (hub().await, hub().await);
    good(&one, "proj create p --description d").await;
    one.put(
        &format!("{SECRETS}/s"),
        json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "s", "namespace": "argocd"}, "data": {"a": "aGlkZGVu"}}),
    );
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.yaml").display().to_string();
    // The fake API stores all-namespace collections separately from namespaced ones.
    let mut listed = one.object(&format!("{PROJECTS}/p")).unwrap();
    listed["status"] = json!({"x": 1});
    one.put("/apis/argoproj.io/v1alpha1/appprojects/p", listed);
    let ended = run(&one, &format!("admin export --out {file}")).await;
    assert_eq!(ended.code, 0, "{ended:?}");
    let text = std::fs::read_to_string(&file).unwrap();
    assert!(text.contains("description: d") && !text.contains("status") && !text.contains("resourceVersion"), "{text}");
    assert!(!text.contains("aGlkZGVu"), "{text}");
    assert_eq!(good(&two, &format!("admin import {file}")).await, "argoproj.io/AppProject argocd/p created\n");
    assert_eq!(good(&two, &format!("admin import {file}")).await, "argoproj.io/AppProject argocd/p unchanged\n");
    good(&two, "proj set p --description other").await;
    assert_eq!(good(&two, &format!("admin import {file}")).await, "argoproj.io/AppProject argocd/p updated\n");
    assert_eq!(spec(&two, "p")["description"], json!("d"));
}
