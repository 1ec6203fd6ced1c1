// The section of the rollout view that shows the changes that an approval would deploy.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { manifestDiffs } from "../lib/manifest.js";
import { link, notice, renderContent, row, section } from "../lib/parts.js";
import { asArray, nameOf } from "../lib/status.js";
import { count, number, resourceTitle } from "../lib/words.js";

/** @import { View } from "../lib/view.js" */

/** The maximum number of Applications that are listed by name for one diff. */
const NAMES_MAX = 12;
/** The maximum number of different diffs that are shown. */
const GROUPS_MAX = 10;

/**
 * Renders the changes that an approval of the rollout would deploy. They are requested only when the rollout changes, because the hub
 * reads the manifests of every Application.
 * @param {View<ObjectName>} view @param {RolloutRow} found
 */
export function pendingChanges(view, found) {
  const load = async () => groups((await api.subresource("GET", "rollouts", found, "diff")).status);
  return (
    found.object.status?.number !== undefined &&
    section("Changes that an approval deploys", renderContent(view.request("diff", load, [found.name, found.version])))
  );
}

/** @param {Api.DiffGroup} group */
const sizeOf = (group) => group.applications.length + group.more;

/** @param {Api.RolloutDiff} diff @returns {Content} */
function groups(diff) {
  const all = asArray(diff.groups);
  const hidden = all.slice(GROUPS_MAX).reduce((sum, group) => sum + sizeOf(group), diff.omitted);
  if (all.length === 0 && hidden === 0) return h("p.quiet", {}, "No Application has a change left to deploy.");
  return [
    hidden > 0 && notice("warn", `The changes to ${count(hidden, "more Application")} are not shown`, "An approval deploys them too."),
    all.slice(0, GROUPS_MAX).map(oneGroup),
  ];
}

/** @param {Api.DiffGroup} group */
function oneGroup(group) {
  const { applications, example, destination, spec, resources, omittedResources } = group;
  const size = sizeOf(group);
  const members = [
    applications.slice(0, NAMES_MAX).map((one) => link("applications", nameOf(one.application))),
    size > NAMES_MAX && `and ${number(size - NAMES_MAX)} more`,
  ];
  if (destination?.after === null)
    return notice("bad", `An approval deletes ${count(size, "Application")}`, [
      row(members),
      "Its confirmation lists the deleted resources.",
    ]);
  const versions = [
    ...(destination
      ? [
          {
            title: "Destination",
            before: destination.before && { spec: { destination: destination.before } },
            after: { spec: { destination: destination.after } },
          },
        ]
      : []),
    ...(spec ? [{ title: "Sync settings", before: { spec: spec.before }, after: { spec: spec.after } }] : []),
    ...resources.map((one) => ({ ...one, title: resourceTitle(one) })),
  ];
  const whose = size > 1 ? ` Resource names and unchanged lines are from ${nameOf(example).name}.` : "";
  return h(
    "div.stack",
    { key: example },
    row(h("strong", {}, `${count(size, "Application")}:`), members),
    omittedResources > 0 && notice("warn", `${count(omittedResources, "changed resource")} not shown`, "The diff is too large."),
    manifestDiffs(versions, `− is running now, + is this rollout.${whose}`, "There is no difference to show."),
  );
}
