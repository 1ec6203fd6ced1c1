//! The files that are carried to and from air-gapped sites.
//!
//! # Exports
//!
//! `Exporter` builds one site's share of an export from one state. It streams the blobs first and the signed index
//! last, because the index contains the hashes of their compressed and encrypted bytes. The CLI only stores them, with
//! `ExportWriter`, and never sees a Secret.
//!
//! `SiteIndex::verify` and `BlobEntry::open` make every decision about trust. They use no files, so an agent in a Pod
//! can verify data that a command outside it has read.
//!
//! The index contains only the digest of each image. `Packer` runs in the CLI, and `Delivery` in the import command.
//! Both check every byte against a digest that is reachable from the index.
//!
//! # Reports
//!
//! An air-gapped agent's `Journal` takes the receipts that a hub would get, and measures how long each release has been
//! healthy. `windlass-agent report` signs it as a `SiteReport`.
//!
//! `import_report` verifies the signature and proposes the report in parts. `State::apply` handles its receipts like
//! those of a session, and keeps the rest in the cluster's `AirGapRecord`. The rollout rules read the site's durations
//! in place of the hub's clock (`hub/rollout/src/pass/sites.rs`).
//!
//! # Support bundles
//!
//! `SupportBundle` packs the files that the CLI or an agent has collected, and masks credentials in them.

pub mod export;
pub mod kit;
pub mod report;
pub mod support;
