// What an account may not do is not offered. The hub is asked, and until it has answered the answer is no.

import * as api from "./api.js";
import { redraw } from "./view.js";

const ANSWERS_MAX = 500;
/** Of an answer that also depends on objects, such as the project of an Application. */
const FRESH_MS = 60_000;
const RETRY_MS = 5000;
/** @type {Map<string, {isAllowed: boolean, until: number}>} */
const answers = new Map();

/** @param {string} key @param {() => Promise<boolean>} question */
function remembered(key, question, freshFor = FRESH_MS) {
  const answer = answers.get(key) ?? { isAllowed: false, until: 0 };
  if (answer.until < Date.now()) {
    if (answers.size >= ANSWERS_MAX) answers.clear();
    answers.set(key, answer);
    answer.until = Date.now() + freshFor;
    question()
      .then((isAllowed) => Object.assign(answer, { isAllowed }))
      .catch(() => Object.assign(answer, { until: Date.now() + RETRY_MS }))
      .finally(redraw);
  }
  return answer.isAllowed;
}

/** All is asked again; what is shown stays until the hub has answered. */
export function forgetRights() {
  for (const answer of answers.values()) answer.until = 0;
}

/**
 * In Kubernetes' words; without a name, of any object.
 *  @param {string} verb  @param {Kind | "auditrecords"} kind  @param {Partial<Named>} named
 */
export function may(verb, kind, named = {}) {
  const freshFor = named.namespace || named.name ? FRESH_MS : Infinity;
  return remembered([verb, kind, named.namespace, named.name].join(" "), () => api.review(verb, kind, named), freshFor);
}

/** In Argo CD's words. @param {string[]} words resource, action, and the parts of the object */
export function canI(...words) {
  return remembered(words.join("/"), () => api.canI(words));
}

/** @param {string} action @param {App} app */
export function mayApp(action, { project, namespace = "", name }, resource = "applications") {
  return canI(resource, action, project, ...(namespace === api.CONTROL_NAMESPACE ? [name] : [namespace, name]));
}

/** Under a rollout policy that takes more than `sync`. @param {App} app */
export const maySync = (app) => may("sync", "applications", app);
