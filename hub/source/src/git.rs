//! Git repositories: mirrors on disk, fetching, references, trees and signatures.

pub(crate) mod ancestry;
pub(crate) mod authorship;
pub(crate) mod backend;
pub(crate) mod check;
pub(crate) mod checkout;
pub(crate) mod fetch;
pub(crate) mod lazy_fetch;
pub(crate) mod lfs;
pub(crate) mod listing;
pub(crate) mod local;
pub(crate) mod mirror;
pub(crate) mod object_cache;
pub(crate) mod old_protocol;
pub(crate) mod reference;
pub(crate) mod resolve;
pub(crate) mod signatures;
pub(crate) mod submodule;
pub(crate) mod tree;
