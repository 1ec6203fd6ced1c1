//! Parses the metric, HTTP and Job checks of a rollout step, and evaluates their results.

use std::collections::BTreeSet;

use serde_json::Value;
pub use windlass_ledger::{CheckOutcome, CheckRules};
use windlass_model::resource::{FieldError, NoData, PolicyCheck};
use windlass_protocol::checks::{CheckDefinition, PROMETHEUS};

use super::{
    problems::{ProblemKind, Problems},
    promql,
};
use crate::{State, feature::Feature};

/// The maximum number of checks per step. Each agent in the step runs all of them every 15 seconds.
const CHECKS_MAX: usize = 10;
/// The maximum length of a check or endpoint name.
const NAME_MAX: usize = 63;
/// The maximum length of a query or path. Agents keep these in memory for all their Applications.
const TEXT_MAX: usize = 2_048;
/// A field name that no check has, and that sorts like `job`.
const UNKNOWN_JOB_FIELD: &str = "job\u{1}";

/// Parses the checks of a step and appends validation errors to `problems`.
pub(super) fn read_checks(path: &str, checks: &[PolicyCheck], problems: &mut Problems) -> Vec<CheckRules> {
    let path = format!("{path}.checks");
    if checks.len() > CHECKS_MAX {
        let message = format!("Too many: {} checks; the limit is {CHECKS_MAX}", checks.len());
        problems.push(FieldError::new(path, message));
        return Vec::new();
    }
    let (mut names, mut read) = (BTreeSet::new(), Vec::new());
    for (index, check) in checks.iter().enumerate() {
        let path = format!("{path}[{index}]");
        if !check.name.is_empty() && !names.insert(check.name.as_str()) {
            let message = format!("Duplicate value: {:?}: another check of the step has this name", check.name);
            problems.push(FieldError::new(format!("{path}.name"), message));
        }
        read.push(if check.job.is_empty() {
            read_one(&path, check, problems)
        } else {
            read_job(&path, check, problems)
        });
    }
    read
}

fn read_one(path: &str, check: &PolicyCheck, problems: &mut Problems) -> CheckRules {
    use ProblemKind::{InvalidValue, MissingField};

    let PolicyCheck { name, query, min, max, endpoint, path: http_path, no_data, job: _ } = check;
    let has_limit = !min.is_null() || !max.is_null();
    let [least, most] = [("min", min), ("max", max)].map(|(field, value)| bound(path, field, value, problems));
    let mut refuse = |kind: ProblemKind, field: &str, message: &str| {
        problems.push_kind(kind, FieldError::new(format!("{path}.{field}"), message));
    };
    if name.is_empty() {
        refuse(MissingField, "name", "Required value");
    }
    for (field, _) in [("name", name), ("endpoint", endpoint)].iter().filter(|(_, name)| name.len() > NAME_MAX) {
        refuse(InvalidValue, field, "Too long: names of checks and endpoints have at most 63 characters");
    }
    for (field, _) in [("query", query), ("path", http_path)].iter().filter(|(_, it)| it.chars().count() > TEXT_MAX) {
        refuse(InvalidValue, field, "Too long: the limit is 2048 characters");
    }
    match (query.trim().is_empty(), http_path.is_empty()) {
        (false, false) => refuse(InvalidValue, "path", "Invalid value: a check has either a query or a path"),
        (true, true) => refuse(MissingField, "query", "Required value: or an endpoint and a path that must answer 2xx"),
        (false, true) => {
            if !has_limit {
                refuse(MissingField, "max", "Required value: a query needs min, max or both");
            }
            if let Some(mistake) = promql::syntax_error(query) {
                refuse(InvalidValue, "query", &format!("Invalid value: {mistake}"));
            }
        }
        (true, false) => {
            if endpoint.is_empty() {
                refuse(MissingField, "endpoint", "Required value: whom to ask for the path");
            }
            if !http_path.starts_with('/') {
                refuse(InvalidValue, "path", "Invalid value: must begin with /");
            }
            if has_limit || no_data.is_some() {
                refuse(
                    InvalidValue,
                    "path",
                    "Invalid value: min, max and noData are for queries; a path must answer 2xx",
                );
            }
        }
    }
    if CheckRules::number(least.as_ref()).zip(CheckRules::number(most.as_ref())).is_some_and(|(min, max)| min > max) {
        refuse(InvalidValue, "min", "Invalid value: is above max");
    }
    let endpoint = if endpoint.is_empty() { PROMETHEUS } else { endpoint };
    let question = CheckDefinition {
        name: name.clone(),
        endpoint: endpoint.to_owned(),
        query: query.clone(),
        path: http_path.clone(),
        job: None,
    };
    CheckRules { question, min: least, max: most, passes_without_data: *no_data == Some(NoData::Pass) }
}

fn read_job(path: &str, check: &PolicyCheck, problems: &mut Problems) -> CheckRules {
    let PolicyCheck { name, job, .. } = check;
    if name.is_empty() {
        problems.push_kind(ProblemKind::MissingField, FieldError::new(format!("{path}.name"), "Required value"));
    }
    for (field, _) in [("name", name), ("job", job)].iter().filter(|(_, name)| name.len() > NAME_MAX) {
        let message = "Too long: the names of checks and Job templates have at most 63 characters";
        problems.push(FieldError::new(format!("{path}.{field}"), message));
    }
    if *check
        != (PolicyCheck { name: name.clone(), job: job.clone(), no_data: check.no_data, ..PolicyCheck::default() })
    {
        let message = "Invalid value: a check with a job has no query, path, endpoint, min or max";
        problems.push(FieldError::new(format!("{path}.job"), message));
    }
    let passes_without_data = check.no_data == Some(NoData::Pass);
    CheckRules { question: CheckDefinition::of_job(name, job), min: None, max: None, passes_without_data }
}

