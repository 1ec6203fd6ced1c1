//! Formats what users and agents read from a state, for comparison with the recorded `rollouts.txt`.

use windlass_model::windows::Moment;

use super::*;
use crate::{
    agents::rules::CommonRules,
    status::{self, explain::explain},
};

/// Returns the lines of the view that `query` names.
pub(super) fn view(state: &State, now: Millis, query: &str) -> Vec<String> {
    match query.split_once(' ').unwrap_or((query, "")) {
        ("conditions", name) => {
            let conditions = state.status_inputs(&app(name), name).findings(Millis(0)).conditions;
            conditions.iter().map(|condition| format!("{}: {}", condition.kind, condition.message)).collect()
        }
        ("explanation", name) => {
            let explanation = explain(state, &app(name), Moment { calendar: &Hours, now }).unwrap();
            let members =
                explanation.members.iter().map(|it| format!("{} {:?}: {}", it.application, it.state, it.wait));
            [format!("{}: {}", explanation.phase, explanation.rollout)].into_iter().chain(members).collect()
        }
        ("message", name) => {
            let mut rollout = state.object(&ObjectKey::new(Kind::Rollout, "argocd", name)).unwrap().value();
            status::rollout(&mut rollout, state, &app(name), state.blocked_commits().get(&app(name)));
            vec![at(&rollout, "/status/message").to_owned()]
        }
        ("applicationset", name) => application_set(state, name),
        ("agent-rules", "") => agent_rules(state),
        ("new-applications", "") => {
            let new = state.newcomers(state.assignments().map(|(name, _)| name));
            new.iter().map(|it| format!("{} gets {}", it.application, it.revision)).collect()
        }
        ("bundles", "") => {
            let digests: BTreeSet<String> = state.bundles().map(|digest| digest.short()).collect();
            vec![Vec::from_iter(digests).join(" ")]
        }
        _ => panic!("unknown view {query}"),
    }
}

fn application_set(state: &State, name: &str) -> Vec<String> {
    let key = ObjectKey::new(Kind::ApplicationSet, "argocd", name);
    let record = state.object(&key).unwrap();
    let mut set = record.value();
    status::application_set(&mut set, state, &key, record);
    assert_eq!(crate::settings::validate::validate(&key, crate::settings::validate::Scope::Status, &set), Ok(()));
    let rows = |list: &str, fields: &[&str]| -> Vec<String> {
        let row = |item: &Value| fields.iter().map(|field| at(item, field)).collect::<Vec<_>>().join(" ");
        set["status"][list].as_array().into_iter().flatten().map(row).collect()
    };
    let conditions = rows("conditions", &["/type", "/status", "/lastTransitionTime", "/message"]);
    [conditions, rows("applicationStatus", &["/application", "/step", "/status", "/targetRevisions/0"])].concat()
}

fn agent_rules(state: &State) -> Vec<String> {
    let moment = Moment { calendar: &Hours, now: state.meta().wall };
    let rules = CommonRules::new(state).document(state, CLUSTER, moment).unwrap().rules().unwrap();
    let mut lines = Vec::new();
    for (name, application) in &rules.applications {
        lines.extend(application.rollback_target.map(|digest| format!("{name} rolls back to {}", digest.short())));
        let checks = application.asked.iter().flat_map(|request| &rules.checks[&request.questions]);
        lines.extend(checks.map(|check| format!("{name} runs the check {}", check.name)));
    }
    lines
}
