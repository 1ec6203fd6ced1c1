//! Tests SOPS with files that the real `sops` has encrypted.

mod formats;
pub(crate) mod installation;
mod plan;
mod rendering;

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Result, ensure};
use windlass_encryption::Keyring;
use windlass_tests::{Workdir, skip};

/// An age key for tests, and its recipient.
struct TestKey(&'static str, &'static str);

const ALICE: TestKey = TestKey(
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX",
    "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj",
);
const BOB: TestKey = TestKey(
    "AGE-SECRET-KEY-1GDP5XS6RGDP5XS6RGDP5XS6RGDP5XS6RGDP5XS6RGDP5XS6RGDPSST380Y",
    "age1ehhas7p6jx6yveqw9c0e2kvakd0ysjsqwx7jrq4nkcxssykpp3cq0wk9nt",
);
const CAROL: TestKey = TestKey(
    "AGE-SECRET-KEY-1G3ZYG3ZYG3ZYG3ZYG3ZYG3ZYG3ZYG3ZYG3ZYG3ZYG3ZYG3ZYG3ZQP8LETR",
    "age1luhwg4spasdkwvgvw7gyq3v94e5hxv0wu8ql3neyr9e3c8ll8e4s63g9lr",
);

/// The start of every secret value, which tests search for.
pub(crate) const MARKER: &str = "plaintext-marker";

impl TestKey {
    fn keyring(&self) -> Result<Keyring> {
        Ok(Keyring::from_identity_file(self.0)?)
    }
}

/// The real `sops`, with a directory of its own. It has the key [`ALICE`].
struct Sops {
    program: PathBuf,
    home: Workdir,
    gpg_home: PathBuf,
}

impl Sops {
    /// Returns `None` if `sops` is not installed.
    fn locate() -> Result<Option<Self>> {
        let Some(program) = skip::peer("WINDLASS_SOPS") else { return Ok(None) };
        let home = Workdir::new("sops")?;
        Ok(Some(Self { program, gpg_home: home.join("gnupg"), home }))
    }

    fn run(&self, arguments: &[&str], name: &str, content: &[u8]) -> Result<Vec<u8>> {
        self.home.write(name, content)?;
        let mut command = Command::new(&self.program);
        command.args(arguments).arg(name).current_dir(self.home.path()).env("HOME", self.home.path());
        let output = command.env("GNUPGHOME", &self.gpg_home).env("SOPS_AGE_KEY", ALICE.0).output()?;
        fs::remove_file(self.home.join(name))?;
        ensure!(output.status.success(), "sops {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    }

    /// Encrypts a file as the `.sops.yaml` in `config` requires.
    fn encrypt_with(&self, config: &str, name: &str, content: impl AsRef<[u8]>) -> Result<String> {
        self.home.write(".sops.yaml", config)?;
        Ok(String::from_utf8(self.run(&["encrypt"], name, content.as_ref())?)?)
    }

    /// Encrypts a file to [`ALICE`]: the data of a manifest in `*.enc.yaml`, and everything in other files.
    fn encrypt(&self, name: &str, content: impl AsRef<[u8]>) -> Result<String> {
        let manifests = "path_regex: enc.yaml$, encrypted_regex: ^(data|stringData)$";
        self.encrypt_with(&format!("creation_rules: [{{{manifests}, age: {0}}}, {{age: {0}}}]", ALICE.1), name, content)
    }
}

/// Returns a Secret whose `password` is [`MARKER`] with a suffix. `more` are further lines of `stringData`.
fn secret(name: &str, suffix: &str, more: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Secret\nmetadata:\n  name: {name}\nstringData:\n  password: {MARKER}-{suffix}\n{more}"
    )
}
