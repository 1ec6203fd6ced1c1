// Renders a commit's subject line, author and date. The rest of the commit message can be expanded.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { time } from "../lib/parts.js";
import { isCommit } from "../lib/urls.js";
import { define, View } from "../lib/view.js";

/** The maximum number of characters of the subject line that are shown while it is collapsed. */
const SUBJECT_MAX = 160;

/** @typedef {{app: ObjectName, revision: string}} Props */

/** @extends {View<Props>} */
class Commit extends View {
  render() {
    const { app, revision } = this.props;
    const { value, error } = this.request(revision, () => api.revisionMetadata(app, revision).catch(emptyIfNotFound));
    if (!value) return h("span.dim", {}, error ? "Failed to load the commit message." : "…");
    if (!value.author && !value.message) return h("span.dim", {}, "The commit message could not be read from Git.");
    const [first, ...more] = value.message.split("\n");
    const [subject, rest] = first.length > SUBJECT_MAX ? [`${first.slice(0, SUBJECT_MAX)}…`, [first, ...more]] : [first, more];
    const line = [
      h("bdi", {}, subject),
      " ",
      h("span.dim", { title: value.author }, h("bdi", {}, value.author.replace(/ <.*/, "")), ", ", time(value.date)),
    ];
    return rest.length > 0 ? h("details", {}, h("summary", {}, line), h("p.lines", {}, rest.join("\n").trim())) : line;
  }
}

/**
 * Turns a 404 into empty metadata, which prevents retries. A 404 means that the commit is no longer in the Application's status or history.
 * @param {unknown} error @returns {Api.RevisionMetadata}
 */
function emptyIfNotFound(error) {
  if (api.hasCode(error, 404)) return { author: "", date: null, message: "" };
  throw error;
}

const commit = define("wl-commit", Commit);

/**
 * Renders the commits among `revisions`.
 * @param {ObjectName} app an Application that has the revisions in its history or sync status @param {string[]} revisions
 */
export function commits(app, revisions) {
  const all = [...new Set(revisions.filter(isCommit))];
  return all.length > 0 && all.map((revision) => commit({ app, revision }, revision));
}
