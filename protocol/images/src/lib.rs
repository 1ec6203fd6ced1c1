//! Copies container images between registries and OCI layouts.
