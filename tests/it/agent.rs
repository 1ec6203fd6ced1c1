//! Tests the agent's Kubernetes client against a real API server, and complete agents against a fake hub.

mod differences;
mod embedded;
mod hub;
mod lifecycle;
mod manifests;
mod memory;
mod platforms;
mod port;
mod versions;
mod wrong_kubeconfig;
