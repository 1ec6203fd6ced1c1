// The client for the hub's public API. All requests of the web UI go through this module.

import { parseExact } from "./exact-json.js";
import { rooted } from "./root.js";
import { redraw } from "./view.js";
import { messageOf } from "./words.js";

/** Returns the namespace of the hub's settings and projects. */
export const controlNamespace = () => session?.controlNamespace ?? "argocd";
/** Returns the namespace and project for a new object: those of the user's tenant, if there is exactly one. */
export const defaultScope = () => ({ namespace: session?.tenant ?? controlNamespace(), project: session?.tenant ?? "default" });
const WINDLASS_API = "/apis/windlass.io/v1alpha1";
export const FREEZES = `${WINDLASS_API}/freezes`;
const TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1";
const NOT_RESPONDING = "The hub is not responding.";
/** The request timeout. It is slightly longer than the hub's own timeout of one minute. */
const REQUEST_MS = 65_000;
/** The interval in which watch events are batched, both by the hub and for redrawing. */
export const BATCH_MS = 250;
/** @type {Record<Kind, string>} */
const GROUPS = {
  applications: "argoproj.io",
  applicationsets: "argoproj.io",
  appprojects: "argoproj.io",
  clusters: "windlass.io",
  rolloutpolicies: "windlass.io",
  rollouts: "windlass.io",
  configmaps: "",
};

/** @typedef {Record<string, string | number | boolean | undefined>} Query */
/** @typedef {{query?: Query, body?: unknown, type?: string, accept?: string, signal?: AbortSignal}} Options */

/** @typedef {Kind | "accounts" | "auditrecords" | "freezes" | "hubstatus" | "notificationdeliveries" | "plans"} ReviewedResource */

