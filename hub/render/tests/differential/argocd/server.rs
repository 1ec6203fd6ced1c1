//! Argo CD's repo-server with its Redis and one Git repository, all in a temporary directory and on loopback.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{BufRead as _, BufReader, Read},
    net::TcpListener,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex, mpsc},
    thread,
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    Outcome,
    applications::{API_VERSIONS, Application, BUILD_OPTIONS, PROJECT},
    protobuf,
};
use crate::{differential::write, skip};

const LOOPBACK: &str = "127.0.0.1";
/// The timeout for a server to start, and for each response.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The paths of the binaries that the comparison needs.
pub(super) struct Peers {
    argocd: PathBuf,
    redis: PathBuf,
    helm: PathBuf,
    kustomize: PathBuf,
}

impl Peers {
    pub(super) fn find() -> Option<Self> {
        let find = |variable| skip::peer(variable).map(|path| fs::canonicalize(path).expect(variable));
        Some(Self {
            argocd: find("WINDLASS_ARGOCD").filter(|_| skip::has_program("curl"))?,
            redis: find("WINDLASS_REDIS")?,
            helm: find("WINDLASS_HELM")?,
            kustomize: find("WINDLASS_KUSTOMIZE")?,
        })
    }
}

/// A process that is killed when it is dropped.
struct Process {
    child: Child,
    log: Arc<Mutex<String>>,
}

impl Process {
    /// Starts a server and waits until it logs a line that contains `ready`.
    fn start(command: &mut Command, ready: &'static str) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the server starts");
        let (log, (sender, is_ready)) = (Arc::new(Mutex::new(String::new())), mpsc::channel());
        let outputs: [Box<dyn Read + Send>; 2] =
            [Box::new(child.stdout.take().expect("piped")), Box::new(child.stderr.take().expect("piped"))];
        for output in outputs {
            let (log, sender) = (Arc::clone(&log), sender.clone());
            thread::spawn(move || {
                for line in BufReader::new(output).lines().map_while(Result::ok) {
                    log.lock().expect("not poisoned").extend([line.as_str(), "\n"]);
                    if line.contains(ready) {
                        let _ = sender.send(());
                    }
                }
            });
        }
        drop(sender);
        let process = Self { child, log };
        assert!(is_ready.recv_timeout(TIMEOUT).is_ok(), "{command:?} did not start:\n{}", process.log());
        process
    }

