//! Parses the response of Prometheus to an instant query.
//!
//! Invariant: a response yields values, or "no data", only if it is complete and every sample in it is a number. Anything else is
//! [`CheckResult::Unanswered`], which never passes a check. The part that is missing or unreadable may be the part with the errors.

use serde::Deserialize;
use serde_json::Value;
use windlass_protocol::checks::{CHECK_MESSAGE_MAX, CheckResult};

use super::redaction::Secrets;

/// The start of a note about a complete result. Thanos, and Prometheus before 2.54, list these among the warnings. A
/// `PromQL warning` is different: the engine has dropped samples, or could not evaluate an argument.
const NOTE_PREFIX: &str = "PromQL info: ";
/// The text before the address of the querier whose warning Thanos passes on in its distributed mode.
const REMOTE_PREFIX: &str = "remote query warning (";
/// The number of characters that remain of a long word, such as an ARN, in a message that exceeds its limit.
const WORD_CHARS_MAX: usize = 40;

#[derive(Deserialize)]
struct QueryResponse {
    #[serde(default)]
    status: String,
    #[serde(default)]
    error: String,
    /// Thanos and Mimir list unavailable stores here and still respond with 200.
    #[serde(default)]
    warnings: Option<Vec<String>>,
    /// VictoriaMetrics marks a partial response with this flag instead of a warning.
    #[serde(default, rename = "isPartial")]
    is_partial: bool,
    data: Option<QueryData>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct QueryData {
    result_type: String,
    result: Value,
}

/// The reason why a Prometheus response cannot be compared with the limits of a check.
#[derive(Debug, thiserror::Error)]
enum UnusableResponse {
    #[error("HTTP {0}, and the body is not a Prometheus response")]
    NotPrometheus(u16),
    #[error("HTTP {0}: check the credentials of this endpoint in the agent's configuration")]
    Unauthorized(u16),
    #[error("HTTP {0}: {1}")]
    Failed(u16, String),
    #[error("the Prometheus query result may be incomplete: {0}")]
    Partial(String),
    #[error("the query returns a {0}; it must return an instant vector or a scalar")]
    ResultType(String),
    #[error(
        "in the query result, a series is a native histogram; reduce it to a number, for example with \
         histogram_quantile"
    )]
    Histogram,
    #[error("in the query result, a series has no numeric value")]
    NotNumeric,
    #[error("in the query result, a series is NaN, for example 0/0; to drop such series, filter the query with `>= 0`")]
    NotANumber,
}

/// Parses a response from `/api/v1/query` and returns the lowest and highest values of its series. An error never
/// contains the request's `secrets`.
pub(super) fn read(status: u16, body: &[u8], secrets: &Secrets) -> CheckResult {
    let mut samples = match parse_samples(status, body) {
        Ok(samples) => samples,
        Err(unusable) => return CheckResult::unanswered(&shorten(&secrets.redact(&unusable.to_string()))),
    };
    samples.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    match (samples.first(), samples.last()) {
        (Some((_, lowest)), Some((_, highest))) => {
            CheckResult::Values { lowest: lowest.clone(), highest: highest.clone() }
        }
        _ => CheckResult::NoData,
    }
}

/// Returns the value of each series, as a number and as Prometheus wrote it.
fn parse_samples(status: u16, body: &[u8]) -> Result<Vec<(f64, String)>, UnusableResponse> {
    let failure = || match server_reason(body) {
        Some(reason) => UnusableResponse::Failed(status, reason),
        None if matches!(status, 401 | 403) => UnusableResponse::Unauthorized(status),
        None => UnusableResponse::NotPrometheus(status),
    };
    let response: QueryResponse = serde_json::from_slice(body).map_err(|_| failure())?;
    let is_success = status == 200 && response.status == "success" && response.error.is_empty();
    let data = response.data.filter(|_| is_success).ok_or_else(failure)?;
    let mut warnings = response.warnings.unwrap_or_default();
    warnings.retain(|warning| !is_note(warning));
    if !warnings.is_empty() {
        return Err(UnusableResponse::Partial(warnings.join("; ")));
    }
    if response.is_partial {
        return Err(UnusableResponse::Partial("the Prometheus server marked the response as partial".to_owned()));
    }
    match (data.result_type.as_str(), &data.result) {
        ("vector", Value::Array(series)) => series.iter().map(parse_series).collect(),
        ("vector", _) => Err(UnusableResponse::NotPrometheus(status)),
        ("scalar", sample) => Ok(vec![parse_sample(sample)?]),
        _ => Err(UnusableResponse::ResultType(data.result_type)),
    }
}

