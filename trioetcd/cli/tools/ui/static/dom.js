// Elements are made by hand: what comes from a cluster becomes text, never markup.

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "g", "path", "circle", "line", "rect", "polyline", "title"]);

/** Make an element: `el("a", {class: "x", href: "/", onclick: f}, "text", other)`. */
export function el(tag, properties = {}, ...children) {
  const isSVG = SVG_TAGS.has(tag);
  const element = isSVG ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "value" || name === "checked") element[name] = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(9).filter((child) => child !== null && child !== undefined && child !== false));
  return element;
}

/** Replace what is in an element, at the user's request.  For data that arrive unasked, use `patch`. */
export function fill(element, ...children) {
  postponed.delete(element);
  keepingFocus(element, () => element.replaceChildren(...children.flat(9).filter(Boolean)));
  applyPostponed();
}

function keepingFocus(element, change) {
  const focused = document.activeElement?.dataset?.focus;
  change();
  if (focused && !element.contains(document.activeElement)) {
    element.querySelector(`[data-focus="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
  }
}

// -- Refreshing
//
// A browser ties clicks, scroll positions and selections to nodes, so replacing a table loses all
// three.  A refresh therefore edits only the nodes that differ.  It waits while a mouse button is
// down, because a new row could move another button under the pointer, and while it would change
// selected text.  It waits as a whole, so that an old name never stands next to another row's data.

const CLICK_MS = 100; // within which a click follows the release of a button or a finger
const postponed = new Map(); // for each element, a function that lists the edits of its latest refresh
let isPressed = false;
let releaseTimer;

export const pauseNote = el("div", { class: "pause-note", role: "status", hidden: true }, "Updates are paused while this text is selected.");

/**
 * Like `fill`, without disturbing the user.  A node that stays keeps its listeners, so it needs a
 * `data-key` or `data-focus` that names all that they depend on.  A `data-key` also identifies a row.
 */
export function patch(element, ...children) {
  const nodes = children.flat(9).filter(Boolean).map((child) => (child instanceof Node ? child : new Text(child)));
  postponed.set(element, () => [...childEdits(element, nodes)]);
  applyPostponed();
}

/** Call a function that replaces all of an element, as soon as that does not disturb the user. */
export function whenUnused(element, apply) {
  postponed.set(element, () => [{ disturbs: isSelected(element), apply }]);
  applyPostponed();
}

function applyPostponed() {
  if (isPressed) return;
  for (const [element, plan] of postponed) {
    const edits = plan();
    if (edits.some((edit) => edit.disturbs)) continue;
    postponed.delete(element);
    keepingFocus(element, () => edits.forEach((edit) => edit.apply()));
  }
  pauseNote.hidden = !postponed.size;
}

/** The edits that give `parent` these children.  No node is moved, since that resets its state too. */
function* childEdits(parent, wanted) {
  const old = [...parent.childNodes];
  const identities = old.map(identity);
  const removal = (node) => ({ disturbs: isSelected(node), apply: () => node.remove() });
  let next = 0;
  for (const node of wanted) {
    const at = identities.indexOf(identity(node), next);
    if (at < 0) {
      const following = old[next] ?? null;
      yield { disturbs: isSelected(old[next - 1]) && isSelected(following), apply: () => parent.insertBefore(node, following) };
    } else {
      yield* old.slice(next, at).map(removal);
      if (old[at] !== node) yield* nodeEdits(old[at], node);
      next = at + 1;
    }
  }
  yield* old.slice(next).map(removal);
}

function* nodeEdits(old, wanted) {
  if (old.isEqualNode(wanted)) return;
  if (old instanceof Text) {
    yield { disturbs: isSelected(old), apply: () => (old.data = wanted.data) };
  } else {
    yield { disturbs: false, apply: () => copyAttributes(old, wanted) };
    yield* childEdits(old, [...wanted.childNodes]);
  }
}

function copyAttributes(old, wanted) {
  for (const name of old.getAttributeNames()) if (name !== "open" && !wanted.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of wanted.attributes) {
    if (name === "style") old.style.cssText = value; // the content policy forbids setting the attribute
    else old.setAttribute(name, value);
  }
}

const identity = (node) => `${node.nodeName} ${node.dataset?.key ?? node.dataset?.focus ?? node.classList?.[0]}`;
const selectedRange = () => (getSelection().rangeCount && !getSelection().getRangeAt(0).collapsed ? getSelection().getRangeAt(0) : null);
const isSelected = (node) => Boolean(node && selectedRange()?.intersectsNode(node));

function press() {
  clearTimeout(releaseTimer);
  releaseTimer = undefined;
  isPressed = true;
}

function release() {
  releaseTimer ??= setTimeout(() => {
    isPressed = false;
    applyPostponed();
  }, CLICK_MS);
}

addEventListener("pointerdown", press);
for (const name of ["pointerup", "pointercancel", "blur"]) addEventListener(name, release);
addEventListener("pointermove", (event) => event.buttons || release()); // a menu swallows pointerup
document.addEventListener("selectionchange", applyPostponed);
// Browsers keep the selection when a button is clicked, which could hide the button's result.
addEventListener("click", (event) => event.target.closest?.("button") && selectedRange() && getSelection().removeAllRanges(), { capture: true });

// -- Common elements

const ICONS = {
  overview: "M3 12h3l2-6 4 9 2-5h3",
  keys: "M3 5h14M3 10h9M3 15h11M15 12l3 3-3 3",
  space: "M3 4h14v3H3zM3 9h9v3H3zM3 14h5v3H3z",
  watch: "M2 10s3-5 8-5 8 5 8 5-3 5-8 5-8-5-8-5zM10 8a2 2 0 100 4 2 2 0 000-4",
  leases: "M6 9V6a4 4 0 018 0v3M4 9h12v8H4z",
  queues: "M3 5v10M7 5v10M11 10h7M15 7l3 3-3 3",
  schedules: "M10 3a7 7 0 100 14 7 7 0 000-14zM10 6v4l3 2",
  quotas: "M3 15a7 7 0 1114 0zM10 15l3-6",
  actors: "M10 3v4M10 7H5v4M10 7h5v4M3 11h4v5H3zM13 11h4v5h-4zM8 2h4",
  access: "M10 10a3 3 0 100-6 3 3 0 000 6zM4 17c0-4 3-5 6-5s6 1 6 5",
  clusters: "M3 4h6v5H3zM11 4h6v5h-6zM3 11h6v5H3zM11 11h6v5h-6z",
  chevron: "M8 5l5 5-5 5",
  folder: "M2.5 5h5l2 2h8v9h-15z",
  key: "M5 3h7l3 3v11H5zM12 3v3h3",
  star: "M10 3l2.1 4.6 5 .6-3.7 3.4 1 5L10 14.1 5.6 16.6l1-5L2.9 8.2l5-.6z",
  theme: "M10 3a7 7 0 100 14zM10 3a7 7 0 010 14",
  copy: "M7 7h9v9H7zM4 13V4h9",
  close: "M5 5l10 10M15 5L5 15",
  search: "M9 4a5 5 0 100 10A5 5 0 009 4zM13 13l4 4",
};

export function icon(name) {
  const path = el("path", { d: ICONS[name] });
  return el("svg", { class: `icon icon-${name}`, viewBox: "0 0 20 20", "aria-hidden": "true" }, path);
}

let toasts = [];
let toastCount = 0;

const showToasts = (notes) => patch(document.getElementById("toasts"), (toasts = notes));

function toast(content, kind, seconds) {
  const close = () => showToasts(toasts.filter((other) => other !== note));
  const note = el("div", { class: `toast ${kind}`, "data-key": ++toastCount }, content);
  note.append(el("button", { class: "quiet", "aria-label": "Close", onclick: close }, icon("close")));
  if (seconds) setTimeout(close, seconds * 1000);
  return note;
}

const isOutcome = (note) => note.classList.contains("outcome");

/** Say something to those who listen to the page, and to those who look at it. */
export function announce(...content) {
  const dropped = toasts.filter((note) => !isOutcome(note)).slice(0, -3);
  showToasts([...toasts.filter((note) => !dropped.includes(note)), toast(el("p", {}, ...content), "event", 12)]);
}

/** Replace the report of the last change, which no news displace.  One that `stays` has to be closed. */
export function showOutcome(content, { stays = false } = {}) {
  showToasts([...toasts.filter((note) => !isOutcome(note)), ...(content ? [toast(content, "outcome", stays ? 0 : 12)] : [])]);
}

/** Stands in place of any fact that the page could not learn, which is never shown as 0 or "none". */
export const unknown = (why = "", what = "") => el("i", { class: "unknown", title: why || null }, `${what} unknown`.trim());

/** Stands beside any list that is incomplete, and says what it lacks.  `ctl COMMAND` has all of it. */
export const omitted = (text, command = "") => el("p", { class: "omitted" }, text, command && ["; see ", el("code", {}, `trioetcd ctl ${command}`)]);

/** Findings and errors are written for a terminal, with names between backticks. */
export const prose = (text) => text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? el("code", {}, part) : part));

/** What stands where something is to come, could not come, or is not. */
export function notice(kind, title, detail = "", ...actions) {
  const role = kind === "error" ? "alert" : "status";
  return el("div", { class: `notice ${kind}`, role }, el("p", { class: "title" }, title), detail && el("p", {}, kind === "error" ? prose(detail) : detail), ...actions);
}

// Tens of thousands of rows freeze a tab.  Cards and lists within rows get the smaller limit.
export const MAX_ROWS = 500;
export const MAX_NESTED = 100;

/** What `draw` makes of the first items, and a note on the others, which `command` lists. */
export function bounded(items, most, command, draw) {
  const rest = items.length - most;
  return [draw(items.slice(0, most)), rest > 0 && omitted(`and ${rest.toLocaleString("en")} more`, command)];
}

/** A table whose cells wrap on a narrow screen.  `keys` identify the rows from one refresh to the next. */
export function table(columns, rows, keys) {
  const head = el("tr", {}, columns.map((name) => el("th", { scope: "col" }, name)));
  const body = rows.map((cells, at) => el("tr", { "data-key": keys[at] }, cells.map((cell, column) => el("td", { "data-label": columns[column] }, cell))));
  return el("div", { class: "scroll" }, el("table", { class: "stacked" }, el("thead", {}, head), el("tbody", {}, body)));
}

/** A text that can be taken along. */
export function copyable(text) {
  const button = el("button", { class: "quiet", "aria-label": "Copy", title: "Copy", "data-key": text }, icon("copy"));
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(text);
    button.classList.add("done");
    setTimeout(() => button.classList.remove("done"), 900);
  });
  return button;
}
