// What is done to one Application or to many: create, sync, refresh, delete.

import { go, pageOf, setParams } from "../lib/address.js";
import * as api from "../lib/api.js";
import { attempt, columns, dialog, field, select, tick } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { button, revisions, tags } from "../lib/parts.js";
import { mayApp, maySync } from "../lib/rights.js";
import { list, revisionsOf, sourcesOf } from "../lib/status.js";
import { count, messageOf, number } from "../lib/words.js";

/** Requests at a time. */
const AT_ONCE = 6;
/** Applications that are named in a dialog or an error, and whose rights decide what is offered. */
const NAMED_MAX = 12;
/** Clusters that a field suggests. */
const SUGGESTED_MAX = 500;
const PROPAGATION = "PrunePropagationPolicy";
const SYNC_OPTIONS = {
  "CreateNamespace=true": "Create the namespace",
  "ApplyOutOfSyncOnly=true": "Only what is out of sync",
  "ServerSideApply=true": "Server-side apply",
  "Replace=true": "Replace instead of change",
  "PruneLast=true": "Prune last",
  "ApprovePrune=true": "Prune beyond the budget",
  "Validate=false": "Skip schema validation",
  "RespectIgnoreDifferences=true": "Respect ignored differences",
};

/** @param {App[]} apps */
const titleOf = (apps) => (apps.length === 1 ? apps[0].name : count(apps.length, "application"));

/** @param {string[]} words */
const few = (words) => (words.length > NAMED_MAX ? [...words.slice(0, NAMED_MAX), `and ${number(words.length - NAMED_MAX)} more`] : words);

/** @param {App[]} apps */
const namesOf = (apps) =>
  apps.length > 1 && tags(few(apps.map(({ namespace, name }) => (namespace === api.CONTROL_NAMESPACE ? name : `${namespace}/${name}`))));

/**
 * Tries all, and fails with those that were refused. Only they stay in `left`, so that a second try repeats nothing.
 * @param {Set<App>} left @param {(app: App) => Promise<unknown>} work
 */
async function forEach(left, work) {
  const [size, queue] = [left.size, [...left].values()];
  /** Names by what was said. @type {Map<string, string[]>} */
  const refused = new Map();
  const worker = async () => {
    for (const app of queue)
      await work(app).then(
        () => left.delete(app),
        (error) => refused.set(messageOf(error), [...(refused.get(messageOf(error)) ?? []), app.name]),
      );
  };
  await Promise.all(Array.from({ length: AT_ONCE }, worker));
  const share = size > 1 ? [`${number(size - left.size)} of ${number(size)} were accepted. These were not:`] : [];
  const refusals = [...refused].map(([why, names]) => `${few(names).join(", ")}: ${why}`);
  if (left.size > 0) throw new Error([...share, ...few(refusals)].join("\n"));
}

/** It as it is now, unless another one has taken its name while a dialog was open. @param {App} app */
export async function stillThere(app) {
  const now = await api.get("applications", app);
  if (now.metadata.creationTimestamp !== app.createdAt) throw new Error("Another Application has this name by now, and is left alone.");
  return now;
}

/**
 * @param {App[]} apps
 *
 * @param {Api.Application} [whole] the Application, where it is one and at hand
 *
 * @param {Api.ResourceKey} [resource] only this one
 */
