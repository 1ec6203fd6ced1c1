// The form fields for an Application's project and source. Each lists what the hub finds in the repository, and accepts any other text.

import * as api from "../lib/api.js";
import { checkbox, columns, field, valuesOf } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import * as live from "../lib/live.js";
import { notice, pathIcon } from "../lib/parts.js";
import { asArray } from "../lib/status.js";
import { define, View } from "../lib/view.js";
import { number } from "../lib/words.js";

/** The maximum number of entries in a list. Of a longer list, those that contain the field's text are shown. */
const OPTIONS_MAX = 500;
/** The fields of a source that contain the settings of one tool. */
const TOOLS = /** @type {const} */ (["helm", "kustomize", "directory"]);

/** @typedef {{project: string, source: Api.Source, show: (fields: SourceFields) => Content}} Props */

/** Returns whether an entry of a project names one object. @param {string | undefined} entry @returns {entry is string} */
export const isLiteral = (entry) => /^[^*?[{!]+$/.test(entry ?? "");

/** Changes a field as if the user had typed. @param {HTMLSelectElement} list @param {string} name @param {(text: string) => string} change */
function enter(list, name, change) {
  const input = list.form?.elements.namedItem(name);
  if (!(input instanceof HTMLInputElement || input instanceof HTMLTextAreaElement)) return;
  input.value = change(input.value);
  list.value = "";
  for (const type of ["input", "change"]) input.dispatchEvent(new Event(type, { bubbles: true }));
}

/** @param {string[]} values */
const options = (values) => values.map((value) => h("option", { key: value, value }, value));

/** @extends {View<Props>} */
export class SourceFields extends View {
  /** The form's values at the last completed change, so that typing sends no requests. @type {Record<string, string | undefined>} */
  #values = {};
  /**
   * The last details that the hub returned. They are kept while others load, so that no field with input disappears.
   * @type {Api.SourceDetails | undefined}
   */
  #details;
  /** @type {Api.Repository[]} */
  #registered = [];

  connectedCallback() {
    const { project, source } = this.props;
    const { repoURL, targetRevision, chart, path } = source;
    this.#values = { project, repoURL, targetRevision, path: chart || path, isChart: chart && "on" };
    this.onchange = (/** @type {Event} */ { target }) => {
      const form = this.closest("form");
      if (!form) return;
      const box = form.elements.namedItem("isChart");
      const isNewUrl = target instanceof HTMLInputElement && target.name === "repoURL";
      const known = isNewUrl && this.#registered.find(({ repo }) => repo === target.value);
      if (known && box instanceof HTMLInputElement) box.checked = known.type === "helm";
      this.#values = { ...this.#values, ...(box && { isChart: undefined }), ...valuesOf(form) };
      this.draw();
    };
    this.draw();
  }

  render() {
    return this.props.show(this);
  }

  /** @param {string} name */
  #text = (name) => this.#values[name]?.trim() ?? "";

  /**
   * Requests data once for each `key`, and then draws the fields. Dialogs are outside the page, so its redraws do not reach them.
   * @template Value @param {unknown} key @param {() => Promise<Value>} load
   */
  #load(key, load) {
    return this.request(JSON.stringify(key), () => load().finally(() => setTimeout(() => this.isConnected && this.draw())));
  }

  /**
   * @template {keyof Api.RepositoryListings} Part @param {Part} part @param {api.Query} [more]
   * @returns {RequestResult<Api.RepositoryListings[Part]> & {isLoading?: boolean}}
   */
  #browse(part, more) {
    const [url, query] = [this.#text("repoURL"), { appProject: this.#text("project"), ...more }];
    if (!url) return {};
    /** @type {RequestResult<Api.RepositoryListings[Part]>} */
    const { value, error } = this.#load([url, part, query], () => api.argo("GET", ["repositories", url, part], { query }));
    return { value, error, isLoading: !value && !error };
  }

  get #projects() {
    return asArray(this.#load("projects", () => api.getList("appprojects")).value?.items);
  }

  /** The selected project, if the user may read it. */
  get project() {
    return this.#projects.find(({ metadata }) => metadata.name === this.#text("project"));
  }

  /** Returns the tool and the chart of the selected source, or undefined until the hub has found them. */
  #currentDetails() {
    const [repoURL, path, appProject] = [this.#text("repoURL"), this.#text("path"), this.#text("project")];
    const source = { repoURL, targetRevision: this.#text("targetRevision"), [this.#text("isChart") ? "chart" : "path"]: path };
    const body = { source, appProject };
    /** @returns {Promise<Api.SourceDetails>} */
    const load = () => api.argo("POST", ["repositories", repoURL, "appdetails"], { body });
    return repoURL && path ? this.#load(body, load).value : undefined;
  }

  /** The tool and the chart of the selected source, or of the previous one while those load. */
  get details() {
    this.#details = this.#currentDetails() ?? this.#details;
    return this.#details;
  }

  /**
   * Renders a warning if the user has selected a source of another tool than the one that has settings. `withLocation` then removes them,
   * because they would select their tool.
   */
  unusableSettings() {
    const { source } = this.props;
    const tool = TOOLS.find((name) => source[name]);
    const isMoved = this.#text("repoURL") !== source.repoURL || this.#text("path") !== (source.chart || source.path || "");
    const type = tool && isMoved && !source.plugin && this.#currentDetails()?.type;
    if (!type || type.toLowerCase() === tool) return false;
    const text = `The selected source has the type ${type}. Saving removes the field ${tool} from the Application.`;
    const removal = h("input", { type: "hidden", name: "removedTool", value: tool });
    return h("div", { key: "unusable settings" }, notice("warn", "The source's settings will be removed", text), removal);
  }

  /**
   * Renders an input with a list that fills it.
   * @param {string} label @param {string} name @param {string[]} values @param {Record<string, unknown>} attributes
   * @param {{error?: Error, isLoading?: boolean}} [request] the request for `values`
   */
  picker(label, name, values, attributes, { error, isLoading } = {}) {
    const all = [...new Set(values)];
    const matching = all.length > OPTIONS_MAX ? all.filter((value) => value.includes(this.#text(name))) : all;
    const shown = matching.slice(0, OPTIONS_MAX);
    /** @param {{target: HTMLSelectElement}} event */
    const onchange = ({ target }) => enter(target, name, () => target.value);
    const first = isLoading ? "Loading…" : shown.length < all.length ? `${number(shown.length)} of ${number(all.length)}` : "";
    const list = h(
      "select",
      { "aria-label": `Choose: ${label}`, disabled: all.length === 0 && !isLoading, onchange },
      h("option", { value: "", hidden: first ? undefined : "" }, first),
      options(shown),
    );
    return h(
      "div.picker",
      { key: name },
      field(label, name, { ...attributes, list: `${name}-options` }),
      h("span", {}, pathIcon("M4 6l4 4 4-4"), list),
      h("datalist", { id: `${name}-options` }, options(shown)),
      error && h("small", {}, `No list is available: ${error.message}`),
    );
  }

  /** Renders the field for a branch, a tag or a chart version. @param {string} label */
  revision(label) {
    const attributes = { value: this.props.source.targetRevision, placeholder: "HEAD" };
    /** @param {string[]} values @param {{error?: Error}} request */
    const show = (values, request) => this.picker(label, "targetRevision", values, attributes, request);
    if (this.#text("isChart")) {
      const charts = this.#text("path") ? this.#browse("helmcharts", { chart: this.#text("path") }) : {};
      const versions = asArray(charts.value?.items[0]?.versions);
      return show(
        versions.toSorted((a, b) => b.localeCompare(a, "en", { numeric: true })),
        charts,
      );
    }
    if (this.#text("repoURL").startsWith("oci://")) {
      const tags = this.#browse("oci-tags");
      return show(asArray(tags.value?.tags), tags);
    }
    const refs = this.#browse("refs");
    return show(refs.value ? ["HEAD", ...refs.value.branches, ...refs.value.tags] : [], refs);
  }

  #path() {
    const { chart, path, ref } = this.props.source;
    const attributes = { value: chart || path, required: !ref };
    const found = this.#text("isChart") ? this.#browse("helmcharts") : this.#browse("apps", { revision: this.#text("targetRevision") });
    const names = (found.value?.items ?? []).map((item) => ("path" in item ? item.path : item.name));
    return this.picker("Path or chart", "path", names, attributes, found);
  }

  /** Renders the fields for the project, the repository, the revision and the path. */
  location() {
    const { project, source } = this.props;
    this.#registered = asArray(this.#load("repositories", api.repositories).value?.items);
    const usable = this.#registered.filter((one) => !one.project || one.project === this.#text("project"));
    // This also omits a URL whose query the hub has masked with asterisks.
    const urls = [...usable.map(({ repo }) => repo), ...asArray(this.project?.spec?.sourceRepos)].filter(isLiteral);
    const projects = [...this.#projects.map(({ metadata }) => metadata.name), ...live.applications.all.map((app) => app.project)];
    const placeholder = "https://git.example.com/gitops.git";
    return [
      this.picker("Project", "project", projects, { value: project, required: true }),
      this.picker("Repository", "repoURL", urls, { value: source.repoURL, required: true, placeholder }),
      checkbox("The source is a Helm repository", "isChart", Boolean(source.chart)),
      columns(this.#text("isChart") ? [this.#path(), this.revision("Revision")] : [this.revision("Revision"), this.#path()]),
    ];
  }

  /** Renders a list that adds a file of the chart to the field `valueFiles`, and the chart's default values. */
  chartFiles() {
    const { valueFiles = [], values = "" } = this.details?.helm ?? {};
    const files = valueFiles.filter((file) => file !== "values.yaml" && !file.startsWith("charts/")).slice(0, OPTIONS_MAX);
    /** @param {{target: HTMLSelectElement}} event */
    const onchange = ({ target }) => enter(target, "valueFiles", (text) => `${text.trim()}\n${target.value}`.trim());
    const list = h(
      "select",
      { "aria-label": "Add a value file", onchange },
      h("option", { value: "" }, "Add a value file…"),
      options(files),
    );
    return h(
      "div.stack",
      { key: "chart files" },
      files.length > 0 && h("div", {}, list),
      values && h("details", {}, h("summary", {}, "Defaults of the chart"), h("pre", { tabindex: 0 }, values)),
    );
  }
}

export const sourceFields = define("wl-source-fields", SourceFields);

/** Returns `source` with the values of the fields of `location`. @param {Api.Source} source @param {Record<string, string>} values */
export function withLocation(source, { repoURL, targetRevision, path, isChart, removedTool }) {
  /** An unchanged field keeps its spelling, so that it is not saved. @param {string | undefined} before @param {string} text */
  const entered = (before, text) => (text.trim() === (before ?? "") ? before : text.trim() || undefined);
  return {
    ...source,
    ...(removedTool && { [removedTool]: undefined }),
    repoURL: repoURL.trim(),
    targetRevision: entered(source.targetRevision, targetRevision),
    path: isChart && source.chart ? source.path : entered(source.path, isChart ? "" : path),
    chart: entered(source.chart, isChart ? path : ""),
  };
}
