// Stored settings that have no effect. Applications show theirs as conditions.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { notice } from "../lib/parts.js";
import { list } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";

/** Warnings that are shown without unfolding. */
const SHOWN = 3;

/** @extends {View<{}>} */
class SettingWarnings extends View {
  render() {
    const { value } = this.ask("warnings", api.settingWarnings, every(30));
    const lines = list(value?.items).map(line);
    if (lines.length === 0) return [];
    const more = `${lines.length - SHOWN} more${value?.truncated ? ", and others that windlass lint lists" : ""}`;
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
