//! Tests Applications whose source is an OCI artifact in a real registry.

use anyhow::{Result, ensure};
use serde_json::json;
use windlass_tests::{OciRegistry, scenario};

use super::{SourcesFixture, application, chart, map, output, write};

#[test]
fn a_tag_is_followed_and_its_digest_remembered() -> Result<()> {
    scenario(async {
        let mut site = SourcesFixture::start().await?;
        let registry = OciRegistry::start(&site.folder.path().join("registry")).await?;
        let folder = site.folder.path().join("files");
        let packed = |content: &str| {
            write(&folder, "deploy/web.yaml", &map("web", content))?;
            output(&folder, "tar", &["-cz", "."])
        };
        let first = registry.push_files("team/web", "stable", &[&packed("one")?]).await?;
        let (url, (username, password)) = (format!("oci://{}/team/web", registry.address()), registry.credentials());
        let add = format!("repo add {url} --type oci --insecure-oci-force-http --username {username} --password");
        site.windlass(&format!("{add} wrong"))?.expect_failure(&["refuses the credentials"])?;
        site.windlass(&format!("{add} {password}"))?.expect_success()?;
        site.apply(&application("source", &json!({"repoURL": url, "targetRevision": "stable", "path": "deploy"})))?;
        site.windlass("app sync web --timeout 120")?.expect_success()?;
        site.runs("web", "one").await?;
        ensure!(site.status()?["sync"]["revision"] == first);
        registry.push_files("team/web", "stable", &[&packed("two")?]).await?;
        site.windlass("app sync web --timeout 120")?.expect_success()?;
        site.runs("web", "two").await?;

        // Restart the hub, so that the rollback cannot rely on its memory of the tag's earlier digest.
        site.group.terminate(0).await?;
        site.group.restart(0)?;
        site.group.all_ready().await?;
        site.windlass("app rollback web --timeout 120")?.expect_success()?;
        site.runs("web", "one").await?;

        for version in ["1.2.0", "1.10.0", "2.0.0"] {
            registry.push_files("team/web", version, &[&packed(version)?]).await?;
        }
        site.prints("app manifests web --revision 1.x", "1.10.0").await?;
        registry.push_files("team/web", "image", &[&packed("a")?, &packed("b")?]).await?;
        registry.push_files("team/web", "text", &[b"no archive"]).await?;
        for (revision, reason) in
            [("image", "2 layers"), ("text", "cannot be unpacked"), ("3.x", "\"3.x\""), ("../x", "must be a tag")]
        {
            site.windlass(&format!("app manifests web --revision {revision}"))?.expect_failure(&[reason])?;
        }
        registry.push_chart("team/web", "latest", &chart(&folder, "3.0.0")?).await?;
        site.windlass("app set web --path . --revision HEAD -p word=chart")?.expect_success()?;
        site.prints("app manifests web", "3.0.0 chart").await
    })
}

#[test]
fn an_oci_generator_follows_a_version_range() -> Result<()> {
    scenario(async {
        let site = SourcesFixture::start().await?;
        let registry = OciRegistry::start(&site.folder.path().join("registry")).await?;
        let folder = site.folder.path().join("files");
        let with_file = |path: &str| {
            write(&folder, path, "{}")?;
            output(&folder, "tar", &["-cz", "."])
        };
        with_file("apps/one/nested/app.json")?;
        registry.push_files("team/all", "1.0.0", &[&with_file("apps/one/app.json")?]).await?;
        let (url, (username, password)) = (format!("oci://{}/team/all", registry.address()), registry.credentials());
        let add = format!("repo add {url} --type oci --insecure-oci-force-http --username {username} --password");
        site.windlass(&format!("{add} {password}"))?.expect_success()?;
        let oci = json!({"repoURL": url, "revision": "1.x", "files": [{"path": "apps/*/app.json"}], "requeueAfterSeconds": 1});
        let spec = application("source", &json!({"repoURL": url, "targetRevision": "1.x", "path": "."}))["spec"].take();
        site.apply(&json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "all"},
            "spec": {"generators": [{"oci": oci}], "template": {"metadata": {"name": "web-{{path.basename}}"}, "spec": spec}},
        }))?;
        site.prints("app list -o name", "web-one").await?;
        registry.push_files("team/all", "1.1.0", &[&with_file("apps/two/app.json")?]).await?;
        site.prints("app list -o name", "web-two").await?;
        ensure!(site.windlass("app list -o name")?.expect_success()?.lines().count() == 2);
        Ok(())
    })
}
