// Signing in: by the identity provider, a password or a token. The address stays, so a link leads where it was meant to.

import * as api from "../lib/api.js";
import { field, valuesOf } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button, notice } from "../lib/parts.js";
import { define, redraw, View } from "../lib/view.js";
import { messageOf, sentence } from "../lib/words.js";

/** @extends {View<{}>} */
class Login extends View {
  #byToken = false;
  #refusal = sentence(api.session?.refusal ?? "");

  render() {
    const sso = api.session?.sso;
    const secret = { type: "password", required: true };
    const fields = this.#byToken
      ? [field("Token", "token", secret), h("small", {}, "The first one is in admin.kubeconfig, in the hub's data directory.")]
      : [
          field("Username", "username", { required: true, autocomplete: "username", autofocus: true }),
          field("Password", "password", { ...secret, autocomplete: "current-password" }),
        ];
    return h(
      "form.card.stack",
      { onsubmit: this.#submit },
      h("h1.brand", {}, h("img", { src: "/ui/icon.svg", alt: "" }), "Windlass"),
      sso &&
        h("a.button.primary", { href: api.ssoAddress(location.pathname + location.search), target: "_self" }, `Sign in with ${sso.name}`),
      h("div.stack", { key: this.#byToken }, fields),
      h("div", { role: "alert" }, this.#refusal && notice("bad", this.#refusal, "")),
      h(sso ? "button" : "button.primary", {}, "Sign in"),
      button(this.#byToken ? "Use a password" : "Use a token", this.#switch, "plain"),
    );
  }

  #switch = () => {
    this.#byToken = !this.#byToken;
    this.#refusal = "";
    this.draw();
    this.querySelector("input")?.focus();
  };

  /** @param {SubmitEvent & {target: HTMLFormElement}} event */
  #submit = async (event) => {
    event.preventDefault();
    this.#refusal = await api.signIn(valuesOf(event.target)).then(() => "", messageOf);
    redraw();
  };
}

export const login = define("wl-login", Login);