/** A failed request, with the hub's error message. `code` is the HTTP status, or 0 if the hub did not respond. */
export class ApiError extends Error {
  /** @param {number} code @param {string} message */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/** @param {unknown} error @param {number} code */
export const hasCode = (error, code) => error instanceof ApiError && error.code === code;

/** The current session. Undefined until the hub has responded. @type {Api.Session | undefined} */
export let session;

/** Returns the parameters that have a value. @param {Query} query */
const searchOf = (query) =>
  new URLSearchParams(Object.entries(query).flatMap(([name, value = ""]) => (value === "" ? [] : [[name, String(value)]])));

/**
 * Sends a request, and throws an `ApiError` unless it succeeds.
 * @param {string} method @param {string} path @param {Options} options @returns {Promise<Response>}
 */
async function send(method, path, options) {
  const { query = {}, body, type = "application/json", accept = "application/json", signal } = options;
  const before = session;
  const url = new URL(rooted(path), location.origin);
  for (const [name, value] of searchOf(query)) url.searchParams.set(name, value);
  const response = await fetch(url, {
    method,
    headers: { Accept: accept, ...(method !== "GET" && { "Content-Type": type, "X-CSRF-Token": session?.csrfToken ?? "" }) },
    body: typeof body === "string" ? body : JSON.stringify(body),
    cache: "no-store",
    signal: signal ?? AbortSignal.timeout(REQUEST_MS),
  }).catch(() => {
    throw new ApiError(
      0,
      method === "GET" ? NOT_RESPONDING : "The hub did not respond. Check whether the change was applied before you try again.",
    );
  });
  if (response.ok) return response;
  // The session may have expired, or another tab may have started a new session with a new CSRF token.
  const isAuthError = response.status === 401 || (response.status === 403 && method !== "GET");
  if (isAuthError && path !== "/auth/session") await renewSession();
  const hasNewCsrfToken = session?.loggedIn && session.username === before?.username && session.csrfToken !== before?.csrfToken;
  if (isAuthError && hasNewCsrfToken) return send(method, path, options);
  /** @type {Api.Status} */
  const status = await response.json().catch(() => ({}));
  throw new ApiError(response.status, status.message ?? `The hub responded with HTTP status ${response.status}.`);
}

/**
 * Sends a request and returns its JSON response, which is assumed to have the type `Body`.
 * @template [Body=unknown] @param {string} method @param {string} path @param {Options} options @returns {Promise<Body>}
 */
const call = async (method, path, options = {}) => (await send(method, path, options)).json();

/** Like `call`, for a response that can contain manifests. @type {typeof call} */
const callExact = async (method, path, options = {}) => parseExact(await (await send(method, path, options)).text());

/**
 * Parses a stream of JSON lines, and yields the complete lines of each received chunk.
 * @template Line @param {Response} response @returns {AsyncGenerator<Line[]>}
 */
async function* lines(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  while (reader) {
    const { done, value } = await reader.read();
    if (done) return;
    const complete = (rest + value).split("\n");
    rest = complete.pop() ?? "";
    yield complete.map((line) => JSON.parse(line));
  }
}

/** @param {Kind} kind @param {Partial<ObjectName>} objectName */
function pathOf(kind, { namespace, name } = {}) {
  const parts = [...(namespace ? ["namespaces", namespace] : []), kind, ...(name ? [name] : [])];
  return [GROUPS[kind] ? `/apis/${GROUPS[kind]}/v1alpha1` : "/api/v1", ...parts.map(encodeURIComponent)].join("/");
}

// Sessions and permissions

/** @type {Promise<void> | undefined} */
let renewal;
/** The key under which the tab keeps the reason for the end of a session across the reload. */
const END_REASON_KEY = "session end";
const SESSION_ENDED = "Your session has ended, for example because it expired or your password was changed. Sign in again.";
let endReason = SESSION_ENDED;
let isSigningOut = false;

/** The reason why the session ended just before this page was loaded. It is empty after a sign-out. */
export const lastEndReason = sessionStorage.getItem(END_REASON_KEY) ?? "";
sessionStorage.removeItem(END_REASON_KEY);

/** Sets the password of an account, which ends its sessions. @param {{name: string, currentPassword?: string, newPassword: string}} body */
export async function setPassword(body) {
  await argo("PUT", ["account", "password"], { body });
  endReason = "Your password was changed. Sign in with the new password.";
  // The password is set, so a failed renewal is no error.
  await renewSession().catch(() => {});
  endReason = SESSION_ENDED;
}

/** Renews the session. Concurrent calls share one request, because the hub reports a single sign-on error only once. */
export function renewSession() {
  renewal ??= renew().finally(() => {
    renewal = undefined;
  });
  return renewal;
}

async function renew() {
  const before = session;
  session = await call("GET", "/auth/session");
  if (before?.loggedIn && !session?.loggedIn && document.querySelector("dialog[open] textarea")) {
    session = before;
    throw new ApiError(401, "Your session has expired. Sign in again in another tab, then retry here.");
  }
  if (before?.loggedIn && !session?.loggedIn && !isSigningOut) sessionStorage.setItem(END_REASON_KEY, endReason);
  // Reload after a sign-out or a change of user, so that the previous user's data does not remain in the tab.
  if (before?.loggedIn && (!session?.loggedIn || session.username !== before.username)) location.reload();
  if (before?.anonymous && !session?.anonymous) location.reload();
  redraw();
}

/** @param {Record<string, string>} body a token, or username and password */
export async function signIn(body) {
  const wasAnonymous = session?.anonymous;
  session = await call("POST", "/auth/session", { body });
  // The lists and permissions in the tab are those of the anonymous user.
  if (wasAnonymous) location.reload();
}

export async function signOut() {
  isSigningOut = true;
  /** @type {{logoutURL: string | null}} */
  const { logoutURL } = await call("DELETE", "/auth/session");
  location.assign(logoutURL ?? rooted("/"));
}

/** Returns the URL that starts single sign-on and then redirects to `returnUrl`. @param {string} returnUrl */
export const ssoAddress = (returnUrl) => rooted(`/auth/login?return_url=${encodeURIComponent(returnUrl)}`);

/**
 * Returns whether the user may perform a Kubernetes verb on a resource.
 * @param {string} verb @param {ReviewedResource} resource @param {Partial<ObjectName>} objectName @param {string} [subresource]
 * @returns {Promise<boolean>}
 */
export async function review(verb, resource, { namespace, name }, subresource) {
  /** @type {Record<string, string | undefined>} */
  const groups = GROUPS;
  const spec = { resourceAttributes: { verb, group: groups[resource] ?? "windlass.io", resource, namespace, name, subresource } };
  const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectAccessReview", spec };
  /** @type {{status: {allowed: boolean}}} */
  const { status } = await call("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", { body });
  return status.allowed;
}

/**
 * Returns whether Argo CD RBAC allows the user an action.
 * @param {string[]} segments resource, action, and the segments of the object name
 */
export async function canI(segments) {
  /** @type {{value: "yes" | "no"}} */
  const { value } = await argo("GET", ["account", "can-i", ...segments]);
  return value === "yes";
}

// Forecasts, and actions that are bound to them

/** @param {string} method @param {string} path @param {Options} options @returns {Api.ActionRequest} */
function describeRequest(method, path, { query = {}, body, type }) {
  const search = String(searchOf(query));
  return { method, path: search ? `${path}?${search}` : path, body, contentType: type };
}

/**
 * Returns a request for an object, or for its subresource `part`.
 * @param {string} method @param {Kind} kind @param {Partial<ObjectName>} objectName @param {Options & {part?: string}} options
 */
export const objectRequest = (method, kind, objectName, options = {}) =>
  describeRequest(method, `${pathOf(kind, objectName)}${options.part ? `/${options.part}` : ""}`, options);

/** @param {Kind} kind @param {ObjectName} objectName @param {Record<string, string | null>} annotations null removes an annotation */
export const annotationRequest = (kind, objectName, annotations) =>
  objectRequest("PATCH", kind, objectName, { body: { metadata: { annotations } }, type: "application/merge-patch+json" });

/** @param {Kind} kind @param {Api.Manifest} body */
export const creationRequest = (kind, body) =>
  objectRequest("POST", kind, { namespace: body.metadata.namespace }, { body, query: { fieldValidation: "Strict" } });

/** Returns a request to Argo CD's REST API. @param {string} method @param {string[]} path @param {Options} options */
export const argoRequest = (method, path, options = {}) => describeRequest(method, argoPath(path), options);

/** @param {string} account @param {string} id */
export const revocationRequest = (account, id) =>
  describeRequest("DELETE", `${WINDLASS_API}/accounts/${encodeURIComponent(account)}/tokens/${encodeURIComponent(id)}`, {});

/** @param {string} id */
export const endFreezeRequest = (id) => describeRequest("DELETE", `${WINDLASS_API}/freezes/${encodeURIComponent(id)}`, {});

/** @param {Api.ActionRequest[]} requests */
const withoutSubjects = (requests) => requests.map(({ subject, ...request }) => request);

/** Returns what the requests would do. @param {Api.ActionRequest[]} requests */
export async function forecast(requests) {
  /** @type {Promise<{status: Api.Forecast}>} */
  const reply = call("POST", `${WINDLASS_API}/forecasts`, { body: { spec: { requests: withoutSubjects(requests) } } });
  const { status } = await reply.catch((error) => {
    throw hasCode(error, 0) ? new ApiError(0, NOT_RESPONDING) : error;
  });
  return status;
}

/** Carries out the requests, unless they have a harmful effect beyond `confirmation`. @param {Api.ActionRequest[]} requests @param {string} confirmation */
export async function act(requests, confirmation) {
  /** @type {{status: Api.ActionResult}} */
  const { status } = await call("POST", `${WINDLASS_API}/actions`, {
    body: { spec: { requests: withoutSubjects(requests), confirmation } },
  });
  return status;
}

// Objects stored on the hub

/** @template {Kind} K @param {K} kind @param {ObjectName} objectName @returns {Promise<Api.Objects[K]>} */
export const get = (kind, objectName) => call("GET", pathOf(kind, objectName));

/** @template {Kind} K @param {K} kind @param {{namespace?: string}} [scope] @returns {Promise<Api.List<Api.Objects[K]>>} */
export const getList = (kind, scope) => call("GET", pathOf(kind, scope));

/**
 * Fetches an object for editing. Integers that are too large for a `number` are parsed as `BigInt`, so that saving preserves them.
 * @param {Kind} kind @param {ObjectName} objectName @returns {Promise<Api.Objects[Kind]>}
 */
export const getExact = (kind, objectName) => callExact("GET", pathOf(kind, objectName));

/**
 * @template {Kind} K
 * @param {K} kind
 * @param {ObjectName} objectName
 * @param {Record<string, string | null>} annotations null removes an annotation
 * @returns {Promise<Api.Objects[K]>}
 */
export function annotate(kind, objectName, annotations) {
  return call("PATCH", pathOf(kind, objectName), { body: { metadata: { annotations } }, type: "application/merge-patch+json" });
}

/**
 * Requests a subresource of an object, such as the `explanation` of a Rollout.
 * @template {keyof Api.Subresources} Method
 * @template {keyof Api.Subresources[Method] & string} Part
 * @param {Method} method
 * @param {Kind} kind
 * @param {ObjectName} objectName
 * @param {Part} part
 * @param {Options} [options]
 * @returns {Promise<Api.Subresources[Method][Part]>}
 */
export const subresource = (method, kind, objectName, part, options) => callExact(method, `${pathOf(kind, objectName)}/${part}`, options);

/**
 * Lists the summary or inventory rows of all objects of a kind.
 * @param {keyof Api.SummaryRows} kind @param {Api.RowFormat} includeObject @returns {Promise<Api.Table<unknown>>}
 */
export const summaries = (kind, includeObject) => call("GET", pathOf(kind), { query: { includeObject }, accept: TABLE });

/**
 * Watches several summary lists over one connection. Events of the type `HUB` report hub problems.
 * @param {{kind: Kind, format: Api.RowFormat, version: string}[]} lists @param {AbortSignal} signal
 * @returns {Promise<AsyncGenerator<Api.WatchEvent[]>>}
 */
export async function watch(lists, signal) {
  const paths = lists.map(({ kind, format, version }) => [
    "path",
    `${pathOf(kind)}?includeObject=${format}&allowWatchBookmarks=true&gatherMilliseconds=${BATCH_MS}&resourceVersion=${version}`,
  ]);
  return lines(
    await send("GET", `${WINDLASS_API}/watches?${new URLSearchParams(paths)}`, { query: { hubProblems: true }, accept: TABLE, signal }),
  );
}

/** @param {ObjectName} app @param {Query} query @param {AbortSignal} signal @returns {Promise<AsyncGenerator<Api.LogEntry[]>>} */
export const logs = async (app, query, signal) => lines(await send("GET", `${pathOf("applications", app)}/logs`, { query, signal }));

/** Opens the WebSocket of a terminal. @param {Record<string, string | undefined>} query */
export function terminal(query) {
  const parameters = new URLSearchParams(Object.entries(query).map(([name, value = ""]) => [name, value]));
  return new WebSocket(`wss://${location.host}${rooted("/terminal")}?${parameters}`);
}

/** Returns the reason why the hub refuses a terminal. A request that is not a WebSocket always fails. @param {Query} query */
export const terminalRefusal = (query) => send("GET", "/terminal", { query }).then(() => "The terminal could not be opened.", messageOf);

/** @param {Query} query @returns {Promise<Api.List<Api.AuditRecord>>} */
export const auditRecords = (query) => call("GET", `${WINDLASS_API}/auditrecords`, { query });

/** @param {Query} query @returns {Promise<{status: Api.ImageReport}>} */
export const images = (query) => call("GET", `${WINDLASS_API}/images`, { query });

/** @returns {Promise<{items: Api.Freeze[]}>} */
export const freezes = () => call("GET", FREEZES);

/** @returns {Promise<{status: Api.HubStatus}>} */
export const hubStatus = () => call("GET", `${WINDLASS_API}/hubstatus`);

/** @param {Query} query @returns {Promise<Api.List<Api.NotificationDelivery>>} */
export const notificationDeliveries = (query) => call("GET", `${WINDLASS_API}/notificationdeliveries`, { query });

/** @param {{repoURL: string, revision: string, base: string}} spec @returns {Promise<{status: Api.Plan}>} */
export const plan = (spec) => callExact("POST", `${WINDLASS_API}/plans`, { body: { spec } });

/** Tests the connection to a repository, and throws if it fails. @param {Api.RepositoryCheckSpec} spec */
export async function checkRepository(spec) {
  /** @type {{status: {connection: string, message: string}}} */
  const { status } = await call("POST", `${WINDLASS_API}/repositorychecks`, { body: { spec } });
  if (status.connection !== "Successful") throw new Error(status.message);
}

/**
 * Calls Argo CD's REST API, which the UI uses for operations, accounts and repositories (returned without credentials).
 * @template [Body=unknown] @param {string} method @param {string[]} path @param {Options} [options] @returns {Promise<Body>}
 */
export const argo = (method, path, options) => call(method, argoPath(path), options);

/** @param {string[]} path */
const argoPath = (path) => `/api/v1/${path.map(encodeURIComponent).join("/")}`;

/** @returns {Promise<Api.List<Api.Account>>} */
export const accounts = () => argo("GET", ["account"]);

/** @param {string} name @returns {Promise<Api.Account>} */
export const account = (name) => argo("GET", ["account", name]);

/** @param {{name: string, id: string, expiresIn: number}} body @returns {Promise<{token: string}>} */
export const createToken = (body) => argo("POST", ["account", body.name, "token"], { body });

/** @returns {Promise<Api.List<Api.Repository>>} */
export const repositories = () => argo("GET", ["repositories"]);

/** Tests a repository as it is stored, and throws if it fails. The shown URL can lack credentials. @param {Api.Repository} shown */
export async function checkStoredRepository({ repo, project }) {
  /** @type {Api.List<Api.Repository>} */
  const { items } = await argo("GET", ["repositories"], { query: { repo, appProject: project, forceRefresh: "true" } });
  const state = items.find((one) => one.repo === repo && one.project === project)?.connectionState;
  if (state?.status !== "Successful") throw new Error(state?.message || "The connection test did not finish. Try again.");
}

/** @returns {Promise<Api.List<Api.SettingWarning> & {truncated: boolean}>} */
export const settingWarnings = () => argo("GET", ["settings", "warnings"]);

/** @param {ObjectName} app @param {string} revision @returns {Promise<Api.RevisionMetadata>} */
export const revisionMetadata = ({ namespace, name }, revision) =>
  argo("GET", ["applications", name, "revisions", revision, "metadata"], { query: { appNamespace: namespace } });
