// The one place that talks to the hub: its public API, and nothing else.

import { redraw } from "./view.js";

export const CONTROL_NAMESPACE = "argocd";
const OWN = "/apis/windlass.io/v1alpha1";
const TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1";
/** The hub gives a request up after a minute. */
const REQUEST_MS = 65_000;
/** Changes of this time are sent, and drawn, together. */
export const GATHER_MS = 250;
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

/** A refusal, in the hub's words; `code` is 0 where it did not answer. */
export class ApiError extends Error {
  /** @param {number} code @param {string} message */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/** @param {unknown} error @param {number} code */
export const hasCode = (error, code) => error instanceof ApiError && error.code === code;

/** @type {Api.Session | undefined} */
export let session;

/** @param {string} method @param {string} path @param {Options} options @returns {Promise<Response>} */
async function send(method, path, options) {
  const { query = {}, body, type = "application/json", accept = "application/json", signal } = options;
  const before = session;
  const url = new URL(path, location.origin);
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined && value !== "") url.searchParams.set(name, String(value));
  }
  const response = await fetch(url, {
    method,
    headers: { Accept: accept, ...(method !== "GET" && { "Content-Type": type, "X-CSRF-Token": session?.csrfToken ?? "" }) },
    body: typeof body === "string" ? body : JSON.stringify(body),
    cache: "no-store",
    signal: signal ?? AbortSignal.timeout(REQUEST_MS),
  }).catch(() => {
    throw new ApiError(
      0,
      method === "GET" ? "The hub does not answer." : "The hub did not answer. Look whether it has happened before you try again.",
    );
  });
  if (response.ok) return response;
  // The session may be over, or another tab may have begun a new one.
  const isDoubted = response.status === 401 || (response.status === 403 && method !== "GET");
  if (isDoubted && path !== "/auth/session") await renewSession();
  const isSameAnew = session?.loggedIn && session.username === before?.username && session.csrfToken !== before?.csrfToken;
  if (isDoubted && isSameAnew) return send(method, path, options);
  /** @type {Api.Status} */
  const status = await response.json().catch(() => ({}));
  throw new ApiError(response.status, status.message ?? `The hub answers with status ${response.status}.`);
}

/** @template [Body=unknown] @param {string} method @param {string} path @param {Options} options @returns {Promise<Body>} */
const call = async (method, path, options = {}) => (await send(method, path, options)).json();

/** The lines of a stream, as many at a time as have come. @template Line @param {Response} response @returns {AsyncGenerator<Line[]>} */
async function* lines(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  while (reader) {
    const { done, value } = await reader.read();
    if (done) return;
    const whole = (rest + value).split("\n");
    rest = whole.pop() ?? "";
    yield whole.map((line) => JSON.parse(line));
  }
}

/** @param {Kind} kind @param {Partial<Named>} named */
function pathOf(kind, { namespace, name } = {}) {
  const parts = [...(namespace ? ["namespaces", namespace] : []), kind, ...(name ? [name] : [])];
  return [GROUPS[kind] ? `/apis/${GROUPS[kind]}/v1alpha1` : "/api/v1", ...parts.map(encodeURIComponent)].join("/");
}

// Who asks, and what they may do.

/** @type {Promise<void> | undefined} */
let renewal;

/** One at a time: a refusal is told only once. */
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
    throw new ApiError(401, "Your session is over. Sign in in another tab, and try again here.");
  }
  // Nothing that one person has seen stays for the next.
  if (before?.loggedIn && (!session?.loggedIn || session.username !== before.username)) location.reload();
  redraw();
}

/** @param {Record<string, string>} body a token, or username and password */
export async function signIn(body) {
  session = await call("POST", "/auth/session", { body });
}

export async function signOut() {
  /** @type {{logoutURL: string | null}} */
  const { logoutURL } = await call("DELETE", "/auth/session");
  location.assign(logoutURL ?? "/");
}

