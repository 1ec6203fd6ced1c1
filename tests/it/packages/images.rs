//! Reads image archives, and compares the images of `deploy/release/images` with those of a complete Dockerfile build.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_tests::{Binaries, Workdir, workspace_root};

use super::{NAMES, VERSION, buildah, command, is_long_run, output};

/// An unpacked OCI archive.
pub(super) struct Image {
    folder: Workdir,
    /// The user, entry point, environment and labels.
    config: Value,
    /// The permissions and the owner of each path.
    files: BTreeMap<String, String>,
}

impl Image {
    pub(super) fn read(archive: &Path) -> Result<Self> {
        let folder = Workdir::new("image")?;
        output(command("tar").arg("-xf").arg(archive).arg("-C").arg(folder.path()))?;
        let blob =
            |link: &Value| folder.join("blobs").join(link["digest"].as_str().unwrap_or_default().replace(':', "/"));
        let parse = |path: &Path| Ok::<Value, anyhow::Error>(serde_json::from_slice(&fs::read(path)?)?);
        let manifest = parse(&blob(&parse(&folder.join("index.json"))?["manifests"][0]))?;
        let config = parse(&blob(&manifest["config"]))?["config"].take();
        let mut files = BTreeMap::new();
        fs::create_dir(folder.join("root"))?;
        for layer in manifest["layers"].as_array().context("no layers")? {
            let mut tar = command("tar");
            tar.args(["--numeric-owner", "-xvvf"]).arg(blob(layer)).arg("-C").arg(folder.join("root"));
            for line in output(&mut tar)?.lines() {
                let fields: Vec<&str> = line.split_whitespace().collect();
                files.insert(fields[5].to_owned(), fields[..2].join(" "));
            }
        }
        Ok(Self { folder, config, files })
    }

    /// Checks the properties that the manual states for every image.
    pub(super) fn check(&self, name: &str) -> Result<()> {
        let (config, root, binary) = (&self.config, self.folder.join("root"), format!("/usr/local/bin/{name}"));
        ensure!(config["User"] == "65532:65532" && config["Entrypoint"] == json!([binary]), "{config}");
        for (label, value) in [("title", name), ("version", VERSION), ("licenses", "Apache-2.0")] {
            ensure!(config["Labels"][format!("org.opencontainers.image.{label}")] == value, "{config}");
        }
        let is_program = |path: &&String| path.contains("bin/") && !path.ends_with('/');
        ensure!(self.files.keys().filter(is_program).eq([&binary[1..]]), "{:?}", self.files);
        let own: Vec<_> = self.files.iter().filter(|(_, entry)| !entry.ends_with(" 0/0")).collect();
        ensure!(own.len() == 1 && own[0].0.ends_with('/'), "the user must own exactly one directory: {own:?}");

        let bundle = fs::read_to_string(root.join("etc/ssl/certs/ca-certificates.crt"))?;
        let public = fs::read_dir("/usr/share/ca-certificates/mozilla")?.count();
        ensure!(bundle.matches("BEGIN CERTIFICATE").count() == public, "the bundle must contain only Mozilla's CAs");
        let version = output(command("chroot").arg("--userspec=65532:65532").arg(root).args([&binary, "--version"]))?;
        ensure!(version == format!("{name} {VERSION}"), "{version}");
        Ok(())
    }
}

#[test]
fn the_dockerfile_builds_the_same_images_from_a_debian_base_image() -> Result<()> {
    let Some(buildah) = is_long_run().then(buildah).flatten() else { return Ok(()) };
    let (folder, binaries) = (Workdir::new("dockerfile")?, Binaries::locate()?);
    let (context, release) = (folder.join("context"), folder.join("context/target/release"));
    fs::create_dir_all(&release)?;
    output(command("cp").args(["--parents", "LICENSE", "deploy/release/system-files"]).arg(&context))?;
    for name in NAMES {
        output(command("install").arg("--strip").arg(binaries.path(name)?).arg(&release))?;
    }
    output(command("deploy/release/images").arg("--binaries").arg(&release).arg("--out").arg(folder.path()))?;

    let policy = folder.write("policy.json", r#"{"default": [{"type": "insecureAcceptAnything"}]}"#)?;
    let run = |verb: &str| {
        let mut run = command(&buildah);
        run.arg("--root").arg(folder.join("storage")).arg("--runroot").arg(folder.join("run"));
        run.args(["--storage-driver", "vfs", verb, "--quiet", "--signature-policy"]).arg(&policy);
        run
    };
    let base =
        folder.write("Dockerfile.base", "FROM scratch\nCOPY . /\nENV PATH=/usr/local/bin:/usr/sbin:/usr/bin\n")?;
    let debian = output(&mut command("tests/tools/debian-system"))?;
    output(run("build").args(["--tag", "localhost/base", "--file"]).arg(base).arg(debian))?;
    let revision = output(command("git").args(["rev-parse", "HEAD"]))?;
    for name in NAMES {
        let mut build = run("build");
        build.args([
            "--pull-never",
            "--isolation",
            "chroot",
            "--identity-label=false",
            "--tag",
            name,
            "--target",
            name,
        ]);
        for argument in ["BASE=localhost/base".to_owned(), format!("VERSION={VERSION}"), format!("REVISION={revision}")]
        {
            build.args(["--build-arg", &argument]);
        }
        output(build.arg("--file").arg(workspace_root().join("deploy/Dockerfile")).arg(&context))?;
        let archive = folder.join(format!("{name}.built.tar"));
        output(run("push").arg(name).arg(format!("oci-archive:{}", archive.display())))?;

        let (built, assembled) = (Image::read(&archive)?, Image::read(&folder.join(format!("{name}.tar")))?);
        assembled.check(name)?;
        assert_eq!(built.config, assembled.config, "{name}");
        assert_eq!(built.files, assembled.files, "{name}");
    }
    Ok(())
}
