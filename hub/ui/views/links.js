// Links to other sites: repositories, commits, Ingress hosts, link annotations and Argo CD's deep links.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { revisions } from "../lib/parts.js";
import { asArray, revisionsOf, sourcesOf } from "../lib/status.js";
import { isCommit, parseLink, repositoryPages, safeUrl, withoutCredentials } from "../lib/urls.js";
import { define, every, View } from "../lib/view.js";
import { number } from "../lib/words.js";

const LINK_ANNOTATION = "link.argocd.argoproj.io/";
/** The number of links that are shown before the rest is collapsed. */
const EXPANDED_MAX = 8;
/** The interval in which links are requested again, because their settings have no watch. */
const POLL_SECONDS = 60;

/** Renders a link that opens in a new tab, or only its label if the URL is not safe. @param {unknown} url @param {Content} label */
export function externalLink(url, label, description = "") {
  const href = safeUrl(url);
  return href ? h("a", { href, target: "_blank", rel: "noopener noreferrer", title: description || undefined }, label) : label;
}

/** @param {Api.Source | undefined} source */
const pagesOf = (source) => (source && !source.chart ? repositoryPages(source.repoURL ?? "") : undefined);

/** @param {Api.Source | undefined} source @param {string} revision */
const revisionLink = (source, revision) => externalLink(isCommit(revision) && pagesOf(source)?.commit(revision), revisions([revision]));

/** @param {Content[]} parts @param {string} separator */
const joined = (parts, separator) => parts.filter(Boolean).map((part, index) => [index > 0 && separator, part]);

/**
 * Renders the revision of each source, with links to the commits.
 * @param {(Api.SourceFields & Api.RevisionFields) | undefined} fields a history entry or a sync result
 */
export function revisionLinks(fields) {
  const links = revisionsOf(fields).map((revision, index) => revisionLink(sourcesOf(fields)[index], revision));
  return links.length > 0 && joined(links, ", ");
}

/** Renders a source, with links to its repository, directory and commit. @param {Api.Source} source */
export function sourceLinks(source, revision = "") {
  const { repoURL = "", path, chart, ref, targetRevision } = source;
  const [pages, address] = [pagesOf(source), withoutCredentials(repoURL)];
  const parts = [
    externalLink(chart ? address : pages?.home, address),
    chart || (path && externalLink(isCommit(revision) && pages?.directory?.(revision, path), path)),
    ref && `$${ref}`,
    targetRevision || "HEAD",
  ];
  return h("div.source", {}, joined(parts, " · "), " ", revision && revisionLink(source, revision));
}

/** @param {(Api.Link | undefined)[]} links */
function linkList(links) {
  const safe = links.flatMap((link) => (link && safeUrl(link.url) ? [link] : []));
  const unique = new Map(safe.map((link) => [`${link.title} ${link.url}`, link]));
  const all = [...unique.values()].map(({ url, title, description }) => externalLink(url, title, description));
  const rest = all.slice(EXPANDED_MAX);
  const more = rest.length > 0 && h("details", {}, h("summary", {}, `${number(rest.length)} more`), h("div.links", {}, rest));
  return all.length > 0 && h("div.links", {}, all.slice(0, EXPANDED_MAX), more);
}

/** @param {Api.ResourceNode} node */
const linksOfNode = (node) => asArray(node.networkingInfo?.externalURLs).map(parseLink);

/** @param {string[]} path @param {api.Query} [query] @returns {Promise<Api.List<Api.Link>>} */
const fetchDeepLinks = (path, query) => api.argo("GET", [...path, "links"], { query });

/**
 * Renders the links of an Application and of all its resources, or returns false if there are none.
 * @param {Pick<View<unknown>, "request">} view @param {ApplicationRow} app @param {Api.Application} fullApp
 */
export function applicationLinks(view, app, { metadata }) {
  const version = [app.sync, app.health, app.finishedAt, every(POLL_SECONDS)];
  const deep = view.request("links", () => fetchDeepLinks(["applications", app.name], { appNamespace: app.namespace }), [
    version,
    metadata.generation,
  ]);
  const tree = view.request("resource links", () => api.subresource("GET", "applications", app, "resourcetree"), version);
  const annotated = Object.entries(metadata.annotations ?? {}).filter(([key]) => key.startsWith(LINK_ANNOTATION));
  return linkList([
    ...annotated.map(([, value]) => parseLink(value)),
    ...asArray(deep.value?.items),
    ...asArray(tree.value?.nodes).flatMap(linksOfNode),
  ]);
}

/** Renders the links of one resource. @param {Pick<View<unknown>, "request">} view @param {ApplicationRow} app @param {TreeNode} node */
export function resourceLinks(view, app, node) {
  const query = { appNamespace: app.namespace, group: node.group, kind: node.kind, namespace: node.namespace, resourceName: node.name };
  const load = () => fetchDeepLinks(["applications", app.name, "resource"], query);
  const deep = node.uid ? view.request("links", load, [node.uid, every(POLL_SECONDS)]).value : undefined;
  return linkList([...asArray(deep?.items), ...linksOfNode(node)]);
}

/** @extends {View<Api.AppProject>} */
class ProjectLinks extends View {
  render() {
    const { name, resourceVersion } = this.props.metadata;
    return linkList(asArray(this.request(name, () => fetchDeepLinks(["projects", name]), resourceVersion).value?.items));
  }
}

export const projectLinks = define("wl-project-links", ProjectLinks);
