// Modal dialogs, form fields and toasts. A dialog stays open until its request succeeds, and shows the hub's error message if it fails.

import { h, patch } from "./dom.js";
import { actions, button, notice } from "./parts.js";
import { refetchAll } from "./view.js";
import { messageOf } from "./words.js";

const TOAST_MS = 6000;
let toastTimer = 0;

/** @typedef {Record<string, string>} Values the form's values by field name; unchecked checkboxes are absent */
/** @typedef {(values: Values) => Promise<string | undefined>} Run a form handler that returns the success message */

/** @param {string} text */
export function toast(text) {
  const container = document.getElementById("toast");
  container?.replaceChildren(text);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => container?.replaceChildren(), TOAST_MS);
}

// Close dialogs on back or forward navigation, except those with unsaved input (which have `oncancel` set).
addEventListener("popstate", () => {
  for (const open of document.querySelectorAll("dialog")) if (!open.oncancel) open.close();
});

addEventListener("beforeunload", (event) => {
  if ([...document.querySelectorAll("dialog")].some((open) => open.oncancel)) event.preventDefault();
});

/**
 * Reports the outcome of an action that has no dialog: a toast on success, an error dialog on failure.
 * @param {Promise<unknown>} work @param {string} done
 */
export function reportOutcome(work, done) {
  work.then(() => toast(done), showFailure);
}

/** @param {unknown} error */
export const showFailure = (error) => dialog({ title: "The action failed", body: h("p.lines", {}, messageOf(error)) });

/** @param {HTMLFormElement} form @returns {Values} */
export const valuesOf = (form) => Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value)]));

/** @typedef {{element: HTMLDialogElement, form: HTMLFormElement}} Modal */

/**
 * Creates a dialog with an empty form, which the caller fills and shows. Escape does not discard input, but calls `warn`.
 * @param {string} title @param {(warning: Content) => void} warn @returns {Modal}
 */
function createModal(title, warn) {
  const element = document.body.appendChild(document.createElement("dialog"));
  const form = element.appendChild(document.createElement("form"));
  form.oninput = ({ target }) => {
    if (!(target instanceof Element) || !target.matches("textarea, .field input:not([name=typed])")) return;
    element.oncancel = (event) => {
      event.preventDefault();
      warn(notice("warn", "You have unsaved changes", "Click Cancel to discard them."));
    };
    // Browsers allow the `cancel` event to be prevented only twice, so Escape is also intercepted here.
    element.onkeydown = (event) => {
      if (event.key === "Escape") element.oncancel?.(event);
    };
  };
  element.onclose = () => element.remove();
  element.ariaLabel = title;
  return { element, form };
}

/**
 * Like `createModal`, unless that dialog is already open. A button that loads data first gets both clicks of a double click.
 * @param {string} title @param {(warning: Content) => void} warn
 */
export function openModal(title, warn) {
  const isOpen = [...document.querySelectorAll("dialog[open]")].some(({ ariaLabel }) => ariaLabel === title);
  return isOpen ? undefined : createModal(title, warn);
}

/**
 * Opens a dialog. `run` handles the submit button; without it, the dialog only shows information. `check` adds a Check button, which
 * validates the input and leaves the dialog open.
 * @param {{title: string, body: Content, verb?: string, run?: Run, check?: Run, isDangerous?: boolean}} options
 */
export function dialog({ title, body, verb, run, check, isDangerous }) {
  // Two failures have the same title, and both must be shown.
  const modal = run ? openModal(title, draw) : createModal(title, draw);
  if (!modal) return;
  const { element, form } = modal;
  let isBusy = false;

  /** @param {Content} [outcome] */
  function draw(outcome) {
    const submit = h(isDangerous ? "button.primary.danger" : "button.primary", { "aria-disabled": isBusy }, verb);
    // A request in progress cannot be cancelled, so the button reads Close.
    const close = button(run && !isBusy ? "Cancel" : "Close", () => element.close());
    const buttons = actions(close, check && button("Check", () => runHandler(check)), run && submit);
    patch(form, [h("h2", {}, title), h("div.stack", {}, body), h("div", { role: "alert" }, outcome), buttons]);
  }

  /** @param {Run} work */
  async function runHandler(work) {
    if (isBusy) return;
    isBusy = true;
    draw();
    try {
      const message = await work(valuesOf(form)).finally(() => {
        isBusy = false;
      });
      if (work === check) return draw(notice("good", message, ""));
      element.close();
      if (message) toast(message);
    } catch (error) {
      if (element.open) draw(notice("bad", "The action failed", messageOf(error)));
      else showFailure(error);
    }
    refetchAll();
  }

  form.onsubmit = (event) => {
    event.preventDefault();
    if (run) runHandler(run);
  };
  draw();
  element.showModal();
}

/**
 * Renders a labelled input, or a text area if `more` has `rows`.
 * @param {string} label @param {string} name @param {Record<string, unknown>} more HTML attributes
 */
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
export function checkbox(label, name, checked = false, hint = "") {
  return h("label.checkbox", {}, h("input", { type: "checkbox", name, checked }), h("span", {}, label, hint && h("small", {}, hint)));
}

/** @param {Content[]} fields */
export const columns = (...fields) => h("div.columns", {}, fields);

/** Renders text with a Copy button. @param {string} text */
export function copyable(text) {
  return [
    h("pre.lines", {}, text),
    h(
      "div",
      {},
      button("Copy", () => reportOutcome(navigator.clipboard.writeText(text), "Copied.")),
    ),
  ];
}
