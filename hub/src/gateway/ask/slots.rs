//! Divides the concurrent requests to one agent between the projects on its cluster.

use windlass_formats::fair::{Contention, FairPermit, FairPool};
use windlass_hub_core::{ObjectKey, State};
use windlass_model::ids::NamespacedName;
use windlass_protocol::{
    ask::{AskError, AskFailure, AskRequest, CONCURRENT_REQUESTS_MAX, FOLLOWS_MAX},
    terminal::TERMINALS_MAX,
};

/// The project that a request is for.
#[derive(Clone, Debug)]
pub(super) struct Requester {
    /// Empty for the hub's own requests.
    project: String,
    contention: Contention,
}

/// The slots of one agent session. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct RequestSlots {
    all: FairPool,
    follows: FairPool,
    terminals: FairPool,
}

impl Requester {
    pub(super) fn of(state: &State, cluster: &str, request: &AskRequest) -> Self {
        let project = |name: &NamespacedName| state.object(&ObjectKey::application(name)).map(|it| it.project());
        let contention = Contention::among(state.assignments_of(cluster).filter_map(|(name, _)| project(name)));
        Self {
            project: request.of().and_then(|of| project(&of.application)).unwrap_or_default().to_owned(),
            contention,
        }
    }
}

impl RequestSlots {
    pub(super) fn new() -> Self {
        let [all, follows, terminals] = [CONCURRENT_REQUESTS_MAX, FOLLOWS_MAX, TERMINALS_MAX].map(FairPool::new);
        Self { all, follows, terminals }
    }

    /// Takes the slots that a request needs.
    pub(super) fn acquire(
        &self,
        cluster: &str,
        by: &Requester,
        request: &AskRequest,
    ) -> Result<Vec<FairPermit>, AskError> {
        let is_terminal = matches!(request, AskRequest::Terminal { .. });
        let pools = [
            (is_terminal, &self.terminals, TERMINALS_MAX, "open terminals"),
            (request.follows(), &self.follows, FOLLOWS_MAX, "concurrent followed logs and terminals"),
            (true, &self.all, CONCURRENT_REQUESTS_MAX, "concurrent agent requests"),
        ];
        let acquire = |(_, pool, limit, what): (bool, &FairPool, usize, &str)| {
            pool.try_acquire(&by.project, by.contention).ok_or_else(|| {
                let message = if pool.free() == 0 {
                    format!("cluster {cluster} has reached its limit of {limit} {what}: try again later")
                } else {
                    format!(
                        "project {} has used its share of the {limit} {what} of cluster {cluster}, and the rest is \
                         reserved for other projects: close one, or try again later",
                        by.project
                    )
                };
                AskError::new(AskFailure::Limit, message)
            })
        };
        pools.into_iter().filter(|(is_needed, ..)| *is_needed).map(acquire).collect()
    }
}

#[cfg(test)]
mod tests {
    use windlass_protocol::ask::{LogQuery, RequestedApplication};

    use super::*;

    #[test]
    fn one_project_follows_all_logs_only_if_it_is_alone_on_the_cluster() {
        let of = RequestedApplication { application: NamespacedName::new("argocd", "web"), uid: String::new() };
        let request = AskRequest::Logs { of, query: LogQuery { follow: true, ..LogQuery::default() } };
        for (contention, expected) in [(Contention::Alone, [8, 0, 0]), (Contention::Shared, [6, 1, 1])] {
            let slots = RequestSlots::new();
            let open = ["shop", "bank", "post"].map(|project| {
                let by = Requester { project: project.to_owned(), contention };
                std::iter::from_fn(|| slots.acquire("east", &by, &request).ok()).collect::<Vec<_>>()
            });
            assert_eq!(open.map(|streams| streams.len()), expected);
        }
    }
}
