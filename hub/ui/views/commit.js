// What commits say of themselves: the first line and the author, and the rest of the message on demand.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { time } from "../lib/parts.js";
import { define, View } from "../lib/view.js";

/** Letters of a first line that are shown before it is unfolded. */
const SUBJECT_MAX = 160;

/** @param {string} revision of a source; that of a chart is a version or a digest */
const isCommit = (revision) => /^[0-9a-f]{40}$/.test(revision);

/** @typedef {{app: Named, revision: string}} Props */

/** @extends {View<Props>} */
class Commit extends View {
  render() {
    const { app, revision } = this.props;
    const { value, error } = this.ask(revision, () => api.revisionMetadata(app, revision).catch(unknown));
    if (!value) return h("span.dim", {}, error ? "Its message cannot be had now." : "…");
    if (!value.author && !value.message) return h("span.dim", {}, "Its message cannot be had from Git.");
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

/** The Application has forgotten this commit: asking again does not help. @param {unknown} error @returns {Api.RevisionMetadata} */
function unknown(error) {
  if (api.hasCode(error, 404)) return { author: "", date: null, message: "" };
  throw error;
}

const commit = define("wl-commit", Commit);

/** @param {Named} app that has deployed them, or is compared with them @param {string[]} revisions */
export function commits(app, revisions) {
  const all = [...new Set(revisions.filter(isCommit))];
  return all.length > 0 && all.map((revision) => commit({ app, revision }, revision));
}
