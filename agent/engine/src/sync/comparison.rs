//! The second stage: reads the live objects, compares them with the manifests, and determines their health.
//!
//! | module | part | responsibility |
//! |---|---|---|
//! | `observe` | `Observer` | API discovery, and requests for live objects |
//! | `bundles` | `Bundles` | manifests, and their comparison with the cluster |
//! | `compare`, `bundle_objects` | | the comparison of one bundle, and the live objects inside and outside it |
//! | `pair`, `verdict`, `findings` | | the comparison of one resource, and its result |
//! | `baselines` | `Baselines` | the differences that the API server makes to manifests |
//! | `rechecks` | `Rechecks` | the next check of whether the cause of each such difference has ended |
//! | `namespace`, `placement` | | the destination namespace, and releases that change it or its metadata |
//! | `pods`, `endpoints`, `pod_list` | `PodChecks` | the Pods of unhealthy workloads and of Services |
//! | `view` | | read access to the inputs, bundles, live objects and Pods, and the health that follows from them |

pub(super) mod baselines;
mod bundle_objects;
pub(super) mod bundles;
pub(super) mod compare;
mod endpoints;
pub(super) mod findings;
pub(super) mod finished_jobs;
pub(super) mod generated;
pub(super) mod namespace;
pub(super) mod observe;
pub(super) mod pair;
pub(super) mod placement;
pub(super) mod pod_list;
pub(super) mod pods;
pub(super) mod rechecks;
mod verdict;
pub(super) mod view;
