// The Accounts tab of Settings: local accounts with their passwords and tokens.

import * as api from "../lib/api.js";
import { confirmAction } from "../lib/confirm.js";
import { copyable, dialog, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { button, facts, renderResult, row, section, status, table, tags, time } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { asArray } from "../lib/status.js";
import { define, every, View } from "../lib/view.js";

const DAY_SECONDS = 86_400;

/** Fetches the accounts that the user may view. It checks the permission first, because a denied request adds an audit record. */
async function visibleAccounts() {
  if (await api.canI(["accounts", "get", "*"])) return api.accounts();
  return { items: [await api.account(api.session?.username ?? "")] };
}

/** @extends {View<{}>} */
class Accounts extends View {
  render() {
    if (api.session?.anonymous) return h("p.quiet", {}, "Sign in to see accounts.");
    return [
      facts([
        ["Signed in as", api.session?.username],
        ["Your groups", tags(asArray(api.session?.groups))],
        ["To add an account", ["add this key to argocd-cm: ", h("code", {}, "accounts.NAME: login, apiKey")]],
      ]),
      renderResult(this.request("all", visibleAccounts, every(10)), ({ items }) => [
        table(
          asArray(items),
          [
            ["Account", (one) => one.name, "name"],
            ["State", (one) => (one.enabled ? status("Enabled", "good") : status("Disabled"))],
            ["Capabilities", (one) => tags(asArray(one.capabilities)), "minor"],
            ["Actions", buttons, "bare"],
          ],
          "There are no local accounts that you can view.",
        ),
        section("Tokens", tokens(asArray(items).flatMap(({ name, tokens }) => asArray(tokens).map((token) => ({ ...token, name }))))),
      ]),
    ];
  }
}

export const accounts = define("wl-accounts", Accounts);

/** @param {Api.Account} account */
function buttons({ name, capabilities }) {
  const maySetPassword = asArray(capabilities).includes("login") && may("update", "accounts", { name }, "password");
  const mayAddToken = asArray(capabilities).includes("apiKey") && may("create", "accounts", { name }, "tokens");
  return row(maySetPassword && button("Set password", () => setPassword(name)), mayAddToken && button("New token", () => newToken(name)));
}

/** @typedef {Api.AccountToken & {name: string}} OwnedToken a token with the name of its account */

/** @param {OwnedToken[]} all */
function tokens(all) {
  /** @param {OwnedToken} token */
  const revoke = ({ name, id }) =>
    confirmAction({ title: `Revoke token ${id}?`, button: "Revoke", requests: [api.revocationRequest(name, id)] });
  return table(
    all,
    [
      ["ID", (one) => one.id, "name"],
      ["Account", (one) => one.name],
      ["Created", (one) => time(one.issuedAt * 1000 || undefined), "minor"],
      ["Expires", (one) => (one.expiresAt > 0 ? new Date(one.expiresAt * 1000).toLocaleDateString() : "never")],
      [
        "Actions",
        (one) =>
          one.id !== "admin" && may("delete", "accounts", { name: one.name }, "tokens") && button("Revoke", () => revoke(one), "danger"),
        "bare",
      ],
    ],
    "No tokens yet.",
  );
}

/** @param {string} name */
function setPassword(name) {
  const newPasswordField = { type: "password", required: true, autocomplete: "new-password" };
  dialog({
    title: `Set the password of ${name}`,
    body: [
      name === api.session?.username &&
        field("Current password or initial token", "currentPassword", { type: "password", autocomplete: "current-password" }),
      field("New password", "newPassword", newPasswordField),
      field("Confirm new password", "again", newPasswordField),
    ],
    verb: "Save",
    async run({ currentPassword, newPassword, again }) {
      if (newPassword !== again) throw new Error("The new passwords do not match.");
      await api.setPassword({ name, currentPassword, newPassword });
      return "Password updated.";
    },
  });
}

/** @param {string} name */
function newToken(name) {
  dialog({
    title: `New token for ${name}`,
    body: [
      field("ID", "id", { placeholder: "for example, ci-pipeline" }),
      field("Expires after (days, 0 for never)", "days", { type: "number", min: 0, value: 90, required: true }),
    ],
    verb: "Create",
    async run({ id, days }) {
      const { token } = await api.createToken({ name, id, expiresIn: Number(days) * DAY_SECONDS });
      dialog({ title: "Copy the token now", body: [h("p", {}, "The token will not be shown again."), copyable(token)] });
      return undefined;
    },
  });
}
