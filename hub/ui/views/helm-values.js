// The Helm values of a source, each with the file or parameter that has set it. The hub decides which values the user may see.

import { param } from "../lib/address.js";
import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { renderResult, revisions, row, search, table } from "../lib/parts.js";
import { define, View } from "../lib/view.js";
import { filterBySearch } from "../lib/words.js";
import { yamlLines } from "../lib/yaml.js";

/** @type {Record<Api.ValueOriginKind, string>} */
const ORIGINS = {
  ChartDefault: "Chart default",
  ValueFile: "Value file",
  EncryptedFile: "Encrypted file",
  Inline: "Application",
  Parameter: "Parameter",
  FileParameter: "File parameter",
  ClusterValue: "Cluster value",
  OverrideFile: ".argocd-source file",
};

/** @param {Api.HelmValue} one */
function valueCell(one) {
  if (one.origin.kind === "EncryptedFile") return h("span.dim", {}, "encrypted");
  return "value" in one ? h("code", {}, yamlLines(one.value).join("\n")) : h("span.dim", {}, "hidden");
}

/** @typedef {{app: ApplicationRow, fullApp: Api.Application, index: number}} Props */

/** @extends {View<Props>} */
class HelmValues extends View {
  render() {
    const { app, fullApp, index } = this.props;
    const { revision, revisions: all } = fullApp.status?.sync ?? {};
    /** @returns {Promise<Api.List<Api.HelmValue> & {revision: string}>} */
    const load = () =>
      api.argo("GET", ["applications", app.name, "helm-values"], { query: { appNamespace: app.namespace, sourceIndex: index } });
    return renderResult(this.request("values", load, JSON.stringify([fullApp.spec, revision, all])), (found) => {
      const isDefault = (/** @type {Api.HelmValue} */ one) => Number(one.origin.kind === "ChartDefault");
      const sorted = found.items.toSorted((a, b) => isDefault(a) - isDefault(b));
      const isHidden = sorted.some((one) => !("value" in one) && one.origin.kind !== "EncryptedFile");
      return [
        row(h("h3", {}, "Values in effect"), search("Search values and origins", "value")),
        h(
          "p.dim",
          {},
          ["At the target revision ", revisions([found.revision]), "."],
          app.sync === "OutOfSync" && " The Application is out of sync, so the cluster may run with other values.",
          isHidden && " Only users who may update the Application see the values themselves.",
        ),
        table(
          filterBySearch(sorted, param("value"), ({ name, origin }) => [name, origin.name, ORIGINS[origin.kind]]),
          [
            ["Name", (one) => h("code", {}, one.name)],
            ["Value", valueCell],
            ["Origin", ({ origin }) => [h("span.dim", {}, ORIGINS[origin.kind]), " ", origin.name]],
          ],
          sorted.length > 0 ? "No matches." : "The chart has no values.",
        ),
      ];
    });
  }
}

export const helmValues = define("wl-helm-values", HelmValues);