export function sync(apps, whole, resource) {
  const left = new Set(apps);
  const own = list(whole?.spec.syncPolicy?.syncOptions);
  const sources = sourcesOf(whole?.spec);
  const what = resource ? `${resource.kind} ${resource.name}` : titleOf(apps);
  const more = columns(
    Object.entries(SYNC_OPTIONS).map(([option, label]) => tick(label, option, own.includes(option))),
    select("Pruning", PROPAGATION, ["as configured", "foreground", "background", "orphan"]),
    field("Retries", "retries", { type: "number", min: 0, placeholder: "as configured" }),
  );
  dialog({
    title: `Sync ${what}`,
    body: [
      namesOf(apps),
      tick("Pass the gates", "pass", false, "Also where a Rollout has not released the commit, or has taken it back."),
      sources.length === 1 && field("Revision", "revision", { placeholder: sources[0].targetRevision || "HEAD" }),
      whole && apps[0].revisions.length > 0 && h("p.dim", {}, "The newest that the hub has read is ", revisions(apps[0].revisions), "."),
      columns(
        tick("Prune", "prune", false, "Delete what Git no longer has."),
        tick("Dry run", "dryRun", false, "Only say what would happen."),
        tick("Apply only", "applyOnly", false, "Run no hooks."),
        tick("Force", "force", false, "Delete and create what refuses a change."),
      ),
      h("details", {}, h("summary", {}, "More options"), more),
    ],
    verb: "Sync",
    async run(values) {
      await forEach(left, async (app) => {
        const now = await stillThere(app);
        const isOther = app.revisions.length > 0 && String(revisionsOf(now.status?.sync)) !== String(app.revisions);
        if (whole && isOther && !values.revision) throw new Error("Git has another commit by now. Cancel, and look at its diff.");
        const held = list(now.status?.conditions).find(({ type }) => ["Quarantined", "RolloutPending"].includes(type));
        if (held && !values.pass && !values.dryRun)
          throw new Error(`It is held: tick "Pass the gates" to sync it all the same.\n${held.message}`);
        // The boxes show the options of one Application; to those of many they add.
        const kept = whole ? own.filter((option) => !(option in SYNC_OPTIONS)) : list(now.spec.syncPolicy?.syncOptions);
        const passes = held?.type === "Quarantined" && values.pass && (await api.review("override", "applications", app));
        const body = {
          ...syncRequest(values, passes ? [...kept, "Override=true"] : kept),
          appNamespace: app.namespace,
          resources: resource && [resource],
        };
        return api.argo("POST", ["applications", app.name, "sync"], { body });
      });
      if (whole && values.dryRun) setParams({ tab: "operation" });
      return `A ${values.dryRun ? "dry run" : "sync"} of ${what} is asked for.`;
    },
  });
}

/** @param {Record<string, string>} values @param {string[]} kept options that hold unless the form says otherwise */
function syncRequest(values, kept) {
  const chosen = Object.keys(SYNC_OPTIONS).filter((option) => values[option]);
  if (values[PROPAGATION] !== "as configured") chosen.push(`${PROPAGATION}=${values[PROPAGATION]}`);
  const byName = new Map([...kept, ...chosen].map((option) => [option.split("=")[0], option]));
  return {
    revision: values.revision,
    prune: Boolean(values.prune),
    dryRun: Boolean(values.dryRun),
    strategy: { [values.applyOnly ? "apply" : "hook"]: { force: Boolean(values.force) } },
    syncOptions: { items: [...byName.values()] },
    retryStrategy: values.retries ? { limit: Number(values.retries) } : undefined,
  };
}

/** @param {App[]} apps @param {"normal" | "hard"} how */
function refresh(apps, how) {
  const work = forEach(new Set(apps), (app) => api.annotate("applications", app, { "argocd.argoproj.io/refresh": how }));
  attempt(work, `Git is asked again for ${titleOf(apps)}.`);
}

/** @param {App[]} apps */
function remove(apps) {
  const [left, what] = [new Set(apps), titleOf(apps)];
  dialog({
    title: `Delete ${what}?`,
    body: [
      namesOf(apps) || h("p", {}, `It deploys to ${[apps[0].cluster, apps[0].destination].filter(Boolean).join(" / ")}.`),
      tick("Delete the resources in the cluster, too", "cascade", true, "Otherwise they run on, and nobody heals them."),
      h("p.dim", {}, "What an ApplicationSet or another Application makes may be made again."),
      field(`Type “${what}” to confirm`, "typed", { required: true }),
    ],
    verb: "Delete",
    isDangerous: true,
    async run({ cascade, typed }) {
      if (typed.trim() !== what) throw new Error(`Nothing was deleted: type “${what}”.`);
      await forEach(left, async (app) => {
        await stillThere(app);
        await api.argo("DELETE", ["applications", app.name], { query: { appNamespace: app.namespace, cascade: Boolean(cascade) } });
      });
      if (location.pathname !== "/applications") go("/applications");
      return `The deletion of ${what} has begun.`;
    },
  });
}

