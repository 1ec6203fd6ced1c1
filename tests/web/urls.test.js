// Tests the web addresses that the UI derives from repository URLs and annotations.

import assert from "node:assert/strict";
import { test } from "node:test";
import { parseLink, repositoryPages, safeUrl, withoutCredentials } from "../../hub/ui/lib/urls.js";

/** The home page, commit page and directory page of each repository, followed by its Git URLs. */
const REPOSITORIES = [
  [
    ["https://github.com/acme/shop", "/commit/SHA", "/tree/SHA/a%20b/c"],
    ["https://github.com/acme/shop.git/", "git@github.com:acme/shop.git", "ssh://git@ssh.github.com:443/acme/shop"],
  ],
  [
    ["https://gitlab.example.com/a/scm/b/shop", "/-/commit/SHA", "/-/tree/SHA/a%20b/c"],
    ["https://oauth2:token@gitlab.example.com/a/scm/b/shop.git", "ssh://git@gitlab.example.com:2222/a/scm/b/shop.git"],
  ],
  [["https://bitbucket.org/acme/shop", "/commits/SHA", "/src/SHA/a%20b/c"], ["git@bitbucket.org:acme/shop.git"]],
  [
    ["https://code.example.com/projects/ops/repos/shop", "/commits/SHA", "/browse/a%20b/c?at=SHA"],
    ["https://code.example.com/scm/ops/shop.git", "ssh://git@code.example.com:7999/ops/shop.git"],
  ],
  [["http://gitea.example.com:3000/acme/shop", "/commit/SHA", "/src/commit/SHA/a%20b/c"], ["http://gitea.example.com:3000/acme/shop.git"]],
  [
    ["https://dev.azure.com/acme/web/_git/shop", "/commit/SHA", "?path=/a%20b/c&version=GCSHA"],
    [
      "https://acme@dev.azure.com/acme/web/_git/shop",
      "git@ssh.dev.azure.com:v3/acme/web/shop",
      "acme@vs-ssh.visualstudio.com:v3/acme/web/shop",
    ],
  ],
];

test("each Git provider gets its own pages", () => {
  for (const [[home, commit, directory], urls] of REPOSITORIES)
    for (const url of urls) {
      const pages = repositoryPages(url);
      assert.deepEqual([pages.home, pages.commit("SHA"), pages.directory("SHA", "./a b/c/")], [home, home + commit, home + directory], url);
    }
  assert.equal(repositoryPages("https://git.example.com/shop").directory, undefined);
  for (const url of ["file:///srv/shop", "oci://registry.example.com/shop", "registry.example.com/charts", "javascript:alert(1)", ""])
    assert.equal(repositoryPages(url), undefined, url);
});

test("no part of a password is linked or shown, whichever characters it contains", () => {
  const separators = ["", "@", ":", "/", "?", "#", "\\", "%40", " "];
  for (const scheme of ["http", "HTTPS", "ssh"])
    for (const start of ["", "1234"])
      for (const first of separators)
        for (const second of separators) {
          const url = `${scheme}://user:${start}${first}hunter${second}hunter@github.com/acme/shop.git`;
          const shown = withoutCredentials(url);
          assert.doesNotMatch(`${repositoryPages(url)?.home} ${shown} ${safeUrl(shown)}`, /hunter|1234/, url);
        }
});

test("the signature of a Helm repository is not shown", () => {
  assert.equal(withoutCredentials("https://charts.example.com/stable?sig=hunter"), "https://charts.example.com/stable");
});

test("only HTTP URLs become links", () => {
  for (const url of ["javascript:alert(1)", " data:text/html,x", "//example.com", "https://a:b@example.com", "https://*.example.com/", 7])
    for (const text of [url, `Title|${url}`]) assert.equal(parseLink(text), undefined, text);
  assert.deepEqual(parseLink("Docs | https://example.com/a"), { title: "Docs", url: "https://example.com/a" });
  assert.deepEqual(parseLink("https://example.com/?q=a|b"), { title: "example.com", url: "https://example.com/?q=a|b" });
});
