// Where the page is: the address says it all, so that it can be sent, and gone back to.
//
//   /                               all clusters, if there are several
//   /c/prod/keys?prefix=/app/&key=/app/name&revision=12
//
// Long parameters follow a # instead, which the browser does not send to the server.

import { fromQuery, isLong, toQuery } from "./text.js";

export const places = new EventTarget();

export function here() {
  const [, start, cluster = "", view = "overview"] = location.pathname.split("/");
  const name = start === "c" ? decodeURIComponent(cluster) : "";
  return { cluster: name, view: name ? view : "clusters", ...{ parameters: fromQuery(location.search || location.hash) } };
}

export function address(cluster, view, parameters = {}) {
  const query = toQuery(parameters);
  return cluster ? `/c/${encodeURIComponent(cluster)}/${view}${isLong(query) ? `#${query.slice(1)}` : query}` : "/";
}

const current = () => location.pathname + location.search + location.hash;
let shown = current();

function arrive() {
  shown = current();
  places.dispatchEvent(new Event("change"));
}

export function go(to, { replace = false } = {}) {
  if (to !== current()) {
    if (!mayDiscard()) return;
    history[replace ? "replaceState" : "pushState"](null, "", to);
  }
  arrive();
}

addEventListener("popstate", () => {
  if (current() === shown || mayDiscard()) arrive();
  else history.pushState(null, "", shown); // the browser has gone back already
});

// -- Unsaved edits

let isChanged = () => false;
export const hasEdits = () => isChanged();

/** Ask before the changed fields of a form are discarded.  The result is to be called after a save. */
export function protect(form) {
  const values = () => JSON.stringify([...form.querySelectorAll("input, textarea")].map((field) => field.value));
  let saved = values();
  isChanged = () => form.isConnected && values() !== saved;
  return () => (saved = values());
}

/** Whether the open form may be replaced; asks if it has unsaved edits. */
export const mayDiscard = () => !hasEdits() || confirm("Discard your unsaved changes?");

addEventListener("beforeunload", (event) => hasEdits() && event.preventDefault());

// Links work as everywhere, but that the page stays.
addEventListener("click", (event) => {
  const link = event.target.closest?.("a[href]");
  if (!link || event.defaultPrevented || link.origin !== location.origin || link.hasAttribute("download") || link.target) return;
  if (event.button || event.metaKey || event.ctrlKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  go(link.pathname + link.search + link.hash);
});
