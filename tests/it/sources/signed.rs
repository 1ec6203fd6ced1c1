//! Tests projects that require signed charts, with the real `cosign` and a real registry.
//!
//! Cosign gets neither a signing configuration nor a trusted root from the network, and uses no transparency log.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_tests::{OciRegistry, WAIT_DEADLINE, scenario, skip, wait_until};

use super::{SourcesFixture, application, chart, output, write};

const BUNDLE: &str = "--new-bundle-format=true";
const TAG: &str = "--new-bundle-format=false";

struct Publisher {
    site: SourcesFixture,
    registry: OciRegistry,
    cosign: PathBuf,
    folder: PathBuf,
}

impl Publisher {
    /// Starts a hub, and a registry with the unsigned versions 1 to 4 of the chart `web`.
    async fn start() -> Result<Option<Self>> {
        let Some(cosign) = skip::peer("WINDLASS_COSIGN") else { return Ok(None) };
        let site = SourcesFixture::start().await?;
        let registry = OciRegistry::start(&site.folder.path().join("registry")).await?;
        let folder = site.folder.path().join("publisher");
        let (address, (user, password)) = (registry.address().to_owned(), registry.credentials());
        let login = json!({"auths": {address.as_str(): {"auth": STANDARD.encode(format!("{user}:{password}"))}}});
        write(&folder, "config.json", &login.to_string())?;
        let root = json!({"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1"});
        write(&folder, "root.json", &root.to_string())?;
        for version in ["1.0.0", "2.0.0", "3.0.0", "4.0.0"] {
            registry.push_chart("team/web", version, &chart(&folder, version)?).await?;
        }
        let flags = format!("--type helm --name team --enable-oci --insecure-oci-force-http --username {user}");
        site.windlass(&format!("repo add {address}/team {flags} --password {password}"))?.expect_success()?;
        let publisher = Self { site, registry, cosign, folder };
        for key in ["own", "other"] {
            publisher.cosign(&format!("generate-key-pair --output-key-prefix {key}"))?;
        }
        Ok(Some(publisher))
    }

    fn url(&self) -> String {
        format!("{}/team", self.registry.address())
    }

    fn cosign(&self, words: &str) -> Result<Vec<u8>> {
        let mut command = Command::new(&self.cosign);
        command.args(words.split(' ')).current_dir(&self.folder).env("COSIGN_PASSWORD", "");
        command.envs(words.contains("oci-1-1").then_some(("COSIGN_EXPERIMENTAL", "1")));
        let result = command.env("HOME", &self.folder).env("DOCKER_CONFIG", &self.folder).output()?;
        ensure!(result.status.success(), "cosign {words}: {}", String::from_utf8_lossy(&result.stderr));
        Ok(result.stdout)
    }

    fn sign(&self, name: &str, key: &str, layout: &str) -> Result<()> {
        let flags = "--yes --use-signing-config=false --tlog-upload=false --allow-http-registry";
        self.cosign(&format!("sign {flags} {layout} --key {key}.key {}/{name}", self.url())).map(drop)
    }

    fn is_accepted_by_cosign(&self, version: &str) -> bool {
        let flags = "--insecure-ignore-tlog --trusted-root root.json --allow-http-registry";
        self.cosign(&format!("verify {flags} --key own.pub {}/web:{version}", self.url())).is_ok()
    }

    /// Makes the project `default` require a signature by this key.
    fn require(&self, key: &str) -> Result<()> {
        let key = fs::read_to_string(self.folder.join(format!("{key}.pub")))?;
        let rules = json!([{"repos": [self.url()], "cosignKeys": [key]}]).to_string();
        self.site.apply(&json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
            "metadata": {"name": "default", "annotations": {"windlass.io/chart-signatures": rules}},
            "spec": {
                "sourceRepos": ["*"], "destinations": [{"server": "*", "namespace": "*"}],
                "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
            },
        }))
    }

    fn follow(&self, source: &Value) -> Result<()> {
        let mut web = application("source", source);
        web["spec"]["syncPolicy"]["automated"] = json!({"selfHeal": true});
        self.site.apply(&web)
    }

    fn follow_version(&self, version: &str) -> Result<()> {
        self.follow(&json!({"repoURL": self.url(), "chart": "web", "targetRevision": version}))
    }

    /// Waits until the Application reports a failed verification with these words, and checks that a sync is refused.
    async fn refuses(&self, words: &str) -> Result<()> {
        wait_until(WAIT_DEADLINE, words.to_owned(), async || {
            let status = self.site.status()?;
            let is_refusal = |it: &Value| it["type"] == "ComparisonError" && it["message"].to_string().contains(words);
            ensure!(status["conditions"].as_array().is_some_and(|all| all.iter().any(is_refusal)), "{status}");
            Ok(Some(()))
        })
        .await?;
        self.site.prints("app get web", "UnverifiedSignature").await?;
        self.site.prints("rollout explain web", "UnverifiedSignature").await?;
        self.site.windlass("app sync web --timeout 120")?.expect_failure(&["cannot be verified"])?;
        Ok(())
    }
}

