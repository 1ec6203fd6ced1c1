//! The request and the result of a forecast, as the API sends them in JSON. A forecast reports what API requests would do,
//! and an action carries them out if their harmful effects are still those that a user has confirmed.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{ApplicationAction, ChangedResource, PlanProblem, PlanSummary};

/// The path that returns the [`Forecast`] of an [`ActionSpec`] as its `status`.
pub const FORECASTS_PATH: &str = "/apis/windlass.io/v1alpha1/forecasts";
/// The path that carries out an [`ActionSpec`], and returns an [`ActionResult`] as its `status`.
pub const ACTIONS_PATH: &str = "/apis/windlass.io/v1alpha1/actions";

/// The `spec` of a forecast or an action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ActionSpec {
    /// The requests, which are handled in this order.
    pub requests: Vec<ActionRequest>,
    /// The [`Forecast::confirmation`] that the user has seen. An empty one confirms no harmful effect.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub confirmation: String,
}

/// One request to the hub's Kubernetes API or to Argo CD's REST API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ActionRequest {
    pub method: String,
    /// The path and the query, without the hub's sub-path.
    pub path: String,
    /// The JSON body, or null for none.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub body: Value,
    /// The media type of the body. Empty means `application/json`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub content_type: String,
}

/// The effect that some requests would have on the fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Forecast {
    /// The totals, which include the hidden and the omitted effects.
    pub summary: PlanSummary,
    /// The requests that the hub would refuse. They have no effect, and the others still have theirs.
    pub refusals: Vec<RequestRefusal>,
    /// The hub's objects that are written, other than Applications.
    pub objects: Vec<ChangedObject>,
    /// The effects on Applications, with the harmful ones first.
    pub groups: Vec<ForecastGroup>,
    /// The number of Applications whose group is omitted, because there are too many groups.
    pub omitted_applications: usize,
    /// The effects on Applications that the caller may not read.
    pub hidden: HiddenEffects,
    /// The safeguards that the requests bypass.
    pub bypasses: Vec<ForecastNote>,
    /// The credentials that stop working.
    pub revocations: Vec<ForecastNote>,
    /// The facts that the hub lacks, so that the effect can differ.
    pub unknowns: Vec<ForecastNote>,
    /// The errors and warnings that follow from the requests.
    pub problems: Vec<PlanProblem>,
    /// Whether anything is deleted, recreated, bypassed or revoked, or whether that cannot be ruled out.
    pub harmful: bool,
    /// An opaque list of the harmful effects, for [`ActionSpec::confirmation`].
    pub confirmation: String,
}

/// The reason why the hub would refuse one request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RequestRefusal {
    /// The index in [`ActionSpec::requests`].
    pub request: usize,
    /// The HTTP status code.
    pub code: u16,
    pub message: String,
}

/// An object of the hub that would be created, updated or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedObject {
    pub kind: String,
    /// The name, as `NAMESPACE/NAME` if the object has a namespace.
    pub name: String,
    pub action: ApplicationAction,
}

/// The Applications on which the requests have the same effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ForecastGroup {
    pub action: ApplicationAction,
    /// The revision that the Applications get, or empty if they get none.
    #[serde(default)]
    pub revision: String,
    /// The cause of the delay, such as an approval or an offline cluster. Empty if the effect begins at once.
    #[serde(default)]
    pub wait: String,
    /// The resources that change or are given up, with deletions first.
    pub resources: Vec<ChangedResource>,
    #[serde(default)]
    pub omitted_resources: usize,
    /// The first Applications.
    pub applications: Vec<ForecastApplication>,
    /// The number of all Applications in the group.
    pub count: usize,
    /// The number of their clusters.
    pub clusters: usize,
}

/// An Application in a [`ForecastGroup`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForecastApplication {
    /// The name, as `NAMESPACE/NAME`.
    pub name: String,
    pub cluster: String,
}

/// The number of effects that a caller may not read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HiddenEffects {
    pub applications: usize,
    pub deleted_applications: usize,
    /// The resources that are deleted or recreated.
    pub deleted_resources: usize,
    /// Those of them that may contain data.
    pub data_deletions: usize,
    pub bypasses: usize,
}

/// A message, with the objects that it applies to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ForecastNote {
    pub message: String,
    /// The first objects, each as `KIND NAMESPACE/NAME`.
    pub objects: Vec<String>,
    pub count: usize,
}

/// The result of an action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ActionResult {
    /// The new forecast, if it has a harmful effect that was not confirmed. No request was carried out then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<Forecast>,
    /// The response to each request.
    pub responses: Vec<ActionResponse>,
}

/// The response that a request of an action has received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ActionResponse {
    /// The HTTP status code.
    pub code: u16,
    /// The JSON body. An error has the field `message`.
    pub body: Value,
    /// The texts of the `Warning` headers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
