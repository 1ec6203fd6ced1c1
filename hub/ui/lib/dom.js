// Views sketch what they show with `h`; `patch` changes the document where it differs, so that focus, selection and scrolling stay.
// Strings only ever become text nodes and values of attributes.

const SVG_TAGS = ["svg", "path"];
/** Set as properties: attributes of these names say only how an element begins. */
const PROPERTIES = ["value", "checked", "props"];
/** @type {WeakMap<Node, Sketch>} */
const drawn = new WeakMap();
const MARK = Symbol("sketch");

/**
 * `h("a.button", {href}, "Text")`. An element is known by its `key`, or else by its place: what has the focus must not
 * become another row or button because something has come before it.
 * @param {string} tag with its classes
 * @param {Record<string, unknown>} attributes
 * @param {Content[]} children
 * @returns {Sketch}
 */
export function h(tag, attributes = {}, ...children) {
  const [name, ...classes] = tag.split(".");
  const sketch = { [MARK]: true, tag: name, attributes: { class: classes.join(" ") || undefined, ...attributes }, children };
  return sketch;
}

/** @param {Element} parent @param {Content} content */
export function patch(parent, content) {
  const known = new Map([...parent.childNodes].map((node, index) => [identity(drawn.get(node), index), node]));
  /** @type {Set<Node>} */
  const wanted = new Set();
  flatten(content).forEach((sketch, index) => {
    const old = known.get(identity(sketch, index));
    const free = old && !wanted.has(old) ? old : undefined;
    wanted.add(typeof sketch === "string" ? text(free, sketch) : element(free, sketch));
  });
  for (const node of [...parent.childNodes]) if (!wanted.has(node)) node.remove();
  let next = parent.firstChild;
  for (const node of wanted) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {Sketch | string | undefined} sketch @param {number} index */
const identity = (sketch, index) =>
  typeof sketch === "object" && sketch.attributes.key !== undefined ? String(sketch.attributes.key) : index;

/**
 * What is left out keeps its place as an empty text, so that its neighbours stay who they are.
 * @param {Content} content @returns {(Sketch | string)[]}
 */
function flatten(content) {
  if (Array.isArray(content)) return content.flatMap(flatten);
  if (content === false || content === null || content === undefined) return [""];
  // A document of the API may look like a sketch, but cannot hold this mark.
  return [typeof content === "object" && MARK in content ? content : wordsOf(content)];
}

/** @param {unknown} value */
const wordsOf = (value) => (typeof value === "object" ? JSON.stringify(value) : String(value));

/** @param {Node | undefined} old @param {string} words */
function text(old, words) {
  if (!(old instanceof Text)) return new Text(words);
  if (old.data !== words) old.data = words;
  return old;
}

/** @param {Node | undefined} old @param {Sketch} sketch */
function element(old, sketch) {
  const { tag, attributes, children } = sketch;
  const before = old && drawn.get(old);
  const stays = old instanceof Element && before?.tag === tag;
  const node = stays ? old : create(tag);
  const had = stays ? before.attributes : {};
  // Custom elements draw their own children. Those of others come first: a select needs its options before its value.
  if (!tag.includes("-")) patch(node, children);
  for (const name of Object.keys({ ...had, ...attributes })) {
    if (name !== "key" && had[name] !== attributes[name]) set(node, name, attributes[name]);
  }
  drawn.set(node, sketch);
  return node;
}

/** @param {string} tag */
function create(tag) {
  return SVG_TAGS.includes(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
}

/** @param {Element} node @param {string} name @param {unknown} value */
function set(node, name, value) {
  if (name.startsWith("on") || PROPERTIES.includes(name)) Reflect.set(node, name, value ?? "");
  else if (name === "style" && node instanceof HTMLElement) node.style.cssText = String(value ?? "");
  else if (value === undefined || (value === false && !name.startsWith("aria-"))) node.removeAttribute(name);
  else node.setAttribute(name, String(value));
}
