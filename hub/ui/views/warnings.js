// Warnings about stored settings that have no effect. Warnings about an Application's settings appear as its conditions instead.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { notice } from "../lib/parts.js";
import { asArray } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";

/** The number of warnings that are shown before the list is expanded. */
const SHOWN = 3;

/** @extends {View<{}>} */
class SettingWarnings extends View {
  render() {
    const { value } = this.request("warnings", api.settingWarnings, every(30));
    const lines = asArray(value?.items).map(line);
    if (lines.length === 0) return [];
    const more = `${lines.length - SHOWN} more${value?.truncated ? " (run windlass lint for the full list)" : ""}`;
    const folded = lines.length > SHOWN && h("details", {}, h("summary", {}, more), lines.slice(SHOWN));
    return notice("warn", "Some settings have no effect", [lines.slice(0, SHOWN), folded]);
  }
}

/** @param {Api.SettingWarning} warning */
function line({ message, objects, count }) {
  const others = count > objects.length ? ` and ${count - objects.length} more` : "";
  return h("p", {}, message, " ", h("span.dim", {}, `(${objects.join(", ")}${others})`));
}

export const settingWarnings = define("wl-setting-warnings", SettingWarnings);
