//! Runs Mailpit, a real SMTP server with an HTTP API for the mails that it received.

use std::{
    fs,
    process::{Child, Command, Stdio},
};

use serde_json::Value;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use windlass_test_support::{WAIT_DEADLINE, eventually};

use super::{openssl, skip};
use crate::Certificates;

/// The options with which the SMTP listener offers TLS.
pub(super) const SMTP_TLS: &str = "--smtp-tls-cert server.pem --smtp-tls-key server.key";

pub(super) struct Mailpit {
    process: Child,
    pub(super) smtp_port: u16,
    pub(super) http_port: u16,
    /// The CA of the server's certificate, which is valid for 127.0.0.1.
    pub(super) certificates: Certificates,
    _directory: TempDir,
}

impl Drop for Mailpit {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Mailpit {
    /// Starts a server, or reports a skip. `options` can use the file `logins`, with the user `robot:word`.
    pub(super) async fn start(options: &str) -> Option<Self> {
        let program = skip::peer("WINDLASS_MAILPIT").filter(|_| skip::has_program("openssl"))?;
        let directory = TempDir::new().unwrap();
        let path = directory.path();
        let new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2";
        openssl(path, &format!("{new} -subj /CN=ca -keyout ca.key -out ca.pem"));
        let server = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1 -CA ca.pem -CAkey ca.key";
        openssl(path, &format!("{new} -subj /CN=mail -keyout server.key -out server.pem {server}"));
        fs::write(path.join("logins"), "robot:word\n").unwrap();
        let certificates = [("127.0.0.1".to_owned(), fs::read_to_string(path.join("ca.pem")).unwrap())].into();
        let listeners = [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await];
        let [smtp_port, http_port] = listeners.map(|listener| listener.unwrap().local_addr().unwrap().port());
        let process = Command::new(program)
            .args(["--disable-version-check", "--smtp-disable-rdns", "--database", "mail.db"])
            .args(["--smtp", &format!("127.0.0.1:{smtp_port}"), "--listen", &format!("127.0.0.1:{http_port}")])
            .args(options.split_whitespace())
            .current_dir(path)
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let mut mailpit = Self { process, smtp_port, http_port, certificates, _directory: directory };
        mailpit.wait_until_listening().await;
        Some(mailpit)
    }

    async fn wait_until_listening(&mut self) {
        for port in [self.smtp_port, self.http_port] {
            eventually(WAIT_DEADLINE, format!("Mailpit to listen on port {port}"), async || {
                assert_eq!(self.process.try_wait().unwrap(), None, "Mailpit exited");
                TcpStream::connect(("127.0.0.1", port)).await.is_ok()
            })
            .await;
        }
    }

    async fn get(&self, path: &str) -> Value {
        windlass_transport::install_crypto_provider();
        reqwest::get(format!("http://127.0.0.1:{}/api/v1/{path}", self.http_port)).await.unwrap().json().await.unwrap()
    }

    /// Returns the received mails, oldest first, each with its `Headers`.
    pub(super) async fn mails(&self) -> Vec<Value> {
        let mut mails = Vec::new();
        for summary in self.get("messages").await["messages"].as_array().unwrap().iter().rev() {
            let path = format!("message/{}", summary["ID"].as_str().unwrap());
            let mut mail = self.get(&path).await;
            mail["Headers"] = self.get(&format!("{path}/headers")).await;
            mails.push(mail);
        }
        mails
    }
}
