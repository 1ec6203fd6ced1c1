//! Copies container images from registries to an OCI layout, and from that layout to the registry of an air-gapped
//! site.
//!
//! The signed export contains only [`Pins`]. Every byte that is written to a layout or sent to a registry is checked
//! against a digest that is reachable from a pin, so the layout itself needs no signature.
//!
//! - [`Packer`] resolves names and writes the layout. It omits the layers that a site has confirmed.
//! - [`Delivery`] verifies the layout and pushes it. It moves no tag before all content is in the registry.
//! - [`Inventory`] records which layers the site's registry has, for the site's reports.
//! - [`ImageStore`] keeps the images of a site that has no registry, and [`RegistryListener`] serves them.
//!
//! Layers are streamed, so memory use does not depend on their size.

mod archive;
mod attachments;
mod credentials;
mod delivery;
mod digest;
mod error;
mod inventory;
mod layout;
mod manifest;
mod mirror;
mod name;
mod packer;
mod registry;
mod server;
mod source;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::{
    delivery::{Delivery, DeliverySummary},
    error::ImageError,
    inventory::Inventory,
    manifest::Platform,
    mirror::{SiteRegistry, built_in_settings, origins_of, serves_default_mirror},
    packer::{PackSummary, Packer},
    registry::RegistryOptions,
    server::RegistryListener,
    store::{Blob, CarriedImages, DiskSpace, ExportNumber, ImageStore, LastImport, Removal},
};

/// The directory of the OCI layout inside an export.
pub const LAYOUT_DIRECTORY: &str = "images";

/// The digest of each image of a site, by the image's full name.
pub type Pins = BTreeMap<String, String>;
