// Makes an element. Children may be nested in arrays; `null` and `false` are left out, also among the attributes.
function tag(name, attributes, ...children) {
  const isDrawn = ["svg", "path", "rect", "title"].includes(name);
  const element = isDrawn ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name);
  const isThere = value => value != null && value !== false;
  for (const [key, value] of Object.entries(attributes)) if (isThere(value)) element.setAttribute(key, value);
  for (const child of children.flat(Infinity).filter(isThere)) element.append(child);
  return element;
}

// Changes `shown` until it equals `wanted`. Nodes that stay keep the focus and the selected text.
function update(shown, wanted) {
  if (shown.nodeType === Node.TEXT_NODE) {
    if (shown.data !== wanted.data) shown.data = wanted.data;
    return;
  }
  for (const name of shown.getAttributeNames()) if (!wanted.hasAttribute(name)) shown.removeAttribute(name);
  for (const {name, value} of wanted.attributes) if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  const children = [...wanted.childNodes], ids = new Set(children.map(child => child.id));
  for (const old of [...shown.children]) if (old.id && !ids.has(old.id)) old.remove();
  let old = shown.firstChild;
  for (const child of children) {
    if (old?.nodeName === child.nodeName && old.id === child.id) {
      update(old, child);
      old = old.nextSibling;
    } else {
      shown.insertBefore(child, old);
    }
  }
  while (shown.childNodes.length > children.length) shown.lastChild.remove();
}