/** @param {string} back */
export const ssoAddress = (back) => `/auth/login?return_url=${encodeURIComponent(back)}`;

/** @param {string} verb @param {Kind | "auditrecords"} resource @param {Partial<Named>} named @returns {Promise<boolean>} */
export async function review(verb, resource, { namespace, name }) {
  const group = resource === "auditrecords" ? "windlass.io" : GROUPS[resource];
  const spec = { resourceAttributes: { verb, group, resource, namespace, name } };
  const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectAccessReview", spec };
  /** @type {{status: {allowed: boolean}}} */
  const { status } = await call("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", { body });
  return status.allowed;
}

/** In Argo CD's words. @param {string[]} words resource, action, and the parts of the object */
export async function canI(words) {
  /** @type {{value: "yes" | "no"}} */
  const { value } = await argo("GET", ["account", "can-i", ...words]);
  return value === "yes";
}

// The hub's objects.

/** @template {Kind} K @param {K} kind @param {Named} named @returns {Promise<Api.Objects[K]>} */
export const get = (kind, named) => call("GET", pathOf(kind, named));

/** @template {Kind} K @param {K} kind @param {{namespace?: string}} [scope] @returns {Promise<Api.List<Api.Objects[K]>>} */
export const getList = (kind, scope) => call("GET", pathOf(kind, scope));

/**
 * For writing it back: integers that a number cannot hold stay as they are written.
 *  @param {Kind} kind  @param {Named} named  @returns {Promise<Api.Objects[Kind]>}
 */
export async function getExact(kind, named) {
  /** @param {string} _ @param {unknown} value @param {{source?: string}} [context] */
  const exact = (_, value, context) =>
    Number.isInteger(value) && !Number.isSafeInteger(value) && context?.source && /^-?\d+$/.test(context.source)
      ? BigInt(context.source)
      : value;
  return JSON.parse(await (await send("GET", pathOf(kind, named), {})).text(), exact);
}

/** @param {Kind} kind @param {Api.Manifest} body */
export function create(kind, body) {
  return call("POST", pathOf(kind, { namespace: body.metadata.namespace }), { body, query: { fieldValidation: "Strict" } });
}

/**
 * Replaces an object, or creates one where there is no name.
 *
 * @param {Kind} kind
 *
 * @param {Partial<Named>} named
 *
 * @param {string} body
 *
 * @param {boolean} isDryRun
 *
 * @returns {Promise<WithWarnings<Api.Objects[Kind]>>}
 */
export async function writeYaml(kind, named, body, isDryRun) {
  const query = { fieldValidation: "Strict", dryRun: isDryRun ? "All" : "" };
  return withWarnings(await send(named.name ? "PUT" : "POST", pathOf(kind, named), { body, query, type: "application/yaml" }));
}

/** @template Body @typedef {{object: Body, warnings: string[]}} WithWarnings a response body with its `Warning` headers */

/** @template Body @param {Response} response @returns {Promise<WithWarnings<Body>>} */
async function withWarnings(response) {
  const quoted = [...(response.headers.get("Warning") ?? "").matchAll(/"((?:[^"\\]|\\.)*)"/g)];
  return { object: await response.json(), warnings: quoted.map(([, text]) => text.replace(/\\(.)/g, "$1")) };
}

/**
 * @template {Kind} K
 *
 * @param {K} kind
 *
 * @param {Named} named
 *
 * @param {Record<string, string>} annotations
 *
 * @returns {Promise<Api.Objects[K]>}
 */
export function annotate(kind, named, annotations) {
  return call("PATCH", pathOf(kind, named), { body: { metadata: { annotations } }, type: "application/merge-patch+json" });
}

/** @param {Kind} kind @param {Named} named */
export const remove = (kind, named) => call("DELETE", pathOf(kind, named));

