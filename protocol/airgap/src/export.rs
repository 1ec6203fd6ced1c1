//! The export: the desired state of one or more air-gapped sites, as a directory that is carried to them.
//!
//! ```text
//! contents.txt      the sites and the parts; written last, so an export without it is incomplete
//! sites/NAME.index  one site's whole desired state and the digests of its blobs, signed by a hub
//! parts/NNNN.part   the blobs of all sites, compressed, each stored once; Secrets are encrypted to their site
//! windlass-agent    optionally, an agent's binary, whose digest is in the indexes
//! ```
//!
//! Invariant: a site accepts only an index that its own hubs signed for its own key and that is newer than its desired
//! state, and only blobs whose stored bytes that index names. No check reads a clock. The unsigned files only locate
//! data, so a change to them can cause a [`Refusal`] but never different content.

mod blob;
mod contents;
mod index;
mod reader;
mod refusal;
mod text;
mod transfer;
mod writer;

pub(crate) use self::reader::locate;
pub use self::{
    blob::{BlobEntry, PackError},
    index::{Anchor, ExportOrder, INDEX_BYTES_MAX, Site, SiteIndex},
    reader::Export,
    refusal::Refusal,
    text::{FORMAT_VERSION, FORMATS_FACT, reads_format},
    transfer::{ExportPreview, ExportRequest, Frame, FrameDecoder, TransferError},
    writer::{ExportWriter, PART_BYTES_MAX, WriteError},
};

#[cfg(test)]
mod tests;
