// Dialogs and their fields. One stays open until the hub has agreed, and shows a refusal in the hub's own words.

import { h, patch } from "./dom.js";
import { actions, button, notice } from "./parts.js";
import { askAgain } from "./view.js";
import { messageOf } from "./words.js";

const TOAST_MS = 6000;
let toastTimer = 0;

/** @typedef {Record<string, string>} Values what the fields hold, by name; a box without a tick is absent */
/** @typedef {(values: Values) => Promise<string | undefined>} Run gives what to tell the person */

/** @param {string} text */
export function toast(text) {
  const place = document.getElementById("toast");
  place?.replaceChildren(text);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => place?.replaceChildren(), TOAST_MS);
}

// A question is about the view behind it; a text that somebody has typed stays.
addEventListener("popstate", () => {
  for (const open of document.querySelectorAll("dialog")) if (!open.oncancel) open.close();
});

addEventListener("beforeunload", (event) => {
  if ([...document.querySelectorAll("dialog")].some((open) => open.oncancel)) event.preventDefault();
});

/** For what needs no confirmation. @param {Promise<unknown>} work @param {string} done */
export function attempt(work, done) {
  work.then(
    () => toast(done),
    (error) => dialog({ title: "That did not work", body: h("p.lines", {}, messageOf(error)) }),
  );
}

/** @param {HTMLFormElement} form @returns {Values} */
export const valuesOf = (form) => Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value)]));

/**
 * Without `run` it only tells something. `check` tries what `run` would do, and leaves the dialog open.
 * @param {{title: string, body: Content, verb?: string, run?: Run, check?: Run, isDangerous?: boolean}} options
 */
export function dialog({ title, body, verb, run, check, isDangerous }) {
  const element = document.body.appendChild(document.createElement("dialog"));
  const form = element.appendChild(document.createElement("form"));
  let isBusy = false;

  /** @param {Content} [outcome] */
  function draw(outcome) {
    const submit = h(isDangerous ? "button.primary.danger" : "button.primary", { "aria-disabled": isBusy }, verb);
    // What is on its way cannot be called back.
    const close = button(run && !isBusy ? "Cancel" : "Close", () => element.close());
    const buttons = actions(close, check && button("Check", () => carryOut(check)), run && submit);
    patch(form, [h("h2", {}, title), h("div.stack", {}, body), h("div", { role: "alert" }, outcome), buttons]);
  }

  /** @param {Run} work */
  async function carryOut(work) {
    if (isBusy) return;
    isBusy = true;
    draw();
    try {
      const said = await work(valuesOf(form)).finally(() => {
        isBusy = false;
      });
      if (work === check) return draw(notice("good", said, ""));
      element.close();
      if (said) toast(said);
    } catch (error) {
      if (element.open) draw(notice("bad", "That did not work", messageOf(error)));
      else dialog({ title: "That did not work", body: h("p.lines", {}, messageOf(error)) });
    }
    askAgain();
  }

  form.onsubmit = (event) => {
    event.preventDefault();
    if (run) carryOut(run);
  };
  form.oninput = ({ target }) => {
    if (!(target instanceof Element) || !target.matches("textarea, .field input:not([name=typed])")) return;
    element.oncancel = (event) => {
      event.preventDefault();
      draw(notice("warn", "Your text is not saved", "Cancel throws it away."));
    };
    // A browser lets a dialog refuse to be cancelled only twice.
    element.onkeydown = (event) => {
      if (event.key === "Escape") element.oncancel?.(event);
    };
  };
  element.onclose = () => element.remove();
  element.ariaLabel = title;
  draw();
  element.showModal();
}

/**
 * Says what will happen, and does it after a yes.
 *  @param {string} verb  @param {string} what  @param {Content} effect  @param {() => Promise<unknown>} work
 */
export function confirm(verb, what, effect, work, isDangerous = true) {
  const run = () => work().then(() => `${verb} ${what}: accepted.`);
  dialog({ title: `${verb} ${what}?`, body: h("p", {}, effect), verb, run, isDangerous });
}

/** @param {string} label @param {string} name @param {Record<string, unknown>} more attributes; with `rows` it takes several lines */
export function field(label, name, more = {}) {
  return h("label.field", {}, label, h(more.rows ? "textarea" : "input", { name, autocomplete: "off", spellcheck: "false", ...more }));
}

/** @param {string} label @param {string} name @param {string[]} values */
export function select(label, name, values, value = values[0]) {
  return h(
    "label.field",
    {},
    label,
    h(
      "select",
      { name, value },
      values.map((one) => h("option", {}, one)),
    ),
  );
}

/** @param {string} label @param {string} name */
export function tick(label, name, checked = false, hint = "") {
  return h("label.tick", {}, h("input", { type: "checkbox", name, checked }), h("span", {}, label, hint && h("small", {}, hint)));
}

/** @param {Content[]} fields */
export const columns = (...fields) => h("div.columns", {}, fields);

/** @param {string} text */
export function copyable(text) {
  return [
    h("pre.lines", {}, text),
    h(
      "div",
      {},
      button("Copy", () => attempt(navigator.clipboard.writeText(text), "Copied.")),
    ),
  ];
}
