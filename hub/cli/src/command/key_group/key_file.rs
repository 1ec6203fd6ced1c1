//! The file with the private keys of a key group. It is an age identity file, so `sops` can use it too.
//!
//! Its comments record for which clusters the newest key was made, because a hub can be restored to an older list.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::{Context as _, Result, ensure};
use windlass_encryption::{AgeKey, encrypt_armored};
use windlass_model::{ids::Digest, sops::GroupMembership};
use windlass_sops::fingerprint;

use crate::private;

/// The maximum number of keys of one group. Each rotation adds one.
const KEYS_MAX: usize = 256;

const MEMBER_PREFIX: &str = "# member ";
const REMOVED_PREFIX: &str = "# removed ";

/// The fingerprints of clusters' age keys, by cluster name.
pub(super) type Roster = BTreeMap<String, String>;

/// The content of a key file.
pub(super) struct GroupKeys {
    /// The private keys, oldest first.
    keys: Vec<AgeKey>,
    /// The members when the newest key was made.
    pub(super) roster: Roster,
    /// The clusters that were removed since then with this file at hand.
    pub(super) removed: BTreeSet<String>,
}

impl GroupKeys {
    pub(super) fn generate(roster: Roster) -> Self {
        Self { keys: vec![AgeKey::generate()], roster, removed: BTreeSet::new() }
    }

    pub(super) fn parse(text: &str) -> Result<Self> {
        let lines = || text.lines().map(str::trim);
        let keys = lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let keys: Vec<AgeKey> = keys.map(str::parse).collect::<Result<_, _>>()?;
        ensure!(!keys.is_empty(), "it contains no key");
        let members = lines().filter_map(|line| line.strip_prefix(MEMBER_PREFIX)?.split_once(' '));
        let roster = members.map(|(name, key)| (name.to_owned(), key.to_owned())).collect();
        let removed = lines().filter_map(|line| line.strip_prefix(REMOVED_PREFIX)).map(str::to_owned).collect();
        Ok(Self { keys, roster, removed })
    }

    pub(super) fn read(path: &Path) -> Result<Self> {
        let read = || Self::parse(&fs::read_to_string(path)?);
        read().with_context(|| format!("cannot read the key file {}", path.display()))
    }

    fn identities(&self) -> String {
        self.keys.iter().map(|key| key.expose() + "\n").collect()
    }

    pub(super) fn text(&self) -> String {
        let members = self.roster.iter().map(|(name, key)| format!("{MEMBER_PREFIX}{name} {key}\n"));
        let removed = self.removed.iter().map(|name| format!("{REMOVED_PREFIX}{name}\n"));
        std::iter::once(self.identities()).chain(members).chain(removed).collect()
    }

    /// Writes a new key file, and never overwrites one.
    pub(super) fn create(&self, path: &Path) -> Result<()> {
        let written = private::create_new(path).and_then(|file| private::write(file, &self.text()));
        written.with_context(|| format!("cannot create the key file {}", path.display()))
    }

    /// Adds a key for the clusters in `roster`.
    pub(super) fn rotate(&mut self, roster: Roster) -> Result<()> {
        ensure!(self.keys.len() < KEYS_MAX, "the group has the maximum of {KEYS_MAX} keys; create a new group");
        self.keys.push(AgeKey::generate());
        (self.roster, self.removed) = (roster, BTreeSet::new());
        Ok(())
    }

    /// Replaces the key file atomically.
    pub(super) fn save(&self, path: &Path) -> Result<()> {
        let draft = path.with_added_extension("new");
        let written = private::create_draft(&draft).and_then(|file| private::write(file, &self.text()));
        written.and_then(|()| fs::rename(&draft, path)).with_context(|| format!("cannot write {}", path.display()))
    }

    pub(super) const fn generation(&self) -> usize {
        self.keys.len()
    }

    fn key(&self, generation: usize) -> Option<&AgeKey> {
        self.keys.get(generation.checked_sub(1)?)
    }

    /// Returns the public key of a generation, or an empty string if the file lacks it.
    pub(super) fn recipient(&self, generation: usize) -> String {
        self.key(generation).map(|key| key.recipient().to_string()).unwrap_or_default()
    }

    /// Returns the fingerprints of the public keys, oldest first, separated by spaces.
    pub(super) fn fingerprints(&self) -> String {
        self.keys.iter().map(|key| fingerprint(&key.recipient().to_string())).collect::<Vec<_>>().join(" ")
    }

    fn proof(&self, generation: usize, cluster: &str, recipient: &str) -> Option<String> {
        let key = Digest::of(format!("windlass key group membership {}", self.key(generation)?.expose()).as_bytes());
        Some(Digest::keyed(&key.0, format!("{cluster} {recipient}").as_bytes()).to_string())
    }

    /// Returns a cluster's copy of the keys.
    pub(super) fn wrap(&self, cluster: &str, recipient: &str) -> Result<GroupMembership> {
        Ok(GroupMembership {
            cluster_key: fingerprint(recipient),
            generation: self.generation(),
            proof: self.proof(self.generation(), cluster, recipient).unwrap_or_default(),
            wrapped: encrypt_armored(recipient, self.identities().as_bytes())?,
        })
    }

    /// Returns whether a membership was made with these keys, for this cluster and this recipient.
    pub(super) fn has_admitted(&self, membership: &GroupMembership, cluster: &str, recipient: &str) -> bool {
        self.proof(membership.generation, cluster, recipient).is_some_and(|proof| proof == membership.proof)
    }
}
