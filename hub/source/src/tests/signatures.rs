//! Tests of signature verification, with commits and tags that Git and GnuPG have signed.

use std::{fs, sync::Arc};

use windlass_model::{repository_settings::gpg_keys::PublicKey as _, sources::SignatureRequirement};

use super::{
    fixture::{Behaviour, Server, Work, start},
    keys::Gpg,
    skip,
};
use crate::{GpgKey, Keyring, Repository, Sources};

struct Signed {
    work: Work,
    gpg: Gpg,
    server: Server,
    repository: Repository,
    sources: Sources,
    is_strict: bool,
    _dir: tempfile::TempDir,
}

impl Signed {
    async fn new(is_strict: bool) -> Self {
        let (work, gpg, (_dir, sources)) = (Work::new(), Gpg::new().unwrap(), start());
        work.git(&["config", "gpg.program", &gpg.program().unwrap()]);
        let server = Server::start(work.dir.path()).await;
        Self { work, gpg, repository: server.repository(), server, sources, is_strict, _dir }
    }

    fn commit(&self, key: &str, message: &str) {
        self.work.git(&["commit", "--allow-empty", &format!("-S{key}"), "-m", message]);
    }

    fn configure(&self, line: &str) {
        fs::write(self.gpg.home.path().join("gpg.conf"), line).unwrap();
    }

    async fn expect(&self, revision: &str, listed: &str, words: &str) {
        let keyring = Arc::new(Keyring::new(vec!["junk".to_owned(), self.gpg.run("--armor --export").unwrap()]));
        let commit = self.sources.resolve(&self.repository, revision).await.unwrap();
        let demand = SignatureRequirement { is_strict: self.is_strict, keys: vec![listed.to_owned()] };
        let verdict = self.sources.verify(&self.repository, revision, &commit, demand, &keyring).await;
        let verdict = verdict.map_or_else(|error| error.to_string(), |()| "good".to_owned());
        assert!(verdict.contains(words), "{revision}: {words}: {verdict}");
    }
}

#[tokio::test]
async fn a_commit_needs_a_listed_key_that_is_valid() {
    if !skip::has_program("gpg") {
        return;
    }
    let it = Signed::new(false).await;
    for algorithm in ["ed25519", "rsa2048", "nistp256"] {
        let key = it.gpg.key(algorithm, &format!("{algorithm} sign 1y")).unwrap();
        it.commit(&key, "change");
        it.expect("main", &key[24..], "good").await;
    }
    let ann = it.gpg.key("ann", "ed25519 cert never").unwrap();
    it.expect("main", &ann, "is not one of the signature keys").await;
    it.gpg.run(&format!("--quick-add-key {ann} rsa2048 sign")).unwrap();
    it.configure("digest-algo SHA1");
    it.commit(&ann, "weak");
    it.expect("main", &ann, "insecure hash").await;
    it.configure("");
    it.commit(&ann, "by a subkey");
    it.expect("main", &ann, "good").await;

    it.work.write("changed", it.work.git(&["cat-file", "commit", "HEAD"]).replace("a subkey", "another"));
    it.work.git(&["branch", "changed", it.work.git(&["hash-object", "-wt", "commit", "changed"]).trim()]);
    it.expect("changed", &ann, "does not match its content").await;

    let export = |it: &Signed| {
        GpgKey::parse(it.gpg.run(&format!("--armor --export {ann}")).unwrap().as_bytes()).unwrap().remove(0)
    };
    let before = export(&it);
    let file = it.gpg.home.path().join("input");
    fs::write(&file, "key 1\nrevkey\ny\n0\n\ny\nsave\n").unwrap();
    it.gpg.run(&format!("--command-file {} --edit-key {ann}", file.display())).unwrap();
    it.expect("main", &ann, "is revoked").await;
    assert!(before.drops_revocation(&export(&it)) && !export(&it).drops_revocation(&before));

    it.configure("faked-system-time 20200101T000000!");
    let (old, bob) = (it.gpg.key("old", "ed25519 sign 1y").unwrap(), it.gpg.key("bob", "ed25519 sign never").unwrap());
    it.commit(&old, "long ago");
    it.expect("main", &old, "which has expired").await;
    it.configure("faked-system-time 20200102T000000!\ndefault-sig-expire 1d");
    it.commit(&bob, "for a day");
    it.expect("main", &bob, "signature that has expired").await;
    let revocation = fs::read_to_string(it.gpg.home.path().join(format!("openpgp-revocs.d/{bob}.rev"))).unwrap();
    fs::write(&file, revocation.replace(":-----", "-----")).unwrap();
    it.gpg.run(&format!("--import {}", file.display())).unwrap();
    it.expect("main", &bob, "is revoked").await;
    assert!(GpgKey::parse(it.gpg.run(&format!("--armor --export-secret-keys {bob}")).unwrap().as_bytes()).is_err());
    it.gpg.run(&format!("--yes --delete-secret-and-public-key {bob}")).unwrap();
    it.expect("main", &bob, "is not in argocd-gpg-keys-cm").await;
}

#[tokio::test]
async fn an_annotated_tag_is_verified_by_its_own_signature() {
    if !skip::has_program("gpg") {
        return;
    }
    let mut it = Signed::new(false).await;
    let (ann, unsigned) = (it.gpg.key("ann", "ed25519").unwrap(), it.work.head());
    it.work.git(&["tag", "-u", &ann, "-m", "signed", "v1.0.0"]);
    it.commit(&ann, "signed");
    it.work.git(&["tag", "light"]);
    it.work.git(&["tag", "-am", "plain", "plain"]);
    for repository in [it.server.repository(), it.work.local()] {
        (it.repository, it.is_strict) = (repository, false);
        for (revision, words) in [
            (unsigned.as_str(), "is not signed"),
            ("v1.0.0", "good"),
            ("1.x", "good"),
            ("light", "good"),
            ("plain", "the tag of"),
        ] {
            it.expect(revision, &ann, words).await;
        }
        it.is_strict = true;
        it.expect("v1.0.0", &ann, "is not signed").await;
    }
}

#[tokio::test]
async fn strict_mode_verifies_history_up_to_seal_commits() {
    if !skip::has_program("gpg") {
        return;
    }
    for behaviour in [Some(Behaviour::Serve), Some(Behaviour::Without(&["multi_ack_detailed"])), None] {
        let mut it = Signed::new(true).await;
        match behaviour {
            Some(behaviour) => it.server.behave(behaviour),
            None => it.repository = it.work.local(),
        }
        let [ann, bob] = ["ann", "bob"].map(|name| it.gpg.key(name, "ed25519").unwrap());
        let unsigned = it.work.head();
        it.commit(&ann, "Argocd-gpg-seal: only a subject");
        it.expect("main", &ann, &format!("commit {unsigned}, in the history")).await;
        it.commit(&bob, "seal\n\nArgocd-gpg-seal: by an unlisted key");
        it.commit(&ann, "more");
        it.expect("main", &ann, "is not one of the signature keys").await;
        it.commit(&ann, "seal\n\nArgocd-gpg-seal: reviewed");
        it.work.git(&["checkout", "-qb", "early", unsigned.as_str()]);
        it.commit(&ann, "on a branch that bypasses the seal");
        it.work.git(&["checkout", "-q", "main"]);
        it.work.git(&["merge", &format!("-S{ann}"), "-m", "merge", "early"]);
        it.expect("main", &ann, "good").await;
        let between = it.work.commit_all();
        it.commit(&ann, "on top");
        it.expect("main", &ann, &format!("commit {between}, in the history")).await;
    }
}
