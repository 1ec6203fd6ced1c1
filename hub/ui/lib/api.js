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
/** @typedef {{query?: Query, body?: Json, type?: string, accept?: string, signal?: AbortSignal}} Options */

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

/** @type {{loggedIn: boolean, username?: string, groups?: string[], csrfToken?: string, sso?: {name: string}, refusal?: string} | undefined} */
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
  const status = await response.json().catch(() => ({}));
  throw new ApiError(response.status, status.message ?? `The hub answers with status ${response.status}.`);
}

/** @param {string} method @param {string} path @param {Options} options @returns {Promise<Json>} */
const call = async (method, path, options = {}) => (await send(method, path, options)).json();

/** The lines of a stream, as many at a time as have come. @param {Response} response @returns {AsyncGenerator<Json[]>} */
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
  return (await call("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", { body })).status.allowed;
}

/** In Argo CD's words. @param {string[]} words resource, action, and the parts of the object */
export const canI = async (words) => (await argo("GET", ["account", "can-i", ...words])).value === "yes";

// The hub's objects.

/** @param {Kind} kind @param {Partial<Named>} [named] */
export const get = (kind, named) => call("GET", pathOf(kind, named));

/** For writing it back: integers that a number cannot hold stay as they are written. @param {Kind} kind @param {Named} named */
export async function getExact(kind, named) {
  /** @param {string} _ @param {Json} value @param {Json} [context] */
  const exact = (_, value, context) =>
    Number.isInteger(value) && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source) ? BigInt(context.source) : value;
  return JSON.parse(await (await send("GET", pathOf(kind, named), {})).text(), exact);
}

/** @param {Kind} kind @param {Json} body */
export function create(kind, body) {
  return call("POST", pathOf(kind, { namespace: body.metadata.namespace }), { body, query: { fieldValidation: "Strict" } });
}

/** Replaces an object, or creates one where there is no name. @param {Kind} kind @param {Partial<Named>} named @param {string} body @param {boolean} isDryRun */
export async function writeYaml(kind, named, body, isDryRun) {
  const query = { fieldValidation: "Strict", dryRun: isDryRun ? "All" : "" };
  return withWarnings(await send(named.name ? "PUT" : "POST", pathOf(kind, named), { body, query, type: "application/yaml" }));
}

/** @param {Response} response */
async function withWarnings(response) {
  const quoted = [...(response.headers.get("Warning") ?? "").matchAll(/"((?:[^"\\]|\\.)*)"/g)];
  return { object: await response.json(), warnings: quoted.map(([, text]) => text.replace(/\\(.)/g, "$1")) };
}

/** @param {Kind} kind @param {Named} named @param {Record<string, string>} annotations */
export function annotate(kind, named, annotations) {
  return call("PATCH", pathOf(kind, named), { body: { metadata: { annotations } }, type: "application/merge-patch+json" });
}

/** @param {Kind} kind @param {Named} named */
export const remove = (kind, named) => call("DELETE", pathOf(kind, named));

/** What lies below an object, such as `explanation`. @param {string} method @param {Kind} kind @param {Named} named @param {string} part @param {Options} [options] */
export const below = (method, kind, named, part, options) => call(method, `${pathOf(kind, named)}/${part}`, options);

/** The Applications that a set would make. @param {Json} set */
export const generate = (set) =>
  send("POST", `${pathOf("applicationsets", { namespace: set.metadata.namespace })}/generate`, { body: set }).then(withWarnings);

/** @param {Kind} kind */
export const summaries = (kind) => call("GET", pathOf(kind), { query: { includeObject: "Summary" }, accept: TABLE });

/**
 * Changes of summaries; `watch` of an event is the index of its list. Events of the type `HUB` list the problems of the hubs.
 * @param {{kind: Kind, version: string}[]} lists @param {AbortSignal} signal
 */
export async function watch(lists, signal) {
  const paths = lists.map(({ kind, version }) => [
    "path",
    `${pathOf(kind)}?includeObject=Summary&allowWatchBookmarks=true&gatherMilliseconds=${GATHER_MS}&resourceVersion=${version}`,
  ]);
  return lines(await send("GET", `${OWN}/watches?${new URLSearchParams(paths)}`, { query: { hubProblems: true }, accept: TABLE, signal }));
}

/** @param {Named} app @param {Query} query @param {AbortSignal} signal */
export const logs = async (app, query, signal) => lines(await send("GET", `${pathOf("applications", app)}/logs`, { query, signal }));

/** @param {Query} query */
export const auditRecords = (query) => call("GET", `${OWN}/auditrecords`, { query });

/** Fails unless the repository answers. @param {Json} spec */
export async function checkRepository(spec) {
  const { status } = await call("POST", `${OWN}/repositorychecks`, { body: { spec } });
  if (status.connection !== "Successful") throw new Error(status.message);
}

/** Argo CD's REST paths: operations, repositories without their secrets, accounts. @param {string} method @param {string[]} path @param {Options} [options] */
export const argo = (method, path, options) => call(method, `/api/v1/${path.map(encodeURIComponent).join("/")}`, options);
