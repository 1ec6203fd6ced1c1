// The confirmation of every action that the hub can forecast. It shows the forecast, and binds the action to it.

import * as api from "./api.js";
import { field, openModal, showFailure, toast, valuesOf } from "./dialog.js";
import { h, patch } from "./dom.js";
import { renderForecast } from "./forecast.js";
import { actions, button, notice } from "./parts.js";
import { refetchAll } from "./view.js";
import { listNames, messageOf, number } from "./words.js";

/** The pause in the user's input after which a new forecast is requested. */
const INPUT_PAUSE_MS = 250;
/** How long a harmful forecast is shown before it can be confirmed, so that the second click of a double click confirms nothing. */
const READING_MS = 500;
/** The maximum number of attempts for an edit. A status update between the read and the write causes a conflict. */
const EDIT_ATTEMPTS_MAX = 5;

/** @import { Values } from "./dialog.js" */

/**
 * @typedef {object} ActionOptions
 * @property {string} title
 * @property {string} button the label of the button that sends the requests
 * @property {Api.ActionRequest[] | ((values: Values) => Api.ActionRequest[] | Promise<Api.ActionRequest[]>)} requests
 *   A function receives the values of the fields in `body`, and throws if they are invalid. It is called again before sending.
 * @property {Content} [body] text and fields. Content that changes the requests in another way must send the event `reviewed`.
 * @property {boolean} [isEdit] makes the button request the forecast, and send the requests at once if it is harmless
 * @property {boolean} [hasCheck] adds a button to an edit that only shows the forecast
 * @property {boolean} [isBulk] whether the requests are independent, so that they can be sent although the hub refuses some
 * @property {boolean} [isDangerous] marks the button even if the forecast is harmless
 * @property {boolean} [isUndeletion] words each created Application as restored
 * @property {string} [typedName] a name that the user must type
 * @property {() => Promise<unknown>} [verify] throws to prevent the action, just before it is sent
 * @property {(responses: Api.ActionResponse[], values: Values) => Promise<string | undefined> | string | undefined} [done]
 *   runs after all requests have succeeded, and returns the success message
 */
/** @typedef {{request: number, code: number, message: string}} Failure */

/** Returns one line for each different message. @param {Failure[]} failures @param {Api.ActionRequest[]} requests */
function describeFailures(failures, requests) {
  const lines = [...Map.groupBy(failures, ({ message }) => message)].map(([message, same]) => {
    const subjects = requests.length > 1 ? same.flatMap(({ request }) => requests[request].subject ?? []) : [];
    return subjects.length > 0 ? `${listNames(subjects)}: ${message}` : message;
  });
  return listNames(lines, lines.length, "\n");
}

/** @param {Api.ActionResponse[]} responses @returns {Failure[]} */
const failuresOf = (responses) =>
  responses.flatMap(({ code, body }, request) => {
    const { message = `The hub responded with HTTP status ${code}.` } = /** @type {Api.Status} */ (body ?? {});
    return code < 300 ? [] : { request, code, message };
  });

/** Returns whether an edit must be confirmed before it is saved. @param {Api.Forecast} forecast */
const needsReview = ({ harmful, refusals, summary }) => harmful || refusals.length + summary.errors + summary.approvalsRequired > 0;

class Confirmation {
  /** Whether the hub has carried out at least one request. */
  isSent = false;
  /** The forecast of the current values. @type {{forecast: Api.Forecast, requests: Api.ActionRequest[]} | undefined} */
  #shown;
  /** The values that the forecast is for, as JSON. */
  #forecastValues = "";
  /** A number that changes with the values, so that the response for earlier ones is discarded. */
  #round = 0;
  /** @type {"idle" | "forecasting" | "reading" | "sending"} */
  #phase = "idle";
  /** @type {Content} */
  #alert;
  #timer = 0;
  #options;
  #element;
  #form;
  #typedField;

