// The sign-in form, for single sign-on, a password or a token. It keeps the URL, so that the requested view opens after sign-in.

import * as api from "../lib/api.js";
import { field, valuesOf } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button, notice } from "../lib/parts.js";
import { rooted } from "../lib/root.js";
import { define, redraw, View } from "../lib/view.js";
import { formatMessage, messageOf } from "../lib/words.js";

/** @extends {View<{}>} */
class Login extends View {
  #byToken = false;
  #error = formatMessage(api.session?.refusal ?? "");

  render() {
    const sso = api.session?.sso;
    const secret = { type: "password", required: true };
    const fields = this.#byToken
      ? [field("Token", "token", secret), h("small", {}, "The initial token is in admin.kubeconfig in the hub's data directory.")]
      : [
          field("Username", "username", { required: true, autocomplete: "username", autofocus: true }),
          field("Password", "password", { ...secret, autocomplete: "current-password" }),
        ];
    return h(
      "form.card.stack",
      { onsubmit: this.#submit },
      h("h1.brand", {}, h("img", { src: rooted("/ui/icon.svg"), alt: "" }), "Windlass"),
      api.lastEndReason && h("p", { role: "status" }, api.lastEndReason),
      sso &&
        h("a.button.primary", { href: api.ssoAddress(location.pathname + location.search), target: "_self" }, `Sign in with ${sso.name}`),
      h("div.stack", { key: this.#byToken }, fields),
      h("div", { role: "alert" }, this.#error && notice("bad", this.#error, "")),
      h(sso ? "button" : "button.primary", {}, "Sign in"),
      button(this.#byToken ? "Use a password" : "Use a token", this.#switch, "plain"),
    );
  }

  #switch = () => {
    this.#byToken = !this.#byToken;
    this.#error = "";
    this.draw();
    this.querySelector("input")?.focus();
  };

  /** @param {SubmitEvent & {target: HTMLFormElement}} event */
  #submit = async (event) => {
    event.preventDefault();
    this.#error = await api.signIn(valuesOf(event.target)).then(() => "", messageOf);
    redraw();
  };
}

export const login = define("wl-login", Login);