/** @param {App} app */
const mayDelete = (app) => mayApp("delete", app);

/** @param {App[]} apps @param {Api.Application} [whole] @param {Content} [more] buttons before the last */
export function operationButtons(apps, whole, more) {
  const asked = apps.slice(0, NAMED_MAX);
  // Of more, rights are not asked: the hub refuses those that it must.
  const offered = (/** @type {(app: App) => boolean} */ isAllowed) => (apps.length > NAMED_MAX ? apps : apps.filter(isAllowed));
  return [
    asked.filter(maySync).length > 0 && button("Sync", () => sync(offered(maySync), whole), "primary"),
    apps.length > 0 && button("Refresh", () => refresh(apps, "normal")),
    whole && button("Hard refresh", () => refresh(apps, "hard")),
    more,
    asked.filter(mayDelete).length > 0 && button("Delete", () => remove(offered(mayDelete)), "danger"),
  ];
}

/** What all Applications in sight have in common, as those of a tenant do. @param {"project" | "namespace"} field */
function common(field) {
  const [first, ...others] = live.applications.all;
  return others.every((app) => app[field] === first[field]) ? first?.[field] : undefined;
}

export function createApplication() {
  const required = true;
  dialog({
    title: "New application",
    body: [
      columns(field("Name", "name", { required }), field("Project", "project", { required, value: common("project") ?? "default" })),
      field("Repository", "repoURL", { required, placeholder: "https://git.example.com/gitops.git" }),
      columns(
        field("Path, or chart", "path", { required }),
        field("Revision", "targetRevision", { value: "HEAD" }),
        field("Cluster", "cluster", { required, list: "clusters" }),
        field("Namespace", "namespace", { required }),
        field("Kept on the hub in", "home", { required, value: common("namespace") ?? api.CONTROL_NAMESPACE }),
        tick("It is a Helm repository", "isChart"),
        tick("Create the namespace", "creates", true),
        tick("Sync and heal by itself", "isAutomated"),
        tick("Then prune, too", "prune"),
        tick("Do not try it first", "unchecked"),
      ),
      h(
        "datalist",
        { id: "clusters" },
        live.clusters.all.slice(0, SUGGESTED_MAX).map(({ name }) => h("option", {}, name)),
      ),
    ],
    verb: "Create",
    async run({ name, home, project, repoURL, path, targetRevision, cluster, namespace, isChart, creates, isAutomated, prune, unchecked }) {
      const isUnknown = cluster !== "in-cluster" && !live.clusters.find({ name: cluster }) && (await api.canI(["clusters", "get", "*"]));
      if (isUnknown) throw new Error(`Cluster: there is none named “${cluster}”. Choose one of the list, or add it under Fleet.`);
      const metadata = { name, namespace: home };
      const spec = {
        project,
        source: { repoURL, targetRevision, [isChart ? "chart" : "path"]: path },
        destination: { name: cluster, namespace },
        syncPolicy: {
          automated: isAutomated && { selfHeal: true, prune: Boolean(prune) },
          syncOptions: creates && ["CreateNamespace=true"],
        },
      };
      const body = { apiVersion: "argoproj.io/v1alpha1", kind: "Application", metadata, spec };
      if (!unchecked) await api.below("POST", "applications", metadata, "manifests", { body });
      await api.create("applications", body);
      go(pageOf("applications", metadata));
      return `${name} is created.`;
    },
  });
}
