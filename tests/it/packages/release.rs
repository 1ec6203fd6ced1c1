//! Builds a release from the binaries under test, inspects each kind of file, and publishes it to a local registry.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_test_support::short_or_long;
use windlass_tests::{OciRegistry, Workdir, scenario, skip, workspace_root};

use super::{NAMES, VERSION, build_release, command, images::Image, output};

#[test]
fn a_release_contains_every_kind_of_package_and_can_be_published() -> Result<()> {
    scenario(async {
        let folder = Workdir::new("release")?;
        let registry = OciRegistry::start(&folder.join("registry")).await?;
        let (out, prefix) = (folder.join("out"), format!("{}/team", registry.address()));
        // The agent is the smallest binary to compress.
        let names = short_or_long(&NAMES[2..], &NAMES[..]);
        if !build_release(&out, &[&["--registry", prefix.as_str()][..], names].concat())? {
            return Ok(());
        }
        let architecture = output(command("dpkg").arg("--print-architecture"))?;
        for name in names {
            let file = |extension: &str| out.join(format!("{name}_{VERSION}_linux_{architecture}.{extension}"));
            check_archives(name, &file("tar.gz"), &out.join(format!("{name}_{VERSION}_{architecture}.deb")))?;
            Image::read(&file("oci.tar"))?.check(name)?;
            check_sbom(name, &file("cdx.json"))?;
        }
        let checked = output(command("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(&out))?;
        ensure!(checked.lines().count() + 1 == fs::read_dir(&out)?.count(), "a file has no checksum: {checked}");

        let (user, password) = registry.credentials();
        let login = json!({"auths": {registry.address(): {"auth": STANDARD.encode(format!("{user}:{password}"))}}});
        let login = folder.write("config.json", login.to_string())?;
        let mut publish = command("deploy/release/publish");
        publish.args(["--plain-http", "--registry", &prefix]).arg(&out);
        let Some(program) = skip::peer("WINDLASS_COSIGN") else { return Ok(()) };
        let environment = [("DOCKER_CONFIG", folder.path()), ("COSIGN_PASSWORD", Path::new(""))];
        let cosign =
            |words: &str| output(command(&program).args(words.split(' ')).current_dir(folder.path()).envs(environment));
        cosign("generate-key-pair")?;
        publish.arg("--key").arg(folder.join("cosign.key")).envs(environment);
        output(publish.env("REGISTRY_AUTH_FILE", &login).env("HELM_REGISTRY_CONFIG", &login))?;
        // With a trusted root of its own, cosign downloads none.
        folder.write("root.json", cosign("trusted-root create")?)?;
        let flags = "--key cosign.pub --insecure-ignore-tlog --trusted-root root.json";
        cosign(&format!("verify-blob {flags} --bundle out/SHA256SUMS.sigstore.json out/SHA256SUMS"))?;
        for name in ["windlass-agent", "charts/windlass-hub", "charts/windlass-agent"] {
            cosign(&format!("verify {flags} --allow-http-registry {prefix}/{name}:{VERSION}"))?;
        }
        let index = manifest(&registry, "windlass-agent").await?;
        ensure!(index["manifests"][0]["platform"]["architecture"] == architecture, "{index}");
        for chart in ["windlass-hub", "windlass-agent"] {
            manifest(&registry, &format!("charts/{chart}")).await?;
            let archive = out.join(format!("{chart}-{VERSION}.tgz"));
            let values = output(command("tar").arg("-xOf").arg(archive).arg(format!("{chart}/values.yaml")))?;
            ensure!(values.contains(&format!("{prefix}/{chart}")), "{chart} does not name the registry");
        }

        fs::write(out.join(format!("windlass-agent_{VERSION}_{architecture}.deb")), "damaged")?;
        ensure!(output(&mut publish).is_err_and(|error| error.to_string().contains("do not match SHA256SUMS")));
        Ok(())
    })
}

async fn manifest(registry: &OciRegistry, name: &str) -> Result<Value> {
    let (user, password) = registry.credentials();
    let url = format!("http://{}/v2/team/{name}/manifests/{VERSION}", registry.address());
    let types = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json";
    let request = reqwest::Client::builder().no_proxy().build()?.get(url).header("Accept", types);
    Ok(request.basic_auth(user, Some(password)).send().await?.error_for_status()?.json().await?)
}

fn check_archives(name: &str, tarball: &Path, deb: &Path) -> Result<()> {
    let mut expected = vec![format!("/bin/{name}"), format!("/share/doc/{name}/copyright")];
    if name == "windlass" {
        let files = ["/man1/windlass_app_sync.1.gz", "/completions/windlass", "/_windlass", "/windlass.fish"];
        expected.extend(files.map(str::to_owned));
    } else {
        expected.extend([format!("/man8/{name}.8.gz"), format!("/lib/systemd/system/{name}.service")]);
    }
    for listing in [output(command("tar").arg("-tvf").arg(tarball))?, output(command("dpkg-deb").arg("-c").arg(deb))?] {
        for path in &expected {
            ensure!(listing.lines().any(|line| line.ends_with(path)), "{name} lacks {path}:\n{listing}");
        }
    }
    let depends = output(command("dpkg-deb").arg("--field").arg(deb).arg("Depends"))?;
    ensure!(depends.starts_with("libc6 (>= 2."), "{depends}");
    Ok(())
}

fn check_sbom(name: &str, path: &Path) -> Result<()> {
    let sbom: Value = serde_json::from_slice(&fs::read(path)?)?;
    let components = sbom["components"].as_array().context("no components")?;
    let lists = |name: &str| components.iter().any(|component| component["name"] == name);
    for linked in [name, "rustls", "tokio", "libc6", "ca-certificates"] {
        ensure!(lists(linked), "the SBOM of {name} lacks {linked}");
    }
    ensure!(!lists("proptest") && lists("sled") == (name == "windlass-agent"), "{name} lists a crate that it lacks");
    Ok(())
}

#[test]
fn the_release_scripts_reject_wrong_arguments() -> Result<()> {
    let folder = Workdir::new("arguments")?;
    folder.write("kept", "")?;
    for (line, message) in [
        ("build", "--out is required"),
        ("build --out", "--out needs a value"),
        ("build --out .", "is not empty"),
        ("build --out new hub", "hub is neither an option nor one of"),
        ("build --out new --registry https://example.com", "must be HOST[:PORT][/PATH]"),
        ("images --binaries . --out new --format zip", "must be oci or docker"),
        ("publish .", "--registry and DIR are required"),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let mut script = command(workspace_root().join("deploy/release").join(words[0]));
        let result = script.args(&words[1..]).current_dir(folder.path()).output()?;
        let error = String::from_utf8_lossy(&result.stderr);
        ensure!(!result.status.success() && error.contains(message), "{line}: {error}");
    }
    ensure!(fs::read_dir(folder.path())?.count() == 1, "a rejected command wrote a file");
    Ok(())
}

#[test]
fn a_release_needs_no_newer_glibc_than_2_28() -> Result<()> {
    if [skip::peer("WINDLASS_SYFT"), skip::peer("WINDLASS_HELM"), super::buildah()].contains(&None) {
        return Ok(());
    }
    let folder = Workdir::new("glibc")?;
    let manifest = folder.write(
        "Cargo.toml",
        "[package]\nname = 'windlass'\nedition = '2021'\n[[bin]]\nname = 'windlass'\npath = 'main.rs'\n[workspace]",
    )?;
    // Threads and `stat` have newer symbols since glibc 2.34 and 2.33.
    folder.write("part.c", "#include <sys/stat.h>\nint part(void) { struct stat it; return stat(\"/\", &it); }")?;
    folder.write("main.rs", "extern \"C\" { fn part() -> i32; } fn main() { print!(\"{:?}\", std::thread::spawn(|| unsafe { part() }).join()) }")?;
    let script = r#"${CC:-cc} -c -fPIC "$1/part.c" -o "$1/part.o" &&
        RUSTC_WORKSPACE_WRAPPER= cargo rustc --offline --manifest-path "$0" --target-dir "$1" -- -C link-arg="$1/part.o" -C link-arg=-lc"#;
    let compile = |runner: &mut std::process::Command| {
        output(runner.args(["sh", "-c", script]).arg(&manifest).arg(folder.path()))
    };
    let binary = folder.join("debug/windlass");

    compile(&mut command("env"))?;
    let mut build = command("deploy/release/build");
    let refused = output(build.arg("--binaries").arg(folder.join("debug")).arg("--out").arg(folder.join("out")));
    ensure!(format!("{refused:?}").contains("must run with 2.28"), "{refused:?}");

    compile(command("deploy/release/glibc").arg("run"))?;
    output(command("deploy/release/glibc").arg("check").arg(&binary))?;
    let headers = output(command("objdump").arg("--private-headers").arg(&binary))?;
    ensure!(!headers.contains("RPATH") && !headers.contains("RUNPATH"), "{headers}");
    output(command("deploy/release/system-files").arg(folder.path()))?;
    fs::copy(&binary, folder.join("root/windlass"))?;
    ensure!(output(command("chroot").arg(folder.join("root")).arg("/windlass"))? == "Ok(0)");
    Ok(())
}