/// Returns the first line of the error in a JSON body. In the later lines, AWS repeats the signed request.
fn server_reason(body: &[u8]) -> Option<String> {
    let body: Value = serde_json::from_slice(body).ok()?;
    ["/message", "/Message", "/error/message", "/error"].into_iter().find_map(|pointer| {
        let line = body.pointer(pointer)?.as_str()?.trim().lines().next()?;
        Some(line.replace(char::is_control, " "))
    })
}

/// Cuts the start of each long word if `message` exceeds its limit. AWS names the missing permission after an ARN.
fn shorten(message: &str) -> String {
    if message.chars().count() <= CHECK_MESSAGE_MAX {
        return message.to_owned();
    }
    let words = message.split(' ').map(|word| match word.chars().count().saturating_sub(WORD_CHARS_MAX) {
        0..=3 => word.to_owned(),
        excess => "...".chars().chain(word.chars().skip(excess)).collect(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns whether a warning is only a note. Each layer of Thanos queriers adds one prefix.
fn is_note(mut warning: &str) -> bool {
    while let Some((_, inner)) = warning.strip_prefix(REMOTE_PREFIX).and_then(|rest| rest.split_once("): ")) {
        warning = inner;
    }
    warning.starts_with(NOTE_PREFIX)
}

fn parse_series(series: &Value) -> Result<(f64, String), UnusableResponse> {
    if series.get("histogram").is_some() {
        return Err(UnusableResponse::Histogram);
    }
    parse_sample(series.get("value").ok_or(UnusableResponse::NotNumeric)?)
}

fn parse_sample(sample: &Value) -> Result<(f64, String), UnusableResponse> {
    let text = sample.get(1).and_then(Value::as_str).ok_or(UnusableResponse::NotNumeric)?;
    let number: f64 = text.parse().map_err(|_| UnusableResponse::NotNumeric)?;
    if number.is_nan() { Err(UnusableResponse::NotANumber) } else { Ok((number, text.to_owned())) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(status: u16, body: &str, expected: &str) {
        assert_eq!(read(status, body.as_bytes(), &Secrets::default()).to_string(), expected, "{body}");
    }

    fn vector(series: &[Value]) -> Value {
        json!({"status": "success", "data": {"resultType": "vector", "result": series}})
    }

    fn series(value: &str) -> Value {
        json!({"metric": {}, "value": [1_435_781_451.781, value]})
    }

    #[test]
    fn values_are_read_from_every_series() {
        check(200, &vector(&[series("0.25")]).to_string(), "0.25");
        check(200, &vector(&[series("10"), series("+Inf"), series("9")]).to_string(), "9 to +Inf");
        check(200, r#"{"status":"success","data":{"resultType":"scalar","result":[1,"3"]}}"#, "3");
        check(200, &vector(&[]).to_string(), "no data");
    }

    #[test]
    fn informational_annotations_do_not_block_a_check() {
        let mut response = vector(&[series("1")]);
        response["infos"] = json!(["PromQL info: metric might not be a counter"]);
        response["warnings"] = json!([]);
        response["isPartial"] = json!(false);
        check(200, &response.to_string(), "1");
        response["warnings"] = response["infos"].take();
        check(200, &response.to_string(), "1");
        for warning in ["store eu-1 is unavailable", "PromQL warning: bucket label is missing"] {
            response["warnings"] = json!(["PromQL info: metric might not be a counter", warning]);
            let expected = format!("no answer: the Prometheus query result may be incomplete: {warning}");
            check(200, &response.to_string(), &expected);
        }
    }

    #[test]
    fn only_notes_of_remote_thanos_queriers_are_ignored() {
        let remote = "remote query warning ([::1]:10901): ";
        for (warning, passes) in [
            (format!("{remote}PromQL info: a"), true),
            (format!("{remote}{remote}PromQL info: a"), true),
            (format!("{remote}PromQL warning: a"), false),
            (format!("{remote}store (a): PromQL info: a"), false),
            ("remote query error (a:1): PromQL info: a".to_owned(), false),
        ] {
            let mut response = vector(&[series("1")]);
            response["warnings"] = json!([warning]);
            assert_eq!(parse_samples(200, response.to_string().as_bytes()).is_ok(), passes, "{warning}");
        }
    }

    #[test]
    fn the_reason_of_the_server_is_quoted() {
        check(429, r#"{"message": "Rate exceeded"}"#, "no answer: HTTP 429: Rate exceeded");
        check(403, r#"{"status": "error", "error": "denied"}"#, "no answer: HTTP 403: denied");
        check(403, r#"{"error": {"code": 403, "message": "denied"}}"#, "no answer: HTTP 403: denied");
        check(403, r#"{"message": "bad signature\n\nGET\n/"}"#, "no answer: HTTP 403: bad signature");
        check(401, "{}", "no answer: HTTP 401: check the credentials of this endpoint in the agent's configuration");
        let role = "arn:aws:sts::123456789012:assumed-role/production-windlass-agent/windlass-agent";
        let denied = json!({"Message": format!("User: {role} is not authorized to perform: aps:QueryMetrics on a")});
        let answer = read(403, denied.to_string().as_bytes(), &Secrets::default()).to_string();
        assert!(answer.contains("aps:QueryMetrics"), "{answer}");
    }

    #[test]
    fn errors_name_their_cause() {
        let matrix = r#"{"status":"success","data":{"resultType":"matrix","result":[]}}"#;
        check(200, matrix, "no answer: the query returns a matrix; it must return an instant vector or a scalar");
        let error = r#"{"status":"error","errorType":"bad_data","error":"parse error: unexpected <op:/>"}"#;
        check(400, error, "no answer: HTTP 400: parse error: unexpected <op:/>");
        check(502, "<html>", "no answer: HTTP 502, and the body is not a Prometheus response");
        let mut partial = vector(&[series("0")]);
        partial["warnings"] = json!(["store eu-1 is unavailable"]);
        check(
            200,
            &partial.to_string(),
            "no answer: the Prometheus query result may be incomplete: store eu-1 is unavailable",
        );
    }

    #[test]
    fn one_defect_makes_the_whole_response_unusable() {
        let defective_series = [
            series("NaN"),
            series(""),
            series("many"),
            json!({"metric": {}, "histogram": [1, {"count": "3", "sum": "1"}]}),
            json!({"metric": {}, "values": [[1, "0"]]}),
            json!({"metric": {}, "value": [1, 0]}),
            json!({"metric": {}, "value": [1]}),
            Value::Null,
        ];
        let defective_fields =
            [("warnings", json!(["partial"])), ("isPartial", json!(true)), ("status", json!("error"))];
        for count in 0..4 {
            let good = vec![series("0"); count];
            let with_series = defective_series.iter().flat_map(|defect| (0..=count).map(move |at| (defect, at)));
            let with_series = with_series.map(|(defect, at)| {
                let mut all = good.clone();
                all.insert(at, defect.clone());
                vector(&all)
            });
            let with_field = defective_fields.iter().map(|(field, value)| {
                let mut response = vector(&good);
                response[field] = value.clone();
                response
            });
            for response in with_series.chain(with_field) {
                let answer = read(200, response.to_string().as_bytes(), &Secrets::default());
                assert!(matches!(answer, CheckResult::Unanswered(_)), "{response}: {answer}");
            }
        }
    }
}