    fn log(&self) -> String {
        self.log.lock().expect("not poisoned").clone()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(super) struct RepoServer {
    /// The URL of the repository.
    pub(super) repository: String,
    pub(super) commit: String,
    port: String,
    server: Process,
    _redis: Process,
    directory: TempDir,
}

impl RepoServer {
    pub(super) fn start(peers: &Peers, files: &BTreeMap<String, String>) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let home = directory.path();
        let commit = commit(home, files);
        for name in ["bin", "plugins", "tls", "ssh", "tmp"] {
            fs::create_dir(home.join(name)).expect("a directory is made");
        }
        for (name, program) in [("helm", &peers.helm), ("kustomize", &peers.kustomize)] {
            symlink(program, home.join("bin").join(name)).expect("a link is made");
        }
        let listeners = [(); 3].map(|()| TcpListener::bind((LOOPBACK, 0)).expect("a free port"));
        let [redis_port, port, metrics_port] = listeners.map(|it| it.local_addr().expect("bound").port().to_string());
        let mut redis = isolated(&peers.redis, home);
        redis.args(["--bind", LOOPBACK, "--port", &redis_port, "--save", "", "--appendonly", "no"]);
        let redis = Process::start(&mut redis, "Ready to accept connections");
        let mut server = isolated(&peers.argocd, home);
        server
            .args(["--address", LOOPBACK, "--port", &port, "--disable-tls"])
            .args(["--metrics-address", LOOPBACK, "--metrics-port", &metrics_port])
            .args(["--redis", &format!("{LOOPBACK}:{redis_port}")])
            .envs([("ARGOCD_BINARY_NAME", "argocd-repo-server"), ("ARGOCD_GPG_ENABLED", "false")])
            .env("ARGOCD_ASK_PASS_SOCK", home.join("askpass.sock"))
            .env("ARGOCD_PLUGINSOCKFILEPATH", home.join("plugins"))
            .env("ARGOCD_TLS_DATA_PATH", home.join("tls"))
            .env("ARGOCD_SSH_DATA_PATH", home.join("ssh"))
            .env("TMPDIR", home.join("tmp"));
        let server = Process::start(&mut server, "argocd-repo-server is listening on");
        let repository = format!("file://{}", home.join("repository").display());
        Self { repository, commit, port, server, _redis: redis, directory }
    }

    pub(super) fn log(&self) -> String {
        self.server.log()
    }

    /// Calls `GenerateManifest`. curl is the gRPC client, since a unary call is one HTTP/2 request.
    pub(super) fn render(&self, application: &Application, source: &Value) -> Outcome {
        let mut source = source.clone();
        source["repoURL"] = json!(self.repository);
        source["targetRevision"] = json!(self.commit);
        let request = json!({
            "repo": {"repo": self.repository}, "revision": self.commit, "noCache": true, "applicationSource": source,
            "appName": application.instance_name, "namespace": application.namespace, "projectName": PROJECT,
            "kubeVersion": application.kube_version, "apiVersions": API_VERSIONS,
            "kustomizeOptions": {"buildOptions": BUILD_OPTIONS},
        });
        let message = protobuf::encode(protobuf::MANIFEST_REQUEST, &request);
        let length = u32::try_from(message.len()).expect("a small request").to_be_bytes();
        let home = self.directory.path();
        fs::write(home.join("request"), [[0].as_slice(), &length, &message].concat()).expect("the request is written");
        let output = isolated(Path::new("curl"), home)
            .args(["--silent", "--show-error", "--http2-prior-knowledge", "--max-time", &TIMEOUT.as_secs().to_string()])
            .args(["--header", "content-type: application/grpc", "--header", "te: trailers"])
            .args(["--data-binary", "@request", "--dump-header", "headers"])
            .arg(format!("http://{LOOPBACK}:{}/repository.RepoServerService/GenerateManifest", self.port))
            .output()
            .expect("curl runs");
        // Skip the gRPC compression flag and length prefix.
        let Some(response) = output.stdout.get(5..) else {
            let headers = fs::read_to_string(home.join("headers")).unwrap_or_default();
            let error = headers.lines().find_map(|line| line.strip_prefix("grpc-message: "));
            let stderr = String::from_utf8_lossy(&output.stderr);
            return Err(error.unwrap_or_else(|| panic!("no response: {stderr}\n{}", self.log())).to_owned());
        };
        let parse = |text: String| serde_json::from_str(&text).expect("a manifest is JSON");
        Ok((protobuf::strings(response, 6).concat(), protobuf::strings(response, 1).into_iter().map(parse).collect()))
    }
}

/// Returns a command that inherits no proxy, kubeconfig or other setting of the user.
fn isolated(program: &Path, home: &Path) -> Command {
    let path = format!("{}:{}", home.join("bin").display(), env::var("PATH").unwrap_or_default());
    let mut command = Command::new(program);
    command.env_clear().env("PATH", path).env("HOME", home).current_dir(home).stdin(Stdio::null());
    command
}

/// Commits the files to `home/repository` and returns the commit.
fn commit(home: &Path, files: &BTreeMap<String, String>) -> String {
    write(&home.join("repository"), files);
    let git = |arguments: &[&str]| {
        let mut git = isolated(Path::new("git"), home);
        git.args(["-C", "repository", "-c", "user.name=Test", "-c", "user.email=test@example.com"]);
        let output = git.args(arguments).output().expect("git runs");
        assert!(output.status.success(), "git {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    git(&["init"]);
    git(&["add", "--all"]);
    git(&["commit", "--message", "Add the sources"]);
    git(&["rev-parse", "HEAD"])
}
