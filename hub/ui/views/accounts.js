// Local accounts, with their passwords and tokens.

import * as api from "../lib/api.js";
import { confirm, copyable, dialog, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { answered, button, facts, row, section, status, table, tags, time } from "../lib/parts.js";
import { canI } from "../lib/rights.js";
import { list } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";

const DAY_SECONDS = 86_400;

/** @param {string} name */
const mayChange = (name) => name === api.session?.username || canI("accounts", "update", name);

/** Asks for no more than it gets: each refusal is a record of the audit. */
async function visible() {
  if (await api.canI(["accounts", "get", "*"])) return api.accounts();
  return { items: [await api.account(api.session?.username ?? "")] };
}

/** @extends {View<{}>} */
class Accounts extends View {
  render() {
    return [
      facts([
        ["You are", api.session?.username],
        ["Your groups", tags(list(api.session?.groups))],
        ["A new account", ["is a line of argocd-cm: ", h("code", {}, "accounts.NAME: login, apiKey")]],
      ]),
      answered(this.ask("all", visible, every(10)), ({ items }) => [
        table(
          list(items),
          [
            ["Account", (one) => one.name, "name"],
            ["State", (one) => (one.enabled ? status("Enabled", "good") : status("Disabled"))],
            ["Can use", (one) => tags(list(one.capabilities)), "minor"],
            ["Actions", buttons, "bare"],
          ],
          "No local account that you may see.",
        ),
        section("Tokens", tokens(list(items).flatMap(({ name, tokens }) => list(tokens).map((token) => ({ ...token, name }))))),
      ]),
    ];
  }
}

export const accounts = define("wl-accounts", Accounts);

/** @param {Api.Account} account */
function buttons({ name, capabilities }) {
  return (
    mayChange(name) &&
    row(
      list(capabilities).includes("login") && button("Set password", () => setPassword(name)),
      list(capabilities).includes("apiKey") && canI("accounts", "update", name) && button("New token", () => newToken(name)),
    )
  );
}

/** @typedef {Api.AccountToken & {name: string}} OwnedToken a token with the name of its account */

/** @param {OwnedToken[]} all */
function tokens(all) {
  /** @param {OwnedToken} token */
  const revoke = ({ name, id }) =>
    confirm("Revoke", `token ${id}`, "Whoever uses it is refused from now on.", () => api.argo("DELETE", ["account", name, "token", id]));
  return table(
    all,
    [
      ["Id", (one) => one.id, "name"],
      ["Account", (one) => one.name],
      ["Made", (one) => time(one.issuedAt * 1000 || undefined), "minor"],
      ["Ends", (one) => (one.expiresAt > 0 ? new Date(one.expiresAt * 1000).toLocaleDateString() : "never")],
      ["Actions", (one) => one.id !== "admin" && mayChange(one.name) && button("Revoke", () => revoke(one), "danger"), "bare"],
    ],
    "None yet.",
  );
}

/** @param {string} name */
function setPassword(name) {
  const fresh = { type: "password", required: true, autocomplete: "new-password" };
  dialog({
    title: `Set the password of ${name}`,
    body: [
      name === api.session?.username &&
        field("Present password, or your first token", "currentPassword", { type: "password", autocomplete: "current-password" }),
      field("New password", "newPassword", fresh),
      field("Once more", "again", fresh),
    ],
    verb: "Save",
    async run({ currentPassword, newPassword, again }) {
      if (newPassword !== again) throw new Error("The two new passwords differ.");
      await api.argo("PUT", ["account", "password"], { body: { name, currentPassword, newPassword } });
      return "The password is set.";
    },
  });
}

/** @param {string} name */
function newToken(name) {
  dialog({
    title: `New token of ${name}`,
    body: [
      field("Id", "id", { placeholder: "what it is for" }),
      field("Days until it ends; 0 for never", "days", { type: "number", min: 0, value: 90, required: true }),
    ],
    verb: "Create",
    async run({ id, days }) {
      const { token } = await api.createToken({ name, id, expiresIn: Number(days) * DAY_SECONDS });
      dialog({ title: "Copy the token now", body: [h("p", {}, "It is not shown again."), copyable(token)] });
      return undefined;
    },
  });
}