/**
 * What lies below an object, such as `explanation`.
 *
 * @template {keyof Api.Subresources} Method
 *
 * @template {keyof Api.Subresources[Method] & string} Part
 *
 * @param {Method} method
 *
 * @param {Kind} kind
 *
 * @param {Named} named
 *
 * @param {Part} part
 *
 * @param {Options} [options]
 *
 * @returns {Promise<Api.Subresources[Method][Part]>}
 */
export const below = (method, kind, named, part, options) => call(method, `${pathOf(kind, named)}/${part}`, options);

/**
 * The Applications that a set would make.
 *  @param {Api.ApplicationSet} set  @returns {Promise<WithWarnings<Api.List<Pick<Api.Application, "metadata" | "spec">>>>}
 */
export const generate = async (set) =>
  withWarnings(await send("POST", `${pathOf("applicationsets", { namespace: set.metadata.namespace })}/generate`, { body: set }));

/** @template {keyof Api.SummaryRows} K @param {K} kind @returns {Promise<Api.Table<Api.SummaryRows[K]>>} */
export const summaries = (kind) => call("GET", pathOf(kind), { query: { includeObject: "Summary" }, accept: TABLE });

/**
 * Changes of summaries; `watch` of an event is the index of its list. Events of the type `HUB` list the problems of the hubs.
 * @param {{kind: Kind, version: string}[]} lists @param {AbortSignal} signal @returns {Promise<AsyncGenerator<Api.WatchEvent[]>>}
 */
export async function watch(lists, signal) {
  const paths = lists.map(({ kind, version }) => [
    "path",
    `${pathOf(kind)}?includeObject=Summary&allowWatchBookmarks=true&gatherMilliseconds=${GATHER_MS}&resourceVersion=${version}`,
  ]);
  return lines(await send("GET", `${OWN}/watches?${new URLSearchParams(paths)}`, { query: { hubProblems: true }, accept: TABLE, signal }));
}

/** @param {Named} app @param {Query} query @param {AbortSignal} signal @returns {Promise<AsyncGenerator<Api.LogEntry[]>>} */
export const logs = async (app, query, signal) => lines(await send("GET", `${pathOf("applications", app)}/logs`, { query, signal }));

/** @param {Query} query @returns {Promise<Api.List<Api.AuditRecord>>} */
export const auditRecords = (query) => call("GET", `${OWN}/auditrecords`, { query });

/** Fails unless the repository answers. @param {Api.RepositoryCheckSpec} spec */
export async function checkRepository(spec) {
  /** @type {{status: {connection: string, message: string}}} */
  const { status } = await call("POST", `${OWN}/repositorychecks`, { body: { spec } });
  if (status.connection !== "Successful") throw new Error(status.message);
}

/**
 * Argo CD's REST paths: operations, repositories without their secrets, accounts.
 *  @template [Body=unknown]  @param {string} method  @param {string[]} path  @param {Options} [options]  @returns {Promise<Body>}
 */
export const argo = (method, path, options) => call(method, `/api/v1/${path.map(encodeURIComponent).join("/")}`, options);

/** @returns {Promise<Api.List<Api.Account>>} */
export const accounts = () => argo("GET", ["account"]);

/** @param {string} name @returns {Promise<Api.Account>} */
export const account = (name) => argo("GET", ["account", name]);

/** @param {{name: string, id: string, expiresIn: number}} body @returns {Promise<{token: string}>} */
export const createToken = (body) => argo("POST", ["account", body.name, "token"], { body });

/** @returns {Promise<Api.List<Api.Repository>>} */
export const repositories = () => argo("GET", ["repositories"]);

/** @returns {Promise<Api.List<Api.SettingWarning> & {truncated: boolean}>} */
export const settingWarnings = () => argo("GET", ["settings", "warnings"]);

/** @param {Named} app @param {string} revision @returns {Promise<Api.RevisionMetadata>} */
export const revisionMetadata = ({ namespace, name }, revision) =>
  argo("GET", ["applications", name, "revisions", revision, "metadata"], { query: { appNamespace: namespace } });
