// Finds the elements of `index.html`.

/**
 * @template {Element} T
 * @param {string} selector
 * @param {new () => T} type
 * @param {ParentNode} parent
 * @returns {T}
 */
export function find(selector, type, parent = document) {
  const element = parent.querySelector(selector);
  if (!(element instanceof type)) throw new Error(`The page has no ${type.name} at ${selector}`);
  return element;
}

/**
 * Returns a copy of the list item in a template.
 * @param {string} selector
 */
export function newRow(selector) {
  const { content } = find(selector, HTMLTemplateElement);
  return document.importNode(find('li', HTMLLIElement, content), true);
}
