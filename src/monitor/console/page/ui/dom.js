// Builds and updates elements. Strings become text nodes or attribute values, and never markup.

const SVG = new Set(['svg', 'g', 'path', 'line', 'rect', 'circle', 'text', 'title']);

/** The event handlers that `h` gave each element. @type {WeakMap<Node, Doc>} */
const handlers = new WeakMap();

/**
 * Creates an element.
 * @param {string} spec Its tag and classes, such as `div.card.wide`.
 * @param {Doc | Child} [first] Its attributes and `on…` handlers, or its first child.
 * @param {Child[]} rest
 * @returns {any}
 */
export function h(spec, first, ...rest) {
  const [tag, ...classes] = spec.split('.');
  const hasAttributes = first?.constructor === Object;
  const { svg, ...attributes } = /** @type {Doc} */ (hasAttributes ? first : {});
  const element = svg || SVG.has(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  if (classes.length) element.setAttribute('class', classes.join(' ').trim());
  /** @type {Doc} */
  const own = {};
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) own[name] = value;
    else if (value !== undefined && value !== false) setAttribute(element, name, value === true ? '' : value);
  }
  handlers.set(Object.assign(element, own), own);
  element.append(...nodesOf([hasAttributes ? null : /** @type {Child} */ (first), rest]));
  return element;
}

/** @param {Child} children @returns {Node[]} */
function nodesOf(children) {
  if (Array.isArray(children)) return children.flatMap(nodesOf);
  if (children instanceof Node) return [children];
  return children || children === 0 ? [document.createTextNode(String(children))] : [];
}

/** @param {HTMLElement | SVGElement} element @param {string} name @param {string} value */
function setAttribute(element, name, value) {
  // The content security policy refuses the attribute `style`, but not its object.
  if (name === 'style') element.style.cssText = value;
  else element.setAttribute(name, value);
}

/**
 * Makes the content of `parent` equal to `children`. Nodes stay where they can, and with them the
 * focus, selections and what the user has typed. A `data-key` identifies a node among its siblings.
 * @param {Element} parent @param {Child} children
 */
export function update(parent, children) {
  const keyOf = (/** @type {Node} */ node) => node instanceof Element && node.getAttribute('data-key');
  const keyed = new Map([...parent.children].filter(keyOf).map((node) => [keyOf(node), node]));
  const unkeyed = [...parent.childNodes].filter((node) => !keyOf(node));
  const kept = nodesOf(children).map((fresh) => {
    const old = keyOf(fresh) ? keyed.get(keyOf(fresh)) : unkeyed.shift();
    keyed.delete(keyOf(fresh));
    return old?.nodeName === fresh.nodeName ? patch(old, fresh) : fresh;
  });
  const staying = new Set(kept);
  [...parent.childNodes].filter((node) => !staying.has(node)).forEach((node) => node.remove());
  kept.forEach((node, at) => parent.childNodes[at] === node || parent.insertBefore(node, parent.childNodes[at] ?? null));
}

/** @param {any} old @param {any} fresh @returns {Node} */
function patch(old, fresh) {
  if (!(old instanceof Element)) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return old;
  }
  const changedValue = old.getAttribute('value') !== fresh.getAttribute('value');
  if (changedValue && old !== document.activeElement) Object.assign(old, { value: fresh.value });
  // Whether <details> is open is the user's choice.
  for (const name of old.getAttributeNames()) if (name !== 'open' && !fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) setAttribute(/** @type {HTMLElement} */ (old), name, value);
  }
  for (const name in handlers.get(old)) Object.assign(old, { [name]: null });
  handlers.set(Object.assign(old, handlers.get(fresh)), handlers.get(fresh) ?? {});
  update(old, [...fresh.childNodes]);
  return old;
}

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** Lets the browser save bytes as a file. @param {string} name @param {Bytes} bytes */
export function download(name, bytes) {
  const href = URL.createObjectURL(new Blob([bytes], { type: 'application/octet-stream' }));
  h('a', { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
