//! Tests of incidents against a real Alertmanager.

use std::{
    fs,
    process::{Child, Stdio},
};

use tempfile::TempDir;
use tokio::net::TcpListener;
use windlass_notify::services::{Incident, IncidentAction};
use windlass_test_support::{WAIT_DEADLINE, eventually};

use super::*;

struct Alertmanager {
    process: Child,
    address: String,
    _directory: TempDir,
}

impl Drop for Alertmanager {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Alertmanager {
    /// Starts a server without peers, or reports a skip.
    async fn start() -> Option<Self> {
        let (program, directory) = (skip::peer("WINDLASS_ALERTMANAGER")?, TempDir::new().unwrap());
        fs::write(directory.path().join("config.yaml"), "route: {receiver: none}\nreceivers: [{name: none}]\n")
            .unwrap();
        let address = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
        let process = Command::new(program)
            .args(["--config.file=config.yaml", "--storage.path=data", "--cluster.listen-address="])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(directory.path())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let server = Self { process, address, _directory: directory };
        eventually(WAIT_DEADLINE, "Alertmanager to listen".to_owned(), async || server.firing().await.is_some()).await;
        Some(server)
    }

    fn service(&self) -> Service {
        service("alertmanager", &json!({"targets": [self.address], "timeout": 10}))
    }

    /// Returns the installation of each alert that fires, in order.
    async fn firing(&self) -> Option<Vec<String>> {
        windlass_transport::install_crypto_provider();
        let alerts: Value =
            reqwest::get(format!("http://{}/api/v2/alerts", self.address)).await.ok()?.json().await.ok()?;
        let mut names: Vec<String> = alerts
            .as_array()?
            .iter()
            .map(|alert| alert["labels"]["installation"].as_str().unwrap().to_owned())
            .collect();
        names.sort();
        Some(names)
    }
}

fn message(installation: &str, action: IncidentAction) -> Message {
    Message {
        incident: Some(Incident { key: "backup-failed".to_owned(), action }),
        labels: [("installation".to_owned(), installation.to_owned())].into(),
        ..Message::plain("A backup has failed.")
    }
}

#[tokio::test]
async fn the_alerts_of_two_installations_outlast_a_restart_and_end_separately() {
    let Some(first) = Alertmanager::start().await else { return };
    let (sender, none, mut alerts) = (Sender::new(Addresses::default()), Certificates::new(), Vec::new());
    for open in ["live", "test"].map(|name| message(name, IncidentAction::Open)) {
        let outcome = sender.send(&delivery(&first.service(), "", &open), &none).await;
        let Outcome::Sent { state: StateChange::Set(state) } = outcome else { panic!("{outcome:?}") };
        alerts.push((open, state));
    }
    assert_eq!(first.firing().await.unwrap(), ["live", "test"]);

    drop(first);
    let server = Alertmanager::start().await.unwrap();
    let service = server.service();
    assert_eq!(sender.repeat(&service, &alerts, &none).await, SENT);
    assert_eq!(server.firing().await.unwrap(), ["live", "test"]);

    alerts[1].0 = message("test", IncidentAction::Resolve);
    let end = Delivery { state: Some(&alerts[1].1), ..delivery(&service, "", &alerts[1].0) };
    assert_eq!(sender.send(&end, &none).await, Outcome::Sent { state: StateChange::Remove });
    assert_eq!(server.firing().await.unwrap(), ["live"]);
    assert_eq!(sender.repeat(&service, &alerts, &none).await, SENT);
    assert_eq!(server.firing().await.unwrap(), ["live"]);
}

#[tokio::test]
async fn a_listing_returns_the_identities_that_end_the_alerts_of_one_installation() {
    let Some(server) = Alertmanager::start().await else { return };
    let (sender, none, service) = (Sender::new(Addresses::default()), Certificates::new(), server.service());
    let part = json!({"labels": {"incident": "", "team": "", "text": "\"a\" ä"}, "annotations": {"own": "text"}});
    let templated = Message { part: part.as_object().unwrap().clone(), ..message("live", IncidentAction::Open) };
    let mut identities = Vec::new();
    for open in [message("live", IncidentAction::Open), templated, message("live/2", IncidentAction::Open)] {
        let outcome = sender.send(&delivery(&service, "", &open), &none).await;
        let Outcome::Sent { state: StateChange::Set(state) } = outcome else { panic!("{outcome:?}") };
        identities.push(Message::as_listed(ServiceKind::Alertmanager, "any", &state));
    }
    let list = async |watched: &[(String, String)]| {
        let mut listing = Listing::new(&["live".to_owned()], None, watched.to_vec());
        sender.list_incidents(&service, &mut listing, &none).await.unwrap();
        listing.into_found()
    };
    assert_eq!(list(&identities).await.len(), 0);

    let end = message("live", IncidentAction::Resolve);
    for incident in list(&[]).await {
        assert_eq!(incident.key, "backup-failed");
        sender.send(&Delivery { state: Some(&incident.identity), ..delivery(&service, "", &end) }, &none).await;
    }
    assert_eq!(server.firing().await.unwrap(), ["live/2"]);
    assert_eq!(list(&[]).await.len(), 0);
}
