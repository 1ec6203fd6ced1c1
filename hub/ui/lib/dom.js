// A minimal virtual DOM. Views build elements with `h`, and `patch` updates only the DOM nodes that differ, which preserves focus,
// selection and scroll position.
// Strings become text nodes or attribute values and are never parsed as HTML.

const SVG_TAGS = ["svg", "path"];
/** Names that are set as DOM properties, because the attributes `value` and `checked` only set an element's initial state. */
const PROPERTIES = ["value", "checked", "props"];
/** @type {WeakMap<Node, VNode>} */
const rendered = new WeakMap();
const MARK = Symbol("vnode");

/**
 * Creates a virtual element, for example `h("a.button", {href}, "Text")`. Across redraws, an element is identified by its `key` attribute,
 * or else by its position. Give rows and buttons a key, so that an insertion does not move the focus to a different item.
 * @param {string} tag the tag name, followed by CSS classes that are separated by dots
 * @param {Record<string, unknown>} attributes
 * @param {Content[]} children
 * @returns {VNode}
 */
export function h(tag, attributes = {}, ...children) {
  const [name, ...classes] = tag.split(".");
  const vnode = { [MARK]: true, tag: name, attributes: { class: classes.join(" ") || undefined, ...attributes }, children };
  return vnode;
}

/** Updates the children of `parent` to match `content`. @param {Element} parent @param {Content} content */
export function patch(parent, content) {
  const existing = new Map([...parent.childNodes].map((node, index) => [identity(rendered.get(node), index), node]));
  /** @type {Set<Node>} */
  const wanted = new Set();
  flatten(content).forEach((vnode, index) => {
    const old = existing.get(identity(vnode, index));
    const free = old && !wanted.has(old) ? old : undefined;
    wanted.add(typeof vnode === "string" ? text(free, vnode) : element(free, vnode));
  });
  for (const node of [...parent.childNodes]) if (!wanted.has(node)) node.remove();
  let next = parent.firstChild;
  for (const node of wanted) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {VNode | string | undefined} vnode @param {number} index */
const identity = (vnode, index) => (typeof vnode === "object" && vnode.attributes.key !== undefined ? String(vnode.attributes.key) : index);

/**
 * Flattens nested content. Omitted content becomes an empty string, so that its siblings keep their positions.
 * @param {Content} content @returns {(VNode | string)[]}
 */
function flatten(content) {
  if (Array.isArray(content)) return content.flatMap(flatten);
  if (content === false || content === null || content === undefined) return [""];
  // API data could have the shape of a virtual element, but JSON cannot contain the `MARK` symbol.
  return [typeof content === "object" && MARK in content ? content : toText(content)];
}

/** @param {unknown} value */
const toText = (value) => (typeof value === "object" ? JSON.stringify(value) : String(value));

/** @param {Node | undefined} old @param {string} content */
function text(old, content) {
  if (!(old instanceof Text)) return new Text(content);
  if (old.data !== content) old.data = content;
  return old;
}

/** @param {Node | undefined} old @param {VNode} vnode */
function element(old, vnode) {
  const { tag, attributes, children } = vnode;
  const before = old && rendered.get(old);
  // A memoized element cannot have changed.
  if (old && before === vnode) return old;
  const isReused = old instanceof Element && before?.tag === tag;
  const node = isReused ? old : create(tag);
  const oldAttributes = isReused ? before.attributes : {};
  // Custom elements render their own children. Other elements get children before attributes, because a select needs its options before its
  // value is set.
  if (!tag.includes("-")) patch(node, children);
  for (const name of Object.keys({ ...oldAttributes, ...attributes })) {
    if (name !== "key" && oldAttributes[name] !== attributes[name]) set(node, name, attributes[name]);
  }
  rendered.set(node, vnode);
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