  /** @param {ActionOptions} options @param {import("./dialog.js").Modal} modal */
  constructor(options, { element, form }) {
    this.#options = options;
    this.#element = element;
    this.#form = form;
    this.#typedField = options.typedName && field(`Type “${options.typedName}” to confirm`, "typed", { required: true });
    element.className = "confirmation";
    form.onsubmit = (event) => {
      event.preventDefault();
      if (this.#canSubmit()) this.#submit();
    };
    for (const type of ["input", "change"]) form.addEventListener(type, () => this.#hasNewValues() && this.#discardForecast());
    form.addEventListener("reviewed", () => this.#discardForecast());
    this.#draw();
    element.showModal();
    if (!options.isEdit) this.#forecast();
  }

  /** @param {Content} alert */
  showAlert(alert) {
    this.#alert = alert;
    this.#draw();
  }

  #valuesAsJson = () => JSON.stringify({ ...valuesOf(this.#form), typed: undefined });
  #hasNewValues = () => this.#valuesAsJson() !== this.#forecastValues;
  #isRefused = () => (this.#shown?.forecast.refusals.length ?? 0) >= (this.#options.isBulk ? (this.#shown?.requests.length ?? 1) : 1);
  /** Returns whether a required field is still empty, which is no error before the user has had a chance to fill it. */
  #isIncomplete = () => this.#form.querySelector(".fields input[required]:invalid") !== null;
  #canSubmit = () => this.#phase === "idle" && (this.#options.isEdit || (Boolean(this.#shown) && !this.#isRefused()));

  async #requests() {
    const { requests } = this.#options;
    return Array.isArray(requests) ? requests : requests(valuesOf(this.#form));
  }

  #draw() {
    const { title, body, button: verb, isEdit, hasCheck, isDangerous, isUndeletion } = this.#options;
    const forecast = this.#isRefused() ? undefined : this.#shown?.forecast;
    const isBusy = this.#phase === "forecasting" || this.#phase === "sending";
    const label = isEdit && forecast && needsReview(forecast) ? `${verb} anyway` : verb;
    const look = isDangerous || forecast?.harmful ? "button.primary.danger" : "button.primary";
    const content =
      this.#phase === "forecasting"
        ? h("p.dim", { "aria-busy": true }, "Forecasting…")
        : forecast && renderForecast(forecast, isUndeletion);
    const refresh = () => isBusy || this.#forecast();
    patch(this.#form, [
      h("h2", {}, title),
      h("div.stack.fields", { inert: this.#phase === "sending" }, body),
      content && h("section.stack.forecast", { "aria-label": "Forecast", tabindex: 0 }, h("h3", {}, "What will happen"), content),
      this.#typedField,
      h("div.stack", { role: "alert" }, this.#alert, this.#refusals()),
      actions(
        // A request in progress cannot be cancelled, so the button reads Close.
        button(this.#phase === "sending" ? "Close" : "Cancel", () => this.#element.close()),
        hasCheck && button("Check", refresh),
        !isEdit && !isBusy && !forecast && !this.#isIncomplete() && button("Try again", refresh),
        h(look, { key: "submit", "aria-disabled": !this.#canSubmit() }, label),
      ),
    ]);
  }

  #refusals() {
    if (!this.#shown?.forecast.refusals.length) return false;
    const { forecast, requests } = this.#shown;
    const share = this.#isRefused() ? "this" : `${number(forecast.refusals.length)} of ${number(requests.length)} requests`;
    return notice("bad", `The hub refuses ${share}`, describeFailures(forecast.refusals, requests));
  }

  /** Starts a new round without a forecast. @param {"idle" | "forecasting"} phase */
  #reset(phase) {
    clearTimeout(this.#timer);
    this.#round += 1;
    this.#forecastValues = this.#valuesAsJson();
    this.#shown = undefined;
    this.#phase = phase;
    this.showAlert(undefined);
  }

  #discardForecast() {
    if (this.#phase === "sending") return;
    this.#reset(this.#options.isEdit ? "idle" : "forecasting");
    if (!this.#options.isEdit) this.#timer = setTimeout(() => this.#element.open && this.#forecast(), INPUT_PAUSE_MS);
  }

  /** @param {Api.Forecast} forecast @param {Api.ActionRequest[]} requests @param {Content} [alert] */
  #show(forecast, requests, alert) {
    this.#shown = { forecast, requests };
    this.#phase = needsReview(forecast) ? "reading" : "idle";
    this.showAlert(alert);
    if (this.#phase === "idle") return;
    this.#timer = setTimeout(() => {
      this.#phase = "idle";
      this.#draw();
    }, READING_MS);
  }

  /** Returns whether an edit must be sent again, because it has met a concurrent write. @param {Failure[]} failures @param {number} attempt */
  #shouldRepeat = (failures, attempt) => this.#options.isEdit && attempt < EDIT_ATTEMPTS_MAX && failures[0]?.code === 409;

  /** Requests the forecast of the current values. With `sendsIfHarmless`, only a forecast that needs a review is shown. */
  async #forecast(sendsIfHarmless = false) {
    if (!this.#options.isEdit && this.#isIncomplete()) return this.#reset("idle");
    this.#reset("forecasting");
    const round = this.#round;
    let title = this.#options.isEdit ? "The action failed" : "Correct the input";
    try {
      for (let attempt = 1; ; attempt++) {
        const requests = await this.#requests();
        if (requests.length === 0) return this.#finish("Nothing was changed.");
        title = "The forecast failed";
        const forecast = await api.forecast(requests);
        if (round !== this.#round || !this.#element.open) return;
        if (this.#shouldRepeat(forecast.refusals, attempt)) continue;
        return sendsIfHarmless && !needsReview(forecast) ? this.#send(forecast, requests) : this.#show(forecast, requests);
      }
    } catch (error) {
      if (round !== this.#round) return;
      this.#phase = "idle";
      this.showAlert(notice("bad", title, messageOf(error)));
    }
  }

  #submit() {
    const { typedName, isEdit } = this.#options;
    if (typedName && valuesOf(this.#form).typed.trim() !== typedName)
      return this.showAlert(notice("bad", "Nothing was done", `Type “${typedName}” to confirm.`));
    // A field can change without an event, for example when a button removes it.
    if (!this.#shown || this.#isRefused() || this.#hasNewValues()) return this.#forecast(isEdit);
    return this.#send(this.#shown.forecast);
  }

  /** @param {Api.Forecast} forecast @param {Api.ActionRequest[]} [fresh] requests that were just built */
  async #send(forecast, fresh) {
    this.#phase = "sending";
    this.showAlert(undefined);
    try {
      await this.#options.verify?.();
      for (let attempt = 1; ; attempt++) {
        const requests = (attempt === 1 && fresh) || (await this.#requests());
        const { changed, responses } = await api.act(requests, forecast.confirmation);
        if (changed) return this.#showChanged(changed, requests);
        const failures = failuresOf(responses);
        const isFailure = failures.length === requests.length;
        if (isFailure && this.#shouldRepeat(failures, attempt)) continue;
        if (isFailure) throw new Error(describeFailures(failures, requests));
        return await this.#complete(responses, requests);
      }
    } catch (error) {
      this.#phase = "idle";
      if (this.#element.open) this.showAlert(notice("bad", "The action failed", messageOf(error)));
      else showFailure(error);
    } finally {
      refetchAll();
    }
  }

  /** @param {Api.Forecast} forecast @param {Api.ActionRequest[]} requests */
  #showChanged(forecast, requests) {
    if (!this.#element.open) throw new Error("Nothing was done, because the effect changed after you had confirmed it.");
    this.#show(forecast, requests, notice("warn", "Nothing was done, because the effect has changed", "Review the new forecast."));
  }

  /**
   * Closes the dialog even if some requests have failed, so that the others are not repeated.
   * @param {Api.ActionResponse[]} responses @param {Api.ActionRequest[]} requests
   */
  async #complete(responses, requests) {
    const { title, done } = this.#options;
    const [values, failures] = [valuesOf(this.#form), failuresOf(responses)];
    this.isSent = true;
    this.#element.close();
    const accepted = `${number(requests.length - failures.length)} of ${number(requests.length)} requests were accepted. These failed:`;
    if (failures.length > 0) throw new Error(`${accepted}\n${describeFailures(failures, requests)}`);
    this.#finish(done ? await done(responses, values) : `${title.replace(/\?$/, "")}: request accepted.`);
  }

  /** @param {string | undefined} message */
  #finish(message) {
    this.#element.close();
    if (message) toast(message);
  }
}

/**
 * Opens a dialog that shows what the requests would do, and sends them if the user confirms that.
 * @param {ActionOptions} options @returns {Promise<boolean>} whether requests were carried out, once the dialog has closed
 */
export async function confirmAction(options) {
  const modal = openModal(options.title, (warning) => confirmation.showAlert(warning));
  if (!modal) return false;
  const confirmation = new Confirmation(options, modal);
  await new Promise((resolve) => modal.element.addEventListener("close", resolve));
  return confirmation.isSent;
}
