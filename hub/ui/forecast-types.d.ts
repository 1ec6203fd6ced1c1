// Types of the API data for forecasts, and for the actions that are bound to them. They extend api-types.d.ts. This file is not served.

declare namespace Api {
  /** One request of a forecast or an action. `path` includes the query. */
  interface ActionRequest {
    method: string;
    path: string;
    body?: unknown;
    contentType?: string;
    /** The name of the request in error messages. It is not sent. */
    subject?: string;
  }

  interface Forecast {
    summary: Plan["summary"];
    /** `request` is an index into the requests. */
    refusals: { request: number; code: number; message: string }[];
    objects: { kind: string; name: string; action: ForecastGroup["action"] }[];
    groups: ForecastGroup[];
    omittedApplications: number;
    hidden: Record<"applications" | "deletedApplications" | "deletedResources" | "dataDeletions" | "bypasses", number>;
    bypasses: ForecastNote[];
    revocations: ForecastNote[];
    unknowns: ForecastNote[];
    problems: PlanProblem[];
    harmful: boolean;
    /** The harmful effects, which an action sends back. */
    confirmation: string;
  }

  /** The Applications on which the requests have the same effect. */
  interface ForecastGroup {
    action: PlannedApplication["action"];
    revision: string;
    wait: string;
    resources: ChangedResource[];
    omittedResources: number;
    /** The first Applications. `name` is `NAMESPACE/NAME`. */
    applications: { name: string; cluster: string }[];
    count: number;
    clusters: number;
  }

  interface ChangedResource {
    kind: string;
    namespace: string;
    name: string;
    action: string;
    mayHoldData: boolean;
    reason?: string;
  }

  interface ForecastNote {
    message: string;
    objects: string[];
    count: number;
  }

  interface ActionResponse {
    code: number;
    body: unknown;
    warnings?: string[];
  }

  interface ActionResult {
    /** The new forecast, if the hub has refused the action because of an effect that was not confirmed. */
    changed?: Forecast;
    responses: ActionResponse[];
  }
}
