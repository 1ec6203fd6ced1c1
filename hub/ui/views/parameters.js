// The Parameters tab of an Application: the Helm or Kustomize settings of each source, with the forms that edit the source and them.

import { checkbox, columns, field } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { actions, button, row } from "../lib/parts.js";
import { may } from "../lib/rights.js";
import { asArray, sourcesOf } from "../lib/status.js";
import { define, View } from "../lib/view.js";
import { labelPairs } from "../lib/words.js";
import { yaml } from "../lib/yaml.js";
import { helmValues } from "./helm-values.js";
import { sourceLinks } from "./links.js";
import { sourceFields, withLocation } from "./source-fields.js";
import { editSpec } from "./spec-edit.js";

/**
 * A field of a source's `helm` or `kustomize`, as text.
 * @typedef {object} Setting
 * @property {string} name
 * @property {string} label
 * @property {string | undefined} text
 * @property {(text: string) => unknown} parse
 * @property {string} [example] set if the text can have several lines
 */

/** @param {string} text */
export const linesOf = (text) => text.split("\n").flatMap((line) => line.trim() || []);

/** Parses lines of the form `NAME=VALUE`. @param {string} text @param {RegExp} pattern @param {string} form the form, for errors */
const pairsOf = (text, pattern, form) =>
  linesOf(text).map((line) => {
    const [, name, value] = pattern.exec(line) ?? [];
    if (!name) throw new Error(`The line “${line}” is invalid. Write it as ${form}.`);
    return [name, value];
  });

/** @param {string} name @param {string} label @param {string | undefined} text @returns {Setting} */
const plain = (name, label, text) => ({ name, label, text, parse: (entered) => entered.trim() });

/** @param {Api.Source} source @returns {Setting[]} */
function helmSettings({ helm = {} }) {
  const values = { name: "values", label: "Values", text: helm.values, parse: String, example: "replicaCount: 2" };
  return [
    { name: "valueFiles", label: "Value files", text: helm.valueFiles?.join("\n"), parse: linesOf, example: "values-production.yaml" },
    // `valuesObject` takes precedence, so an edit of `values` would have no effect.
    ...(helm.valuesObject ? [] : [values]),
    plain("releaseName", "Release name", helm.releaseName),
  ];
}

/** @param {Api.Source} source @returns {Setting[]} */
const kustomizeSettings = ({ kustomize = {} }) => [
  { name: "images", label: "Images", text: kustomize.images?.join("\n"), parse: linesOf, example: "shop=registry.example.com/shop:2.0" },
  {
    name: "replicas",
    label: "Replicas",
    text: kustomize.replicas?.map(({ name, count }) => `${name}=${count}`).join("\n"),
    parse: (text) => pairsOf(text, /^([^=\s]+)=(\d{1,9})$/, "NAME=COUNT").map(([name, count]) => ({ name, count: Number(count) })),
    example: "shop=3",
  },
  {
    name: "commonLabels",
    label: "Common labels",
    text: labelPairs(kustomize.commonLabels ?? {}).join("\n"),
    parse: (text) => Object.fromEntries(pairsOf(text, /^([^=\s]+)=(.*)$/, "KEY=VALUE")),
    example: "team=payments",
  },
  plain("namePrefix", "Name prefix", kustomize.namePrefix),
  plain("nameSuffix", "Name suffix", kustomize.nameSuffix),
  plain("namespace", "Namespace", kustomize.namespace),
];

/** Returns the tool that renders a source, and its settings. @param {Api.Application} fullApp @param {number} index */
function toolOf({ spec, status }, index) {
  const source = sourcesOf(spec)[index];
  const type = status?.sourceTypes?.[index] ?? status?.sourceType;
  if (source.chart || source.helm || type === "Helm")
    return { source, tool: /** @type {const} */ ("helm"), settings: helmSettings(source) };
  if (source.kustomize || type === "Kustomize")
    return { source, tool: /** @type {const} */ ("kustomize"), settings: kustomizeSettings(source) };
  return { source, tool: undefined, settings: [] };
}

/** @typedef {{parameters: Api.HelmParameter[]}} Props */

/**
 * The rows of Helm parameters in the form.
 * @extends {View<Props>}
 */
class ParameterRows extends View {
  /** The rows by ID. IDs are not reused, so a row keeps its input when another row is removed. @type {Map<number, Api.HelmParameter>} */
  #rows = new Map();
  #nextId = 0;

  connectedCallback() {
    for (const parameter of this.props.parameters) this.#rows.set(this.#nextId++, parameter);
    this.draw();
  }

  render() {
    const add = () => {
      const id = this.#nextId++;
      this.#rows.set(id, { name: "" });
      this.draw();
      /** @type {HTMLElement | null} */ (this.querySelector(`[name="name-${id}"]`))?.focus();
    };
    const rows = [...this.#rows].map(([id, { name, value = "", forceString }]) => {
      const remove = () => this.#rows.delete(id) && this.draw();
      return h(
        "div.parameter",
        { key: `row ${id}` },
        field("Parameter", `name-${id}`, { value: name, required: true, placeholder: "image.tag" }),
        field("Value", `value-${id}`, { value, rows: value.includes("\n") ? 3 : undefined }),
        checkbox("String", `string-${id}`, Boolean(forceString)),
        button("Remove", remove, "plain"),
      );
    });
    return [rows, h("div", { key: "add" }, button("Add parameter", add))];
  }
}

