//! The errors of copying images.

use windlass_formats::command;

use std::{
    io,
    path::{Path, PathBuf},
};

/// A failure to copy an image.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("invalid {subject} {value:?}: expected {expected}")]
    Invalid { subject: &'static str, value: String, expected: &'static str },
    #[error("failed to access {}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error("{} is damaged: its content does not match its digest. Copy the export again", path.display())]
    Damaged { path: PathBuf },
    #[error("the line endings of {} were changed to CRLF. Change them back to LF, or copy the export in binary mode", path.display())]
    LineEndings { path: PathBuf },
    #[error("{} is missing. Copy the export again, including its directory of images", path.display())]
    Incomplete { path: PathBuf },
    #[error(
        "{digest} is neither in the export nor in the site's registry. Copy the export again, or create one with --full"
    )]
    Missing { digest: String },
    #[error(
        "the images need {needed} bytes of free space at {}, but the disk has {free}. Free some space, and run the \
         command again",
        path.display()
    )]
    NoSpace { path: PathBuf, needed: u64, free: u64 },
    #[error("{digest} changed while it was stored. Run one command at a time, and run this one again")]
    Upload { digest: String },
    #[error("{} is damaged. Delete it, and import the last export with images again, or a new one", path.display())]
    Catalog { path: PathBuf },
    #[error("the registry has lost its tags, so it keeps all layers until a new export with images is imported")]
    LostCatalog,
    #[error("failed to get the credentials for {registry}: {reason}")]
    Credentials { registry: String, reason: String },
    #[error("failed to create the registry client: {0}")]
    Client(String),
    #[error("the connection to the registry {registry} failed: {reason}")]
    Connection { registry: String, reason: String },
    #[error(
        "the registry {registry} denied access to {repository} ({reason}). Check the name. If the credentials are \
         missing or wrong, log in with `{}` or set DOCKER_CONFIG to a directory with a config.json",
        command!("docker login {}", .registry)
    )]
    Denied { registry: String, repository: String, reason: String },
    #[error("the registry {registry} responded with status {status}: {message}")]
    Status { registry: String, status: u16, message: String },
    #[error(
        "the registry {registry} limits requests (status 429), and accepts the next one in {seconds} seconds. Run the \
         command again then, or log in with `{}`",
        command!("docker login {}", .registry)
    )]
    Limited { registry: String, seconds: u64 },
    #[error("the registry {registry} sent an invalid response: {reason}")]
    Response { registry: String, reason: String },
    #[error("unsupported manifest {digest}: {reason}")]
    Manifest { digest: String, reason: String },
    #[error("none of the image's platforms ({available}) is selected. Change --platform")]
    NoPlatform { available: String },
    #[error(
        "cannot use the image archive {}: {reason}. Pass an OCI layout with full image names, as a directory or an \
         uncompressed tar file, and select the platforms that it contains with --platform",
        path.display()
    )]
    Archive { path: PathBuf, reason: String },
    #[error("image {name}: {cause}")]
    Image { name: String, cause: Box<Self> },
}

impl ImageError {
    pub(crate) fn file(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |cause| Self::File { path, cause }
    }

    pub(crate) fn in_image(self, name: &str) -> Self {
        Self::Image { name: name.to_owned(), cause: Box::new(self) }
    }
}
