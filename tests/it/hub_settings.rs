//! Tests the settings that a hub needs in Kubernetes, with real processes and the clients that users run.

mod addresses;
mod certificate;
mod ingress;
mod secret_files;

use std::{
    env,
    ffi::OsString,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use tokio::time::timeout;
use windlass_tests::{
    Binaries, Process, START_DEADLINE, Tools, WAIT_DEADLINE, Workdir, free_port, require_programs, wait_until,
};

/// Creates the CA `ca.crt`, and defines `issue DIRECTORY SERIAL DAYS`, which writes a certificate for `localhost`.
const AUTHORITY: &str = r#"
    request() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@" 2>/dev/null; }
    [ -e ca.crt ] || request -subj /CN=public -keyout ca.key -out ca.crt
    issue() {
        mkdir -p "$1"
        request -subj /CN=api -CA ca.crt -CAkey ca.key -set_serial "$2" -days "$3" -keyout "$1/tls.key" -out "$1/tls.crt" \
            -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE
    }
"#;

/// A directory in which shell commands run, with free ports in `$API`, `$AGENTS`, `$PEERS` and `$EXTRA`.
struct Shell {
    dir: Workdir,
    variables: Vec<(&'static str, OsString)>,
}

impl Shell {
    fn new() -> Result<Self> {
        require_programs(&["curl", "openssl"])?;
        let dir = Workdir::new("settings")?;
        let programs = [Binaries::locate()?.path("windlass")?, Tools::locate()?.path("kubectl")?];
        let folders = programs.iter().filter_map(|program| Some(program.parent()?.to_owned()));
        let path = env::join_paths(folders.chain(env::split_paths(&env::var_os("PATH").unwrap_or_default())))?;
        let mut variables = vec![("PATH", path), ("HOME", dir.path().into()), ("WINDLASS_HUB_DATA", "data".into())];
        variables.extend([("KUBECONFIG", dir.join("user.kubeconfig").into()), ("NO_PROXY", "*".into())]);
        for name in ["API", "AGENTS", "PEERS", "EXTRA"] {
            variables.push((name, free_port()?.to_string().into()));
        }
        let mut shell = Self { dir, variables };
        for (name, port) in [
            ("WINDLASS_HUB_LISTEN_API", "API"),
            ("WINDLASS_HUB_LISTEN_AGENTS", "AGENTS"),
            ("WINDLASS_HUB_LISTEN_PEERS", "PEERS"),
        ] {
            shell.set(name, format!("127.0.0.1:{}", shell.get(port)));
        }
        Ok(shell)
    }

    fn get(&self, name: &str) -> String {
        let found = self.variables.iter().rfind(|(known, _)| *known == name);
        found.unwrap().1.to_string_lossy().into_owned()
    }

    fn set(&mut self, name: &'static str, value: impl Into<OsString>) {
        self.variables.push((name, value.into()));
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(self.dir.path()).env_clear().envs(self.variables.iter().cloned());
        command
    }

    /// Runs a script, and returns its stdout and stderr, in that order. Fails unless the script succeeds.
    async fn run(&self, script: &str) -> Result<String> {
        let mut command = tokio::process::Command::from(self.command(script));
        let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
        let output = timeout(WAIT_DEADLINE, running).await.with_context(|| format!("{script}: timed out"))??;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success(), "{script}: {text}");
        Ok(text)
    }

    /// Runs a script, and checks that its output contains `expected`.
    async fn expect(&self, script: &str, expected: &str) -> Result<()> {
        let text = self.run(script).await?;
        ensure!(text.contains(expected), "{script}: {expected:?} is not in:\n{text}");
        Ok(())
    }

    /// Repeats [`Self::expect`] until it succeeds.
    async fn eventually(&self, script: &str, expected: &str) -> Result<()> {
        wait_until(START_DEADLINE, script, async || self.expect(script, expected).await.map(Some)).await
    }

    fn start(&self, name: &str, line: &str) -> Result<Process> {
        Process::start(name, self.dir.path(), self.command(&format!("exec {line}")))
    }

    /// Starts the hub, and waits until kubectl finds it ready through `admin.kubeconfig`.
    async fn serve(&self) -> Result<Process> {
        let hub = self.start("hub", "windlass-hub serve")?;
        let ready = self.eventually("kubectl --kubeconfig data/admin.kubeconfig get --raw /readyz", "ok").await;
        ready.with_context(|| hub.tail())?;
        Ok(hub)
    }
}
