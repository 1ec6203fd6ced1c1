// One Application: how it stands and what to do about it, then its resources, diff, history, last sync, events and logs.

import { here } from "../lib/address.js";
import * as api from "../lib/api.js";
import { confirm } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { editButton } from "../lib/editor.js";
import * as live from "../lib/live.js";
import { drift, manifest } from "../lib/manifest.js";
import {
  answered,
  button,
  facts,
  heading,
  labels,
  link,
  missing,
  notice,
  renderContent,
  revisions,
  status,
  table,
  tabs,
  tags,
  time,
} from "../lib/parts.js";
import { mayApp } from "../lib/rights.js";
import { list, outcomeOf, phaseOf, revisionsOf, sourcesOf } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";
import { sentence } from "../lib/words.js";
import { clusterLink } from "./application-table.js";
import { commits } from "./commit.js";
import { history, initiator } from "./history.js";
import { logs } from "./logs.js";
import { operationButtons } from "./operations.js";
import { events } from "./resource.js";
import { rolloutsOf } from "./rollouts.js";
import { tree } from "./tree.js";

/** @type {Record<string, [title: string, advice: string] | undefined>} */
const CONDITIONS = {
  AgentUpgradeRequired: ["The agent must be upgraded", ""],
  AgentVersionWarning: ["The agent lacks a safeguard", ""],
  ComparisonError: [
    "Git cannot be compared with the cluster",
    "What runs stays as it is. Mend what the message names: the source, its credentials or the agent.",
  ],
  InvalidSpecError: ["The spec, or its project, does not allow this", "Edit the Application, or its project under Settings."],
  SyncError: ["A sync has failed", "The tab Operation says which resource was refused. Commit a correction, or sync again."],
  DeletionError: ["The deletion waits", ""],
  Quarantined: ["The newest commit was taken back", "Commit a correction: this one is not tried again by itself."],
  RenderingChanged: ["An upgrade of Windlass changed the manifests", "Review the diff, then sync."],
  RolloutPending: ["A change waits", ""],
  SyncPending: ["A sync waits", ""],
  SharedResourceWarning: ["Another Application has the same resource", "Take it out of one of them."],
  RepeatedResourceWarning: ["A resource is there more than once", "Keep one of them in Git."],
  ExcludedResourceWarning: ["The settings exclude a resource", "Take it out of Git, or out of resource.exclusions in argocd-cm."],
  SettingsWarning: ["A setting has no effect", "Correct it under Settings."],
  SourceWarning: ["Reading the source gave a warning", ""],
  UnsupportedWarning: ["A setting of this Application has no effect", ""],
  ReconcileSkipped: ["Reconciliation is paused", ""],
};

/** @extends {View<Named>} */
class Application extends View {
  render() {
    const app = live.applications.find(this.props);
    if (!app) return missing(live.applications, this.props.name);
    // Some conditions are true of the moment, and change no version.
    const answer = this.ask("whole", () => api.get("applications", app), [app.version, every(10)]);
    const buttons = answer.value && operationButtons([app], answer.value, editButton("applications", app));
    return [
      heading(app.name, [status(app.health), status(app.sync), status(app.activity)], buttons),
      answered(answer, (whole) => [
        about(app, whole),
        h("div.stack", {}, away(app), running(app, whole), consent(app, whole), conditions(whole)),
        tabs("tab", {
          Resources: () => tree({ app, whole }),
          Diff: () =>
            app.sync === "Unknown"
              ? h("p.quiet", {}, "Git and the cluster cannot be compared now.")
              : renderContent(
                  this.ask("diff", async () => drift((await api.below("GET", "applications", app, "managedresources")).items), [
                    app.version,
                    every(10),
                  ]),
                ),
          History: () => history({ app, whole }),
          Operation: () => operation(whole.status?.operationState),
          Events: () => events(this, app, {}),
          Logs: mayApp("get", app, "logs") && (() => logs({ app, query: {} })),
          Manifest: () => manifest({ ...whole, status: undefined }),
        }),
      ]),
    ];
  }
}

export const application = define("wl-application", Application);

/** @param {App} app @param {Api.Application} whole */
function about(app, { spec, status: said }) {
  const automated = spec.syncPolicy?.automated;
  const policy =
    automated && automated.enabled !== false ? ["automated", automated.selfHeal && "self-heal", automated.prune && "prune"] : ["by hand"];
  const set = app.set && { namespace: app.namespace, name: app.set };
  const ofProject = rolloutsOf("AppProject", { namespace: api.CONTROL_NAMESPACE, name: app.project }).filter(({ object }) =>
    app.revisions.includes(object.spec?.revision ?? ""),
  );
  const [rollout] = set ? rolloutsOf("ApplicationSet", set) : [...ofProject, ...rolloutsOf("Application", app)];
  const sources = sourcesOf(spec).map(({ repoURL, path, chart, ref, targetRevision }, index) => {
    const words = [repoURL, chart || path, ref && `$${ref}`, targetRevision || "HEAD"].filter(Boolean);
    return h("div", {}, words.join(" · "), " ", revisions(app.revisions.slice(index, index + 1)));
  });
  return facts([
    [sources.length > 1 ? "Sources" : "Source", sources],
    ["Commit", commits(app, app.revisions)],
    ["Last deployed", app.sync !== "Synced" && revisions(revisionsOf(list(said?.history).at(-1)))],
    ["Cluster", clusterLink(app)],
    ["Namespace", spec.destination?.namespace],
    ["Project", app.project],
    ["Sync", policy.filter(Boolean).join(", ")],
    ["Made by", set && link("applicationsets", set)],
    ["Rollout", rollout && outcomeOf(rollout) !== "By hand" && link("rollouts", rollout, outcomeOf(rollout))],
    ["Images", tags(list(said?.summary?.images))],
    ["Labels", labels(app)],
    ...list(spec.info).map(({ name, value }) => /** @type {[string, Content]} */ ([name, linked(value)])),
  ]);
}

