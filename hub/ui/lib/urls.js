// Derives the web addresses of repositories and commits, and decides which strings may become links.

/**
 * The web pages of a Git repository.
 * @typedef {object} RepositoryPages
 * @property {string} home
 * @property {(sha: string) => string} commit
 * @property {(sha: string, path: string) => string} [directory] absent if the Git provider is unknown
 */

/**
 * Returns a normalized URL if `text` is an absolute HTTP URL without credentials. Other schemes could run code or start a program.
 * @param {unknown} text
 */
export function safeUrl(text) {
  const url = typeof text === "string" && /^https?:\/\//i.test(text.trim()) ? URL.parse(text.trim()) : null;
  return url && !url.username && !url.password && !/\*|%2A/.test(url.hostname) ? url.href : undefined;
}

/**
 * Parses a link annotation or an entry of `externalURLs`, which is `URL` or `TITLE|URL`.
 * @param {unknown} text @returns {Api.Link | undefined}
 */
export function parseLink(text) {
  const [, title, address] = (typeof text === "string" && !safeUrl(text) && /^([^|]*)\|(.*)$/s.exec(text)) || ["", "", text];
  const url = safeUrl(address);
  return url ? { title: title.trim() || url.replace(/^https?:\/\/|[?#].*/g, "").replace(/\/$/, ""), url } : undefined;
}

/** Returns whether a revision is a Git commit SHA, as opposed to a chart version or a digest. @param {string} revision */
export const isCommit = (revision) => /^[0-9a-f]{40}$/.test(revision);

/** Splits a Git URL into its web server and its path, without credentials. @param {string} repoURL */
function locate(repoURL) {
  const text = repoURL.trim().replace(/^[^@/:]+@([^@/:]+):\/?/, "ssh://$1/");
  const url = /^(https?|ssh|git):\/\//i.test(text) ? URL.parse(text) : null;
  // An `@` after the host means that a password contains an unescaped character, so the host or the path is a part of that password.
  if (!url?.hostname || `${url.pathname}${url.search}${url.hash}`.includes("@")) return undefined;
  const host = url.hostname.toLowerCase().replace(/^(alt)?ssh\.(?=github\.com$|gitlab\.com$|bitbucket\.org$|dev\.azure\.com$)/, "");
  const path = url.pathname.replace(/(\.git)?\/*$/, "");
  return { host, path, port: url.port, origin: url.protocol.startsWith("http") ? url.origin : `https://${host}` };
}

/** @param {string} path */
const encodePath = (path) =>
  path
    .split("/")
    .filter((segment) => segment && segment !== ".")
    .map(encodeURIComponent)
    .join("/");

/** @param {string} home @param {string} commits @param {string} [directories] @returns {RepositoryPages} */
const pagesAt = (home, commits, directories) => ({
  home,
  commit: (sha) => `${home}/${commits}/${sha}`,
  directory: directories ? (sha, path) => `${home}/${directories}/${sha}/${encodePath(path)}` : undefined,
});

/**
 * Returns the web pages of a repository. The Git provider is recognized by the host name and the form of the URL.
 * @param {string} repoURL @returns {RepositoryPages | undefined}
 */
export function repositoryPages(repoURL) {
  const found = locate(repoURL);
  if (!found) return undefined;
  const { host, path, port, origin } = found;
  const azureSsh = /^(dev\.azure|vs-ssh\.visualstudio)\.com$/.test(host) && /^\/v3\/([^/]+\/[^/]+)\/([^/]+)$/.exec(path);
  if (azureSsh || path.includes("/_git/")) {
    const home = azureSsh ? `https://dev.azure.com/${azureSsh[1]}/_git/${azureSsh[2]}` : origin + path;
    return { ...pagesAt(home, "commit"), directory: (sha, directory) => `${home}?path=/${encodePath(directory)}&version=GC${sha}` };
  }
  if (host === "bitbucket.org") return pagesAt(origin + path, "commits", "src");
  // Bitbucket Data Center serves Git below /scm, and on the SSH port 7999.
  const dataCenter = (port === "7999" ? /^()\/(~?)([^/]+)\/([^/]+)$/ : /^(.*)\/scm\/(~?)([^/]+)\/([^/]+)$/).exec(path);
  if (dataCenter && !host.includes("gitlab")) {
    const [, context, isPersonal, owner, name] = dataCenter;
    const home = `${origin}${context}/${isPersonal ? "users" : "projects"}/${owner}/repos/${name}`;
    return { ...pagesAt(home, "commits"), directory: (sha, directory) => `${home}/browse/${encodePath(directory)}?at=${sha}` };
  }
  if (host.includes("gitlab")) return pagesAt(origin + path, "-/commit", "-/tree");
  if (/gitea|forgejo|codeberg/.test(host)) return pagesAt(origin + path, "commit", "src/commit");
  return pagesAt(origin + path, "commit", host.includes("github") ? "tree" : undefined);
}

/** Returns a repository URL without the credentials that it may contain. @param {string} repoURL */
export const withoutCredentials = (repoURL) =>
  repoURL
    .replace(/^(https?:\/\/).*@/is, "$1")
    .replace(/^(\w+:\/\/[^:/@]*):.*@/s, "$1@")
    .replace(/\?.*/s, "");