#[test]
fn only_charts_that_cosign_accepts_are_deployed() -> Result<()> {
    scenario(async {
        let Some(publisher) = Publisher::start().await? else { return Ok(()) };
        let site = &publisher.site;
        publisher.sign("web:1.0.0", "own", BUNDLE)?;
        publisher.sign("web:2.0.0", "own", TAG)?;
        publisher.sign("web:4.0.0", "other", BUNDLE)?;
        publisher.require("own")?;
        site.prints("proj get default", "1 cosign key(s)").await?;
        for version in ["1.0.0", "2.0.0"] {
            ensure!(publisher.is_accepted_by_cosign(version));
            publisher.follow_version(version)?;
            site.runs("web", &format!("{version} default")).await?;
        }
        for (version, words) in [("4.0.0", "4.0.0 has no valid signature"), ("3.0.0", "3.0.0 has no cosign signature")]
        {
            ensure!(!publisher.is_accepted_by_cosign(version));
            publisher.follow_version(version)?;
            publisher.refuses(words).await?;
            site.windlass(&format!("app manifests web --revision {version}"))?.expect_failure(&[words])?;
            site.runs("web", "2.0.0 default").await?;
        }

        site.windlass("app set web --sync-policy none --validate=false")?.expect_success()?;
        site.windlass("app sync web --revision 4.0.0 --timeout 120")?.expect_failure(&["no valid signature"])?;
        site.windlass("app rollback web 1.0.0 --timeout 120")?.expect_success()?;
        site.runs("web", "1.0.0 default").await?;

        publisher.sign("web:3.0.0", "own", BUNDLE)?;
        wait_until(WAIT_DEADLINE, "the new signature", async || {
            let shown = site.windlass("app get web --refresh -o json")?.expect_success()?;
            ensure!(!shown.contains("ComparisonError"), "{shown}");
            Ok(Some(()))
        })
        .await?;
        site.windlass("app sync web --timeout 120")?.expect_success()?;
        site.runs("web", "3.0.0 default").await?;
        publisher.require("other")?;
        publisher.refuses("3.0.0 has no valid signature").await?;
        site.runs("web", "3.0.0 default").await
    })
}

#[test]
fn a_cached_render_does_not_hide_an_unsigned_dependency() -> Result<()> {
    scenario(async {
        let Some(publisher) = Publisher::start().await? else { return Ok(()) };
        let (site, url) = (&publisher.site, format!("oci://{}", publisher.url()));
        let dependencies = json!([{"name": "web", "version": "1.0.0", "repository": url}]);
        let parent = json!({"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": dependencies});
        write(&publisher.folder, "parent/Chart.yaml", &parent.to_string())?;
        let archive = output(&publisher.folder, "tar", &["-cz", "parent"])?;
        publisher.registry.push_chart("team/parent", "1.0.0", &archive).await?;
        publisher.sign("parent:1.0.0", "own", BUNDLE)?;
        publisher.follow(&json!({"repoURL": publisher.url(), "chart": "parent", "targetRevision": "1.0.0"}))?;
        site.runs("web", "1.0.0 default").await?;

        publisher.require("own")?;
        publisher.refuses("chart web 1.0.0 has no cosign signature").await?;
        site.runs("web", "1.0.0 default").await
    })
}

#[test]
fn referrers_of_oci_1_1_and_rsa_with_sha_512_are_accepted() -> Result<()> {
    if !skip::has_program("openssl") {
        return Ok(());
    }
    scenario(async {
        let Some(publisher) = Publisher::start().await? else { return Ok(()) };
        let (folder, chart) = (&publisher.folder, format!("--allow-http-registry {}/web:2.0.0", publisher.url()));
        publisher.sign("web:1.0.0", "own", &format!("{TAG} --registry-referrers-mode=oci-1-1"))?;
        // Cosign itself uses SHA-512 only with a key management service.
        let openssl = |words: &str| output(folder, "openssl", &words.split(' ').collect::<Vec<_>>());
        openssl("genrsa -out rsa.key 2048")?;
        openssl("rsa -in rsa.key -pubout -out rsa.pub")?;
        fs::write(folder.join("payload"), publisher.cosign(&format!("generate {chart}"))?)?;
        write(folder, "signature", &STANDARD.encode(openssl("dgst -sha512 -sign rsa.key payload")?))?;
        publisher.cosign(&format!("attach signature --payload payload --signature signature {chart}"))?;
        let flags = "--insecure-ignore-tlog --trusted-root root.json --signature-digest-algorithm sha512";
        publisher.cosign(&format!("verify {flags} --key rsa.pub {chart}"))?;

        publisher.require("other")?;
        for (version, key) in [("1.0.0", "own"), ("2.0.0", "rsa")] {
            publisher.follow_version(version)?;
            publisher.refuses(&format!("{version} has no valid signature")).await?;
            publisher.require(key)?;
            publisher.site.runs("web", &format!("{version} default")).await?;
        }
        Ok(())
    })
}