/** @param {string} text */
const linked = (text) => (/^https?:\/\/\S+$/.test(text) ? h("a", { href: text, target: "_blank", rel: "noreferrer" }, text) : text);

/** @param {string} text with commands between backticks */
const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));

/** One notice for each type, errors first; many of one type are folded. @param {Api.Application} whole */
function conditions(whole) {
  const types = [...Map.groupBy(list(whole.status?.conditions), ({ type = "" }) => type)];
  types.sort(([a], [b]) => Number(b.endsWith("Error")) - Number(a.endsWith("Error")));
  return types.map(([type, all]) => {
    const [title, advice] = CONDITIONS[type] ?? [type, ""];
    const tone = type.endsWith("Error") ? "bad" : type.endsWith("Pending") ? "busy" : "warn";
    const [first, ...rest] = all.map(({ message = "" }) => h("p", {}, withCode(sentence(message))));
    const more = rest.length > 0 && h("details", {}, h("summary", {}, `${rest.length} more`), rest);
    return notice(tone, title, [first, more, h("p.dim", {}, advice)]);
  });
}

/** Until the hub calls it Unknown, what its agent said last stands. @param {App} app */
function away(app) {
  const cluster = live.clusters.find({ name: app.cluster });
  const isAway = cluster && phaseOf(cluster) === "Disconnected";
  return isAway && notice("silent", `The agent of ${app.cluster} is not connected`, "This is what it said last. Pods cannot be shown.");
}

/** A sync that runs or has failed. @param {App} app @param {Api.Application} whole */
function running(app, whole) {
  const message = sentence(whole.status?.operationState?.message ?? "");
  const details = h("a.button", { href: here({ tab: "operation" }) }, "Details");
  if (app.activity === "SyncFailed") return notice("bad", "The last sync has failed", message, details);
  const stop = () => api.argo("DELETE", ["applications", app.name, "operation"], { query: { appNamespace: app.namespace } });
  const ask = () => confirm("Terminate", `the sync of ${app.name}`, "What is applied already stays; the rest is not applied.", stop);
  return (
    app.activity === "Syncing" &&
    notice("busy", "A sync is running", message, details, mayApp("sync", app) && button("Terminate", ask, "danger"))
  );
}

/** What `Prune=confirm` or `Delete=confirm` holds. @param {App} app @param {Api.Application} whole */
function consent(app, { metadata, status: said }) {
  /** @type {({message?: string, startedAt?: string} | undefined)[]} */
  const waits = [app.activity === "Syncing" ? said?.operationState : undefined, ...list(said?.conditions)];
  const held = waits.find((one) => /(pruning|needs) confirmation/.test(one?.message ?? ""));
  if (!held || !mayApp("update", app)) return false;
  const agree = async () => {
    const { status: now } = await api.get("applications", app);
    /** @type {typeof waits} */
    const current = [now?.operationState, ...list(now?.conditions)];
    const isSame = current.some((one) => one?.message === held.message && one?.startedAt === held.startedAt);
    if (!isSame) throw new Error("Something else waits by now, and nothing was confirmed. Look at it again.");
    // Only a yes from after the question counts, and this machine's clock may be behind.
    const asked = Date.parse(metadata.deletionTimestamp ?? held.startedAt ?? "") || 0;
    const at = new Date(Math.max(Date.now(), asked)).toISOString().replace(/\.\d+/, "");
    return api.annotate("applications", app, { "argocd.argoproj.io/deletion-approved": at });
  };
  const ask = () => confirm("Confirm", `the deletions of ${app.name}`, held.message, agree);
  return notice("warn", "Resources are deleted only when a person agrees", "", button("Confirm", ask, "danger"));
}

/** @param {Api.OperationState | undefined} state */
function operation(state) {
  if (!state) return h("p.quiet", {}, "It has never been synced.");
  return [
    facts([
      [state.operation?.sync?.dryRun ? "Dry run" : "Phase", status(state.phase)],
      ["Revision", revisions(revisionsOf(state.syncResult))],
      ["By", initiator(state.operation)],
      ["Begun", time(state.startedAt)],
      ["Finished", time(state.finishedAt)],
      ["Message", state.message],
    ]),
    table(
      list(state.syncResult?.resources),
      [
        ["Kind", (one) => one.kind],
        ["Name", (one) => one.name, "name"],
        ["Result", (one) => status(one.status || one.hookPhase)],
        ["Phase", (one) => one.syncPhase, "minor"],
        ["Message", (one) => one.message, "prose"],
      ],
      "The agent has not reported on single resources.",
    ),
  ];
}
