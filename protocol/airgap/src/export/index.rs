//! The signed index of one site, and the rules by which the site accepts it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use windlass_formats::time::Millis;
use windlass_model::ids::{Digest, Epoch, Generation};
use windlass_protocol::{
    history::{History, HistoryMark},
    message::Delta,
};
use windlass_transport::identity::{IdentityError, KeyMaterial, RootPin, SubjectKey, TrustBundle};

use super::{BlobEntry, Refusal, text};

/// The maximum size of one site's index.
pub const INDEX_BYTES_MAX: usize = 64 << 20;
/// The purpose of the signature, which keeps it from being valid for another kind of file.
const PURPOSE: &str = "export index";
const SIGNATURE: &str = "\nsignature: ";
const ITEM: &str = "the site's index";

/// The position of an export among all exports of a hub cluster. A later export has a greater order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExportOrder {
    /// The hubs' epoch, which a restore increases.
    pub epoch: Epoch,
    /// The number of commands that the hubs had applied. Every export is itself a command.
    pub sequence: u64,
}

impl fmt::Display for ExportOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.sequence)
    }
}

/// The whole desired state of one site, and the blobs that it needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteIndex {
    /// The name of the Cluster.
    pub cluster: String,
    pub cluster_uid: String,
    /// The digest of the public key of the site's agent.
    pub agent_key: Digest,
    pub order: ExportOrder,
    /// The hub's time, for display only.
    pub created_at: Millis,
    /// The sequence number of the site's report that confirmed the omitted blobs, or 0 if there is no report.
    pub report: u64,
    /// The certificate of the signing hub's issuer, followed by its root and all earlier roots, in PEM.
    pub chain: String,
    /// The root certificates that the site trusts after the import, in PEM.
    pub roots: String,
    /// The addresses of the hubs, for a site that gets a link later.
    pub hubs: Vec<String>,
    /// The content of the rules document.
    pub rules: String,
    /// All assignments and tombstones, as one complete delta from generation zero.
    pub desired: Delta,
    /// The blobs that the export contains.
    pub blobs: BTreeMap<Digest, BlobEntry>,
    /// The blobs that the desired state needs and that the export omits.
    pub omitted: BTreeSet<Digest>,
    /// The digest of each container image that the export contains, by image name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, String>,
    /// The hubs' history of the site's desired state. Older hubs send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
    /// The digest of the agent's binary that the export carries for an upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_binary: Option<Digest>,
}

/// The root certificates that a site trusts.
#[derive(Clone, Copy, Debug)]
pub enum Anchor<'a> {
    /// The pin that the site was given before its first import.
    Pin(RootPin),
    /// The roots from the site's latest import or session.
    Roots(&'a TrustBundle),
}

/// The identity and the progress of the site that verifies an index.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    pub anchor: Anchor<'a>,
    /// The digest of the agent's public key.
    pub agent_key: Digest,
    /// The name of the Cluster that the agent has enrolled for or requested, if it has one.
    pub cluster: Option<&'a str>,
    /// The UID of the site's Cluster, or `None` before enrolment.
    pub cluster_uid: Option<&'a str>,
    /// The order of the latest export that the site imported.
    pub imported: Option<ExportOrder>,
    /// The desired state on the site's disk. It is newer than `imported` if the site has had a link since.
    pub desired: (Epoch, Generation),
}

impl SiteIndex {
    /// Returns the text of the index file, signed with the key of the first certificate in `chain`.
    pub fn sign(&self, issuer: &KeyMaterial) -> Result<String, IdentityError> {
        // Serializing maps with string keys cannot fail.
        let json = serde_json::to_string_pretty(self).unwrap_or_default();
        let signature = STANDARD.encode(issuer.sign(PURPOSE, json.as_bytes())?);
        Ok(text::wrap(&format!("{json}{SIGNATURE}{signature}")))
    }

    /// Parses an index file without checking its signature. Use the result only to locate and count blobs.
    pub fn unverified(text: &str) -> Result<Self, Refusal> {
        parse(text).map(|(index, _, _)| index)
    }

