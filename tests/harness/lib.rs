//! The end-to-end test harness, which runs the Windlass binaries against real external services.
//!
//! A test is a `#[test]` function that returns [`scenario`]`(async { ... })`. It can use:
//! - [`ControlPlane`]: a real Kubernetes control plane (kube-apiserver, etcd, kube-controller-manager, and kwok as the
//!   node);
//! - [`ArgoCdInstallation`]: the real Argo CD;
//! - [`GitServer`] and [`GitRepo`]: a smart HTTP Git server, and a work tree that pushes to it;
//! - [`OciRegistry`]: a password-protected OCI registry;
//! - [`S3Server`]: an S3-compatible server that checks signatures;
//! - [`IdentityProvider`]: an OpenID Connect provider;
//! - [`Process`]: a child process with a log, which can be killed and restarted;
//! - [`Binaries`] and [`Tools`]: the paths of the Windlass binaries and of the external tools;
//! - [`wait_until`]: polling with a timeout;
//! - [`skip`]: reporting of skipped tests.
//!
//! Files are stored in a temporary [`Workdir`]. Each service stops when its value is dropped or the test process dies.
//! `WINDLASS_KEEP=1` keeps the files. All services use only the loopback interface.

mod argocd;
mod binaries;
mod git;
pub mod keys;
mod kubectl;
mod oidc;
mod plane;
pub mod power;
mod registry;
mod s3;
pub mod skip;
mod tools;

pub use crate::argocd::{ArgoCdInstallation, ArgoCdOptions};
pub use crate::binaries::Binaries;
pub use crate::git::{Access, GitRepo, GitServer};
pub use crate::kubectl::Kubectl;
pub use crate::oidc::IdentityProvider;
pub use crate::plane::ControlPlane;
pub use crate::registry::{OciRegistry, TlsIdentity};
pub use crate::s3::S3Server;
pub use crate::tools::{Tools, UNSUPPORTED, built, require_programs, scenario, workspace_root};
pub use windlass_chaos::host::{Process, START_DEADLINE, Signal, WAIT_DEADLINE, Workdir, free_port, wait_until};