/// Returns `spec` with the field `job` of its checks made unknown, or `None` if the state version supports it. Until
/// then, this hub must read a policy like the older hubs.
pub(super) fn without_jobs(state: &State, spec: &Value) -> Option<Value> {
    let hide = |step: &mut Value| {
        let checks = step.get_mut("checks").and_then(Value::as_array_mut).into_iter().flatten();
        for check in checks.filter_map(Value::as_object_mut) {
            if let Some(job) = check.remove("job") {
                check.insert(UNKNOWN_JOB_FIELD.to_owned(), job);
            }
        }
    };
    let mut spec = (!state.has(Feature::JobChecks)).then(|| spec.clone())?;
    spec.get_mut("steps").and_then(Value::as_array_mut).into_iter().flatten().for_each(hide);
    hide(&mut spec);
    Some(spec)
}

/// Restores the field name in an error about the result of [`without_jobs`].
pub(super) fn with_job_field(error: FieldError) -> FieldError {
    FieldError::new(error.path.replace(UNKNOWN_JOB_FIELD, "job"), error.message)
}

/// Parses a `min` or `max` limit, which may be written as a number or a string.
fn bound(path: &str, field: &str, value: &Value, problems: &mut Problems) -> Option<String> {
    let text = match value {
        Value::Null => return None,
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    if CheckRules::number(Some(&text)).is_none() {
        let message = format!("Invalid value: {text}: must be a number such as 0.01");
        problems.push(FieldError::new(format!("{path}.{field}"), message));
        return None;
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use windlass_protocol::checks::CheckResult;

    use super::*;

    fn read(checks: Value) -> Result<Vec<CheckRules>, FieldError> {
        let mut problems = Problems::default();
        let checks = serde_json::from_value::<Vec<PolicyCheck>>(checks).unwrap();
        let read = read_checks("spec", &checks, &mut problems);
        problems.into_first().map_or(Ok(read), Err)
    }

    #[test]
    fn values_are_compared_with_limits() {
        let judge = |check: Value, lowest: &str, highest: &str| {
            let answer = CheckResult::Values { lowest: lowest.to_owned(), highest: highest.to_owned() };
            read(json!([check])).unwrap()[0].evaluate(&answer)
        };
        let errors = json!({"name": "errors", "query": "errors", "max": 0.01});
        assert_eq!(judge(errors.clone(), "0", "0.01"), CheckOutcome::Within);
        assert_eq!(judge(errors.clone(), "0", "0.0101"), CheckOutcome::Outside, "the worst of several values decides");
        assert_eq!(judge(errors.clone(), "0", "+Inf"), CheckOutcome::Outside);
        assert_eq!(judge(errors, "NaN", "NaN"), CheckOutcome::Open);
        let both = json!({"name": "load", "query": "load", "min": "1", "max": 4});
        assert_eq!(judge(both.clone(), "0.5", "2"), CheckOutcome::Outside);
        assert_eq!(judge(both, "1", "4"), CheckOutcome::Within);
    }

    #[test]
    fn no_data_passes_only_where_the_policy_says_so() {
        let waits = read(json!([{"name": "a", "query": "a", "max": 1}])).unwrap();
        let passes = read(json!([{"name": "a", "query": "a", "max": 1, "noData": "pass"}])).unwrap();
        assert_eq!(
            (waits[0].evaluate(&CheckResult::NoData), passes[0].evaluate(&CheckResult::NoData)),
            (CheckOutcome::Open, CheckOutcome::Within)
        );
        assert_eq!(
            passes[0].evaluate(&CheckResult::unanswered("refused")),
            CheckOutcome::Open,
            "a failed request is not the same as no data"
        );
    }

    #[test]
    fn an_http_check_needs_a_2xx_status() {
        let check = &read(json!([{"name": "smoke", "endpoint": "shop", "path": "/healthz?full=1"}])).unwrap()[0];
        assert_eq!(
            [204, 302, 503].map(|status| check.evaluate(&CheckResult::Status(status))),
            [CheckOutcome::Within, CheckOutcome::Outside, CheckOutcome::Outside]
        );
    }

    #[test]
    fn invalid_checks_name_the_field() {
        let check = |checks: Value, field: &str| {
            let error = read(checks).unwrap_err();
            assert_eq!(error.path, format!("spec.checks{field}"), "{error}");
        };
        check(json!([{"query": "a", "max": 1}]), "[0].name");
        check(json!([{"name": "a"}]), "[0].query");
        check(json!([{"name": "a", "query": "a"}]), "[0].max");
        check(json!([{"name": "a", "query": "sum(a", "max": 1}]), "[0].query");
        check(json!([{"name": "a", "query": "a", "max": "many"}]), "[0].max");
        check(json!([{"name": "a", "query": "a", "min": 2, "max": 1}]), "[0].min");
        check(json!([{"name": "a", "query": "a", "max": 1, "path": "/"}]), "[0].path");
        check(json!([{"name": "a", "path": "/"}]), "[0].endpoint");
        check(json!([{"name": "a", "endpoint": "a", "path": "x"}]), "[0].path");
        check(json!([{"name": "a", "endpoint": "a", "path": "/", "max": 1}]), "[0].path");
        check(json!([{"job": "smoke"}]), "[0].name");
        check(json!([{"name": "a", "job": "smoke", "endpoint": "a"}]), "[0].job");
        check(json!([{"name": "a", "job": "x".repeat(64)}]), "[0].job");
        let twice = json!({"name": "a", "query": "a", "max": 1});
        check(json!([twice, twice]), "[1].name");
        check(Value::Array(vec![twice; 11]), "");
    }
}
