// The Settings view: projects, repositories, rollout policies, freezes, accounts and the hub's ConfigMaps.

import { param, urlWith } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { deleteButton, editButton, newButton, viewButton } from "../lib/editor.js";
import { actions, heading, renderResult, row, search, section, table, tabs, tags } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { asArray } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { filterBySearch } from "../lib/words.js";
import { yaml } from "../lib/yaml.js";
import { accounts } from "./accounts.js";
import { freezeList } from "./freeze-list.js";
import { images } from "./images.js";
import { projectLinks } from "./links.js";
import { repositories } from "./repositories.js";
import { settingWarnings } from "./warnings.js";

const control = () => ({ namespace: api.controlNamespace() });
const PROJECT = {
  apiVersion: "argoproj.io/v1alpha1",
  kind: "AppProject",
  metadata: { name: "team" },
  spec: { description: "", sourceRepos: ["https://git.example.com/team/*"], destinations: [{ name: "*", namespace: "team-*" }] },
};
const POLICY = {
  apiVersion: "windlass.io/v1alpha1",
  kind: "RolloutPolicy",
  metadata: { name: "careful" },
  spec: {
    steps: [
      { name: "canary", take: 1, soak: "10m" },
      { name: "fleet", maxUpdate: "20%" },
    ],
  },
};
const CONFIG_MAP = { apiVersion: "v1", kind: "ConfigMap", metadata: { name: "argocd-cm" }, data: {} };

/** @extends {View<{}>} */
class Settings extends View {
  render() {
    return [
      heading("Settings", ""),
      settingWarnings({}),
      tabs("tab", {
        Projects: () => this.#projects(),
        Repositories: () => repositories({}),
        Policies: () => this.#policies(),
        Freezes: may("list", "freezes") && (() => freezeList({})),
        Accounts: () => accounts({}),
        Configuration: may("list", "configmaps", control()) && (() => this.#configuration()),
      }),
    ];
  }

  /**
   * Renders a table of all objects of a kind, with Edit and Delete buttons.
   * @template {Kind} K
   * @param {K} kind
   * @param {Column<Api.Objects[K]>[]} columns
   * @param {string} effect the text of the deletion dialog
   * @param {Partial<ObjectName>} [scope]
   */
  #objects(kind, columns, effect, scope) {
    const searchText = kind === "appprojects" ? param("search") : "";
    return renderResult(
      this.request(kind, () => api.getList(kind, scope), every(10)),
      ({ items }) =>
        table(
          filterBySearch(asArray(items), searchText, ({ metadata }) => [metadata.name]),
          [
            ["Name", ({ metadata }) => metadata.name, "name"],
            ...columns,
            [
              "Actions",
              (object) => row(editButton(kind, object.metadata) || viewButton(object), deleteButton(kind, object.metadata, effect)),
              "bare",
            ],
          ],
          searchText ? undefined : may("create", kind, control()) ? "None yet." : "None are visible to your account.",
        ),
    );
  }

  #projects() {
    return [
      param("images") !== "" && section(`Images of project ${param("images")}`, images({ project: param("images") })),
      row(
        h("p.dim", {}, "A project restricts the repositories, destinations, resource kinds and sync windows of its Applications."),
        actions(search("Search projects"), newButton("New project", "appprojects", PROJECT)),
      ),
      this.#objects(
        "appprojects",
        [
          ["Repositories", ({ spec }) => tags(asArray(spec?.sourceRepos)), "minor"],
          ["Destinations", ({ spec }) => tags(asArray(spec?.destinations).map((to) => `${to.name || to.server} / ${to.namespace ?? ""}`))],
          [
            "Sync windows",
            ({ spec }) => tags(asArray(spec?.syncWindows).map((one) => `${one.kind} ${one.schedule} for ${one.duration}`)),
            "minor",
          ],
          [
            "Images",
            ({ metadata }) =>
              metadata.annotations?.["windlass.io/rollout-policy"] && h("a", { href: urlWith({ images: metadata.name }) }, "By step"),
          ],
          ["Roles", ({ spec }) => tags(asArray(spec?.roles).map(({ name }) => name)), "minor"],
          ["Description", (project) => [project.spec?.description, projectLinks(project)], "minor prose"],
        ],
        "The project's roles and their tokens will stop working. A project that still has Applications cannot be deleted.",
      ),
    ];
  }

  #policies() {
    /** @param {Api.RolloutPolicy} policy */
    const steps = ({ spec }) =>
      asArray(spec?.steps)
        .map((step, index) => step.name || index + 1)
        .join(" → ");
    return [
      row(
        h(
          "p.dim",
          {},
          "To use a policy, put its name in the annotation windlass.io/rollout-policy of an ApplicationSet, Application or project.",
        ),
        actions(newButton("New policy", "rolloutpolicies", POLICY)),
      ),
      this.#objects(
        "rolloutpolicies",
        [
          ["Namespace", ({ metadata }) => metadata.namespace, "minor"],
          ["Steps", (policy) => expandable(steps(policy) || "defined by the ApplicationSet", policy.spec), "prose"],
        ],
        "Changes to the Applications that use this policy will be blocked until the policy is recreated.",
      ),
    ];
  }

  #configuration() {
    return [
      row(
        h("p.dim", {}, "As in Argo CD, argocd-cm contains settings and accounts, and argocd-rbac-cm contains the RBAC policy."),
        actions(newButton("New ConfigMap", "configmaps", CONFIG_MAP)),
      ),
      this.#objects(
        "configmaps",
        [["Keys", ({ data }) => expandable(Object.keys(data ?? {}).join(", ") || "none", data), "prose"]],
        "All settings in this ConfigMap will return to their defaults.",
        control(),
      ),
    ];
  }
}

/** @param {string} summary @param {unknown} value */
const expandable = (summary, value) => h("details", {}, h("summary", {}, summary), h("pre.lines", {}, yaml(value ?? {})));

export const settings = define("wl-settings", Settings);
