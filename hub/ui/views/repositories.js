// Repositories and their credentials. Secrets go to the hub, and never come back to the page.

import * as api from "../lib/api.js";
import { attempt, columns, confirm, dialog, field, select, tick } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { actions, answered, button, row, table } from "../lib/parts.js";
import { canI } from "../lib/rights.js";
import { list } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";

/** Projects in which a tenant's right to add a repository is looked for. */
const PROJECTS_MAX = 20;

/** @extends {View<{}>} */
class Repositories extends View {
  render() {
    const projects = list(this.ask("projects", () => api.getList("appprojects"), every(60)).value?.items).slice(0, PROJECTS_MAX);
    const mayAdd =
      canI("repositories", "create", "*") || projects.some(({ metadata }) => canI("repositories", "create", metadata.name, "*"));
    return [
      row(
        h("p.dim", {}, "Public repositories need no entry. Add those that ask for credentials."),
        actions(mayAdd && button("Add repository", () => edit())),
      ),
      answered(this.ask("all", api.repositories, every(10)), ({ items }) =>
        table(
          list(items),
          [
            ["URL", (one) => one.repo, "name"],
            ["Type", (one) => one.type || "git"],
            ["Username", (one) => one.username, "minor"],
            ["Project", (one) => one.project, "minor"],
            ["Actions", buttons, "bare"],
          ],
          "None yet.",
        ),
      ),
    ];
  }
}

export const repositories = define("wl-repositories", Repositories);

/** @param {Api.Repository} known */
function buttons(known) {
  const { repo, project } = known;
  /** @param {string} action */
  const isOffered = (action) => canI("repositories", action, project ? `${project}/${repo}` : repo);
  const remove = () => api.argo("DELETE", ["repositories", repo], { query: { appProject: project } });
  return row(
    isOffered("create") && button("Test", () => attempt(api.checkRepository({ url: repo, project }), "The repository answers.")),
    isOffered("update") && button("Edit", () => edit(known)),
    isOffered("delete") &&
      button("Delete", () => confirm("Delete", repo, "The hub forgets its credentials. What runs stays as it is.", remove), "danger"),
  );
}

/** @param {Record<string, string>} values */
const filled = (values) => Object.fromEntries(Object.entries(values).filter(([, value]) => value));

/** @param {Record<string, string>} values */
async function check({ repo, type, project, unchecked, ...credentials }) {
  await api.checkRepository({ url: repo, type, project, credentials: filled(credentials) });
  return "The repository answers.";
}

/** @param {Api.Repository} [known] */
function edit(known) {
  const [placeholder, readonly] = [known && "stays as it is", Boolean(known)];
  dialog({
    title: known ? "Edit the repository" : "Add a repository",
    body: [
      field("URL", "repo", { required: true, value: known?.repo, readonly }),
      columns(
        select("Type", "type", ["git", "helm", "oci"], known?.type),
        field("Only for project", "project", { value: known?.project, readonly }),
        field("Username", "username", { value: known?.username, placeholder }),
        field("Password or token", "password", { type: "password", autocomplete: "new-password", placeholder }),
      ),
      field("Private key, for ssh", "sshPrivateKey", { rows: 3, placeholder }),
      tick("Do not try it first", "unchecked"),
    ],
    verb: "Save",
    check: known ? undefined : check,
    async run(values) {
      const hasNews = !known || values.password || values.sshPrivateKey;
      if (hasNews && !values.unchecked) await check(values);
      const options = { body: filled({ ...values, unchecked: "" }), query: { appProject: known?.project } };
      await (known ? api.argo("PUT", ["repositories", known.repo], options) : api.argo("POST", ["repositories"], options));
      return "The repository is saved.";
    },
  });
}