    /// Parses an index file, and returns it only if `site` may import it.
    pub fn verify(text: &str, site: &Site<'_>) -> Result<Self, Refusal> {
        let index = Self::authenticate(text, site)?;
        index.check_order(site).map(|()| index)
    }

    /// Parses an index file, and returns it only if the site's own hubs made it for the site, however long ago.
    pub fn authenticate(text: &str, site: &Site<'_>) -> Result<Self, Refusal> {
        let (index, json, signature) = parse(text)?;
        if !site.anchor.issuer(&index.chain)?.verify(PURPOSE, json.as_bytes(), &signature) {
            return Err(Refusal::Forged);
        }
        if index.agent_key != site.agent_key || site.cluster.is_some_and(|name| name != index.cluster) {
            return Err(Refusal::Foreign { sites: index.cluster });
        }
        if let Some(enrolled) = site.cluster_uid.filter(|uid| *uid != index.cluster_uid) {
            let (cluster, uid) = (index.cluster, index.cluster_uid);
            return Err(Refusal::OtherCluster { cluster, uid, enrolled: enrolled.to_owned() });
        }
        Ok(index)
    }

    /// Checks that the index is newer than the site's desired state.
    pub fn check_order(&self, site: &Site<'_>) -> Result<(), Refusal> {
        let order = self.order;
        if site.imported == Some(order) {
            return Err(Refusal::Replayed { order });
        }
        if site.imported > Some(order) || site.desired > (self.desired.epoch, self.desired.to) {
            return Err(Refusal::Older { order });
        }
        Ok(())
    }

    /// Checks that the hubs know the desired state with the site's mark. Otherwise the export could undo it.
    pub fn check_history(&self, mark: Option<HistoryMark>) -> Result<(), Refusal> {
        match self.history.as_ref().zip(mark.filter(|mark| mark.epoch == self.desired.epoch)) {
            Some((history, mark)) if !history.contains(&mark) => Err(Refusal::OtherHistory { order: self.order }),
            _ => Ok(()),
        }
    }

    /// Checks that the site has every blob that the export omits.
    pub fn check_omitted(&self, mut is_present: impl FnMut(Digest) -> bool) -> Result<(), Refusal> {
        let mut missing = self.omitted.iter().copied().filter(|digest| !is_present(*digest));
        match missing.next() {
            Some(first) => Err(Refusal::MissingBlobs { count: missing.count() + 1, first }),
            None => Ok(()),
        }
    }
}

impl Anchor<'_> {
    /// Returns the key of the issuer at the start of `chain`, if it descends from a trusted root.
    fn issuer(self, chain: &str) -> Result<SubjectKey, Refusal> {
        let damaged = |error: IdentityError| Refusal::damaged(ITEM, error);
        let (pins, chain) = match self {
            Self::Pin(pin) => (vec![pin], chain.to_owned()),
            // Hubs that rotated the root before they kept earlier roots send only the cross-signed certificate.
            Self::Roots(roots) => (roots.pins().map_err(damaged)?, format!("{chain}\n{}", roots.pem())),
        };
        SubjectKey::of_issuer(&chain, &pins).map_err(damaged)?.ok_or_else(|| {
            let pins: Vec<String> = pins.iter().map(RootPin::to_string).collect();
            Refusal::Untrusted { trusted: pins.join(", ") }
        })
    }
}

/// Returns the index, its signed JSON and its signature.
fn parse(text: &str) -> Result<(SiteIndex, &str, Vec<u8>), Refusal> {
    let body = text::body(ITEM, text)?;
    let (json, signature) = body.rsplit_once(SIGNATURE).ok_or_else(|| Refusal::damaged(ITEM, "it is not signed"))?;
    let signature = STANDARD.decode(signature).map_err(|error| Refusal::damaged(ITEM, error))?;
    let index = serde_json::from_str(json).map_err(|error| Refusal::damaged(ITEM, error))?;
    Ok((index, json, signature))
}