const parameterRows = define("wl-parameter-rows", ParameterRows);

/** Returns the Helm parameters of the form. @param {Record<string, string>} values @param {Api.HelmParameter[]} before */
function enteredParameters(values, before) {
  const ids = Object.keys(values).flatMap((key) => /^name-(\d+)$/.exec(key)?.[1] ?? []);
  return ids.map((id) => {
    const [old, value] = [before.at(Number(id)), values[`value-${id}`]];
    const forceString = values[`string-${id}`] ? true : old?.forceString === false ? false : undefined;
    return { name: values[`name-${id}`].trim(), value: old && value === (old.value ?? "") ? old.value : value, forceString };
  });
}

/** Returns a source with the form's changes. @param {ReturnType<typeof toolOf>} before @param {Record<string, string>} values */
function editedSource({ source, tool, settings }, values) {
  const revision = values.targetRevision.trim();
  const edited = { ...source, targetRevision: revision === (source.targetRevision ?? "") ? source.targetRevision : revision || undefined };
  if (!tool) return edited;
  /** @type {Record<string, unknown>} */
  const fields = { ...source[tool] };
  for (const { name, text = "", parse } of settings)
    if (values[name] !== text.replaceAll("\r\n", "\n")) fields[name] = values[name].trim() ? parse(values[name]) : undefined;
  const oldParameters = asArray(source.helm?.parameters);
  const parameters = enteredParameters(values, oldParameters);
  if (parameters.length + oldParameters.length > 0) fields.parameters = parameters.length > 0 ? parameters : undefined;
  const isUnchanged = JSON.stringify(fields) === JSON.stringify(source[tool] ?? {});
  return isUnchanged ? edited : { ...edited, [tool]: JSON.stringify(fields) === "{}" ? undefined : fields };
}

/** @param {Api.ApplicationSpec} spec @param {number} index @param {Api.Source} source */
const withSource = (spec, index, source) =>
  spec.sources?.length ? { ...spec, sources: spec.sources.with(index, source) } : { ...spec, source };

/** @param {ApplicationRow} app @param {Api.Application} fullApp @param {number} index */
function editParameters(app, fullApp, index) {
  const { spec } = fullApp;
  const before = toolOf(fullApp, index);
  const { source, tool, settings } = before;
  /** @param {Setting} setting */
  const input = ({ name, label, text = "", example }) =>
    field(label, name, { value: text, placeholder: example, rows: example && Math.min(12, text.split("\n").length + 1) });
  /** @param {import("./source-fields.js").SourceFields} fields */
  const show = (fields) => [
    columns(fields.revision("Target revision"), settings.filter(({ example }) => !example).map(input)),
    settings.filter(({ example }) => example).map((setting) => [input(setting), setting.name === "valueFiles" && fields.chartFiles()]),
  ];
  editSpec(app, fullApp, {
    title: `Edit the parameters of ${app.name}`,
    body: [
      sourceFields({ project: app.project, source, show }),
      tool === "helm" && parameterRows({ parameters: asArray(source.helm?.parameters) }),
      Boolean(source.helm?.valuesObject) && h("p.dim", {}, "Parameters override valuesObject. To change that field, edit the YAML."),
    ],
    verb: "Save",
    renders: true,
    edit: (values) => withSource(spec, index, editedSource(before, values)),
  });
}

/** @param {ApplicationRow} app @param {Api.Application} fullApp @param {number} index */
function editSource(app, fullApp, index) {
  const { spec } = fullApp;
  const source = sourcesOf(spec)[index];
  editSpec(app, fullApp, {
    title: `Edit the source of ${app.name}`,
    body: sourceFields({ project: app.project, source, show: (fields) => [fields.location(), fields.unusableSettings()] }),
    verb: "Save",
    renders: true,
    edit: (values) => ({
      ...withSource(spec, index, withLocation(source, values)),
      project: values.project.trim() === app.project ? spec.project : values.project.trim(),
    }),
  });
}

/** Renders the Parameters tab. @param {ApplicationRow} app @param {Api.Application} fullApp */
export function parameters(app, fullApp) {
  return sourcesOf(fullApp.spec).map((_, index) => {
    const { source, tool } = toolOf(fullApp, index);
    const stored = tool && source[tool];
    const edit = may("update", "applications", app) && [
      button("Edit source", () => editSource(app, fullApp, index)),
      button("Edit parameters", () => editParameters(app, fullApp, index)),
    ];
    const none = tool ? "No parameters are overridden." : "Only Helm and Kustomize sources have parameters here.";
    return h(
      "section.card.stack",
      { "aria-label": `Source ${index + 1}` },
      row(h("h2", {}, tool ? { helm: "Helm", kustomize: "Kustomize" }[tool] : "Source"), sourceLinks(source), actions(edit)),
      stored && Object.keys(stored).length > 0 ? h("pre", { tabindex: 0 }, yaml(stored)) : h("p.dim", {}, none),
      tool === "helm" && !source.plugin && helmValues({ app, fullApp, index }, `${app.key} ${index}`),
    );
  });
}
