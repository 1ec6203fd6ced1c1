// The Repositories tab of Settings. Passwords and keys are sent to the hub but never returned to the browser.

import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { checkbox, columns, dialog, field, reportOutcome, select } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { actions, button, renderResult, row, status, table } from "../lib/parts.js";
import { canI } from "../lib/rights.js";
import { asArray } from "../lib/status.js";
import { define, every, refetchAll, View } from "../lib/view.js";

/** The maximum number of projects that are checked for a project-scoped permission to add repositories. */
const PROJECTS_MAX = 20;

/** @extends {View<{}>} */
class Repositories extends View {
  render() {
    const projects = asArray(this.request("projects", () => api.getList("appprojects"), every(60)).value?.items).slice(0, PROJECTS_MAX);
    const mayAdd =
      canI("repositories", "create", "*") || projects.some(({ metadata }) => canI("repositories", "create", metadata.name, "*"));
    return [
      row(
        h("p.dim", {}, "Add the repositories that require credentials. Public repositories do not need to be added."),
        actions(mayAdd && button("Add repository", () => edit())),
      ),
      renderResult(this.request("all", api.repositories, every(10)), ({ items }) =>
        table(
          asArray(items),
          [
            ["URL", (one) => h("span", {}, one.repo), "name"],
            ["Connection", connection, "prose"],
            ["Type", (one) => one.type || "git", "minor"],
            ["Username", (one) => one.username, "minor"],
            ["Project", (one) => one.project, "minor"],
            ["Actions", buttons, "bare"],
          ],
          "No repositories yet.",
        ),
      ),
    ];
  }
}

export const repositories = define("wl-repositories", Repositories);

/** Renders the result of the hub's last connection test. @param {Api.Repository} repository */
function connection({ connectionState: state }) {
  if (state?.status === "Successful") return status("Successful", "good");
  if (state?.status === "Failed") return [status("Failed", "bad"), h("small", {}, state.message)];
  return [status("Unknown", "unknown"), h("small", {}, "The connection test did not finish in time.")];
}

/** @param {Api.Repository} existing */
function buttons(existing) {
  const { repo, project } = existing;
  /** @param {string} action */
  const isPermitted = (action) => canI("repositories", action, project ? `${project}/${repo}` : repo);
  const requests = [api.argoRequest("DELETE", ["repositories", repo], { query: { appProject: project } })];
  const remove = () => confirmAction({ title: `Delete ${repo}?`, button: "Delete", requests });
  return row(
    isPermitted("create") &&
      button("Test", () => reportOutcome(api.checkStoredRepository(existing).finally(refetchAll), "Connection successful.")),
    isPermitted("update") && button("Edit", () => edit(existing)),
    isPermitted("delete") && button("Delete", remove, "danger"),
  );
}

/** @param {Record<string, string>} values */
const withoutEmpty = (values) => Object.fromEntries(Object.entries(values).filter(([, value]) => value));

/** @param {Record<string, string>} values */
async function check({ repo, type, project, unchecked, ...credentials }) {
  await api.checkRepository({ url: repo, type, project, credentials: withoutEmpty(credentials) });
  return "Connection successful.";
}

/** @param {Api.Repository} [existing] */
function edit(existing) {
  const [placeholder, readonly] = [existing && "unchanged", Boolean(existing)];
  dialog({
    title: existing ? "Edit the repository" : "Add a repository",
    body: [
      field("URL", "repo", { required: true, value: existing?.repo, readonly }),
      columns(
        select("Type", "type", ["git", "helm", "oci"], existing?.type),
        field("Restrict to project", "project", { value: existing ? existing.project : (api.session?.tenant ?? ""), readonly }),
        field("Username", "username", { value: existing?.username, placeholder }),
        field("Password or token", "password", { type: "password", autocomplete: "new-password", placeholder }),
      ),
      field("SSH private key", "sshPrivateKey", { rows: 3, placeholder }),
      existing && checkbox("Remove the stored username, password and SSH key", "isCleared"),
      checkbox("Skip the connection test", "unchecked"),
    ],
    verb: "Save",
    check: existing ? undefined : check,
    async run({ isCleared, ...values }) {
      const hasNewCredentials = !existing || values.password || values.sshPrivateKey;
      if (hasNewCredentials && !values.unchecked) await check(values);
      // An update clears the options that it omits, such as the proxy, and only those credentials that are empty.
      const cleared = isCleared ? { username: values.password ? values.username : "", password: "", sshPrivateKey: "" } : {};
      const typed = withoutEmpty({ ...values, username: "", unchecked: "" });
      const body = { ...existing, ...withoutEmpty({ username: values.username }), ...cleared, ...typed };
      const options = { body, query: { appProject: existing?.project } };
      if (existing) await api.argo("PUT", ["repositories", existing.repo], options);
      else await api.argo("POST", ["repositories"], { body, query: { validate: "false" } });
      return "Repository saved.";
    },
  });
}
