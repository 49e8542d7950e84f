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

/** Replace what is in an element, and keep the focus if what had it is still there. */
export function fill(element, ...children) {
  const focused = document.activeElement?.dataset?.focus;
  element.replaceChildren(...children.flat(9).filter(Boolean));
  if (focused && !element.contains(document.activeElement)) {
    element.querySelector(`[data-focus="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
  }
}

const ICONS = {
  overview: "M3 12h3l2-6 4 9 2-5h3",
  keys: "M3 5h14M3 10h9M3 15h11M15 12l3 3-3 3",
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

/** Say something to those who listen to the page, and to those who look at it. */
export function announce(...content) {
  const note = el("div", { class: "toast" }, el("p", {}, ...content));
  note.append(el("button", { class: "quiet", "aria-label": "Close", onclick: () => note.remove() }, icon("close")));
  const toasts = document.getElementById("toasts");
  toasts.append(note);
  while (toasts.children.length > 4) toasts.firstChild.remove();
  setTimeout(() => note.remove(), 12_000);
}

/** What stands where something is to come, could not come, or is not. */
export function notice(kind, title, detail = "", ...actions) {
  const role = kind === "error" ? "alert" : "status";
  return el("div", { class: `notice ${kind}`, role }, el("p", { class: "title" }, title), detail && el("p", {}, detail), ...actions);
}

/** A text that can be taken along. */
export function copyable(text) {
  const button = el("button", { class: "quiet", "aria-label": "Copy", title: "Copy" }, icon("copy"));
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(text);
    button.classList.add("done");
    setTimeout(() => button.classList.remove("done"), 900);
  });
  return button;
}
