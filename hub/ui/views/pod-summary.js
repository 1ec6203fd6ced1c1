// The summary of a live Pod: where it runs, why it is not ready, and the state of each container.

import { h } from "../lib/dom.js";
import { facts, notice, row, status, time } from "../lib/parts.js";
import { asArray } from "../lib/status.js";
import { count } from "../lib/words.js";

/** The reasons for which a container waits during a normal start. */
const STARTING = ["ContainerCreating", "PodInitializing"];

/** @param {Core.Pod} pod */
export function podSummary({ metadata, spec, status: podStatus = {} }) {
  const conditions = asArray(podStatus.conditions);
  const unscheduled = conditions.find(({ type, status }) => type === "PodScheduled" && status === "False");
  const isReady = conditions.some(({ type, status }) => type === "Ready" && status === "True");
  const statuses = [podStatus.initContainerStatuses, podStatus.containerStatuses, podStatus.ephemeralContainerStatuses].flatMap(asArray);
  /** @param {Core.Container[] | undefined} containers @param {string} role */
  const entries = (containers, role) =>
    asArray(containers).map((one) =>
      container(
        one,
        role === "init" && one.restartPolicy === "Always" ? "sidecar" : role,
        statuses.find(({ name }) => name === one.name),
      ),
    );
  return [
    unscheduled && notice("warn", "The Pod cannot be scheduled", unscheduled.message),
    podStatus.reason && notice("warn", podStatus.reason, podStatus.message),
    facts([
      ["Phase", metadata.deletionTimestamp ? "Terminating" : podStatus.phase],
      ["Ready", isReady ? "yes" : "no"],
      ["Node", spec?.nodeName],
      ["IP", podStatus.podIP],
      ["Started", time(podStatus.startTime)],
      ["QoS class", podStatus.qosClass],
      ["Service account", spec?.serviceAccountName],
    ]),
    h(
      "ul.containers",
      { "aria-label": "Containers" },
      entries(spec?.initContainers, "init"),
      entries(spec?.containers, ""),
      entries(spec?.ephemeralContainers, "ephemeral"),
    ),
  ];
}

/** @param {Core.Container} spec @param {string} role @param {Core.ContainerStatus | undefined} reported */
function container({ name, image, ports, resources }, role, reported) {
  const { state, lastState, restartCount = 0 } = reported ?? {};
  const previous = lastState?.terminated;
  const message = state?.waiting?.message ?? state?.terminated?.message;
  /** @param {string} title @param {Record<string, string> | undefined} amounts */
  const quantities = (title, amounts = {}) => {
    const pairs = Object.entries(amounts).map((pair) => pair.join(" "));
    return pairs.length > 0 && `${title}: ${pairs.join(", ")}`;
  };
  const details = [
    asArray(ports).length > 0 &&
      `Ports: ${asArray(ports)
        .map(({ containerPort, protocol = "TCP" }) => `${containerPort}/${protocol}`)
        .join(", ")}`,
    quantities("Requests", resources?.requests),
    quantities("Limits", resources?.limits),
  ].filter(Boolean);
  return h(
    "li",
    { key: name },
    row(
      h("strong", {}, name),
      role && h("span.dim", {}, role),
      reported && containerState(reported, role),
      restartCount > 0 && h("span.status.warn", {}, count(restartCount, "restart")),
    ),
    h("code", {}, image),
    message && h("p.lines", {}, message),
    previous && h("p", {}, `Last exit: ${exitOf(previous)} `, time(previous.finishedAt)),
    details.length > 0 && h("small", {}, details.join(" · ")),
  );
}

/** @param {Core.ContainerExit} exit */
const exitOf = ({ reason = "Terminated", exitCode }) => `${reason} (exit code ${exitCode})`;

/** @param {Core.ContainerStatus} reported @param {string} role */
function containerState({ state: { waiting, running, terminated } = {}, ready }, role) {
  if (terminated) return terminated.exitCode === 0 ? status("Completed", "good") : status(exitOf(terminated), "bad");
  if (waiting) return status(waiting.reason ?? "Waiting", !waiting.reason || STARTING.includes(waiting.reason) ? "busy" : "bad");
  // Init and ephemeral containers have no readiness probe.
  const isServing = ready || role === "init" || role === "ephemeral";
  return running && [isServing ? status("Running", "good") : status("Running, not ready", "warn"), time(running.startedAt)];
}
