// What is set up once: projects, repositories, rollout policies, accounts, and the settings of the hub.

import { param } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { deleteButton, editButton, newButton, viewButton } from "../lib/editor.js";
import { actions, answered, heading, row, search, table, tabs, tags } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { list } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { matching } from "../lib/words.js";
import { yaml } from "../lib/yaml.js";
import { accounts } from "./accounts.js";
import { repositories } from "./repositories.js";
import { settingWarnings } from "./warnings.js";

const CONTROL = { namespace: api.CONTROL_NAMESPACE };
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
        Accounts: () => accounts({}),
        Configuration: may("list", "configmaps", CONTROL) && (() => this.#configuration()),
      }),
    ];
  }

  /**
   * @template {Kind} K
   *
   * @param {K} kind
   *
   * @param {Column<Api.Objects[K]>[]} columns
   *
   * @param {string} effect of a deletion
   *
   * @param {Partial<Named>} [place]
   */
  #objects(kind, columns, effect, place) {
    const words = kind === "appprojects" ? param("search") : "";
    return answered(
      this.ask(kind, () => api.getList(kind, place), every(10)),
      ({ items }) =>
        table(
          matching(list(items), words, ({ metadata }) => [metadata.name]),
          [
            ["Name", ({ metadata }) => metadata.name, "name"],
            ...columns,
            [
              "Actions",
              (object) => row(editButton(kind, object.metadata) || viewButton(object), deleteButton(kind, object.metadata, effect)),
              "bare",
            ],
          ],
          words ? undefined : may("create", kind, CONTROL) ? "None yet." : "None that this account may see.",
        ),
    );
  }

  #projects() {
    return [
      row(
        h("p.dim", {}, "A project says what its Applications may deploy, from where, to where and when."),
        actions(search("Search projects"), newButton("New project", "appprojects", PROJECT)),
      ),
      this.#objects(
        "appprojects",
        [
          ["Repositories", ({ spec }) => tags(list(spec?.sourceRepos)), "minor"],
          ["Destinations", ({ spec }) => tags(list(spec?.destinations).map((to) => `${to.name || to.server} / ${to.namespace ?? ""}`))],
          [
            "Sync windows",
            ({ spec }) => tags(list(spec?.syncWindows).map((one) => `${one.kind} ${one.schedule} for ${one.duration}`)),
            "minor",
          ],
          ["Roles", ({ spec }) => tags(list(spec?.roles).map(({ name }) => name)), "minor"],
          ["Description", ({ spec }) => spec?.description, "minor prose"],
        ],
        "Its roles and their tokens end. A project that has Applications is not deleted.",
      ),
    ];
  }

  #policies() {
    /** @param {Api.RolloutPolicy} policy */
    const steps = ({ spec }) =>
      list(spec?.steps)
        .map((step, index) => step.name || index + 1)
        .join(" → ");
    return [
      row(
        h("p.dim", {}, "A set, an Application or a project follows the policy that its annotation windlass.io/rollout-policy names."),
        actions(newButton("New policy", "rolloutpolicies", POLICY)),
      ),
      this.#objects(
        "rolloutpolicies",
        [
          ["Namespace", ({ metadata }) => metadata.namespace, "minor"],
          ["Steps", (policy) => unfolding(steps(policy) || "those of the set", policy.spec), "prose"],
        ],
        "Changes of all that names it are held until it is there again.",
      ),
    ];
  }

  #configuration() {
    return [
      row(
        h("p.dim", {}, "As in Argo CD: argocd-cm holds settings and accounts, argocd-rbac-cm who may do what."),
        actions(newButton("New ConfigMap", "configmaps", CONFIG_MAP)),
      ),
      this.#objects(
        "configmaps",
        [["Keys", ({ data }) => unfolding(Object.keys(data ?? {}).join(", ") || "none", data), "prose"]],
        "All that it sets goes back to its default.",
        CONTROL,
      ),
    ];
  }
}

/** @param {string} summary @param {unknown} value */
const unfolding = (summary, value) => h("details", {}, h("summary", {}, summary), h("pre.lines", {}, yaml(value ?? {})));

export const settings = define("wl-settings", Settings);
