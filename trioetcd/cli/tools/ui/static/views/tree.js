// A tree of keys, of which only as much is read as is seen.  Folders open in place by their arrow, and
// as the top of the tree by their name.
// Source: WAI-ARIA Authoring Practices, tree view.

import { Refused, isAbort, read } from "../api.js";
import { el, fill, icon, notice } from "../dom.js";
import { address, go, here } from "../places.js";
import { deniedNotice, onlyReadable } from "./prefixes.js";
import { brief, number, visible } from "../text.js";

const MAX_ENTRIES = 2000; // of one folder; after so many, the next ones take their place

export function makeTree({ cluster, prefix, signal }) {
  const root = el("ul", { class: "tree", role: "tree", "aria-label": `Keys under ${visible(prefix) || "the top"}` });
  const unseen = new IntersectionObserver((rows) => {
    for (const row of rows) if (row.isIntersecting) row.target.more();
  });
  signal.addEventListener("abort", () => unseen.disconnect());
  let selected;

  async function load(parent, path, depth, from = "", revision = 0) {
    const waiting = el("li", { class: "waiting", role: "none" }, "Reading keys…");
    parent.append(waiting);
    let told;
    try {
      told = await read(cluster, "folder", { prefix: path, from, revision }, signal);
    } catch (error) {
      if (isAbort(error)) return;
      const to = (readable) => address(cluster, "keys", { ...here().parameters, prefix: readable });
      if (onlyReadable(error)) return go(to(onlyReadable(error)), { replace: true });
      const again = el("button", { class: "small", onclick: () => (failure.remove(), load(parent, path, depth, from)) }, "Try again");
      const reason = error instanceof Refused ? error.message : "The page cannot reach its server.";
      const failure = el("li", { role: "none" }, deniedNotice(error, to) ?? notice("error", "These keys cannot be read", reason, again));
      waiting.replaceWith(failure);
      return;
    }
    waiting.remove();
    parent.append(...told.entries.map((entry) => row(entry, path, depth)));
    if (told.rest && parent.children.length >= MAX_ENTRIES) {
      const turn = (text, onclick) => el("li", { role: "none" }, el("button", { class: "small", onclick }, text));
      const first = turn("Show the first keys", () => (fill(parent), load(parent, path, depth)));
      parent.append(turn("Show the next keys", () => (fill(parent, first), first.scrollIntoView({ block: "nearest" }), load(parent, path, depth, told.rest, told.revision))));
    } else if (told.rest) {
      const more = el("li", { class: "waiting", role: "none" }, "Reading more keys…");
      more.more = () => {
        unseen.unobserve(more);
        more.remove();
        load(parent, path, depth, told.rest, told.revision);
      };
      parent.append(more);
      unseen.observe(more);
    }
    if (parent === root && !root.children.length) {
      const title = prefix ? "No keys have this prefix" : "There are no keys yet";
      fill(root, el("li", { role: "none" }, notice("empty", title, prefix && visible(prefix))));
    }
    if (!root.querySelector("[tabindex='0']")) root.querySelector("[role=treeitem]")?.setAttribute("tabindex", "0");
    mark();
  }

  function row(entry, within, depth) {
    const name = brief(entry.path.slice(within.length)) || "(the same)";
    const to = entry.folder ? { prefix: entry.path } : { prefix, key: entry.path };
    const link = el("a", { href: address(cluster, "keys", to), tabindex: "-1" }, icon(entry.folder ? "folder" : "key"), el("bdi", {}, name));
    const arrow = entry.folder && el("button", { class: "arrow", tabindex: "-1", "aria-hidden": "true", onclick: () => toggle(item) }, icon("chevron"));
    const line = el("div", { class: "row" }, arrow || el("span", { class: "arrow" }), link, entry.folder && el("span", { class: "muted keys" }, number(entry.keys)));
    line.style.setProperty("--depth", depth);
    const item = el("li", { role: "treeitem", tabindex: "-1", "aria-level": depth + 1, "aria-expanded": entry.folder && "false", "aria-label": entry.folder ? `${name}, ${number(entry.keys)} keys` : name }, line);
    item.entry = { ...entry, depth };
    return item;
  }

  function toggle(item, open = item.getAttribute("aria-expanded") !== "true") {
    if (!item.entry.folder || open === (item.getAttribute("aria-expanded") === "true")) return;
    item.setAttribute("aria-expanded", String(open));
    item.querySelector(":scope > ul")?.remove();
    if (open) {
      const group = el("ul", { role: "group" });
      item.append(group);
      load(group, item.entry.path, item.entry.depth + 1);
    }
  }

  function mark() {
    for (const item of root.querySelectorAll("[aria-selected]")) item.removeAttribute("aria-selected");
    const items = [...root.querySelectorAll("[role=treeitem]")];
    items.find((item) => !item.entry.folder && item.entry.path === selected)?.setAttribute("aria-selected", "true");
  }

  function focus(item) {
    if (!item) return;
    root.querySelector("[tabindex='0']")?.setAttribute("tabindex", "-1");
    item.setAttribute("tabindex", "0");
    item.focus();
  }

  root.addEventListener("keydown", (event) => {
    const item = event.target.closest("[role=treeitem]");
    const items = [...root.querySelectorAll("[role=treeitem]")];
    const at = items.indexOf(item);
    const isOpen = item?.getAttribute("aria-expanded") === "true";
    const actions = {
      ArrowDown: () => focus(items[at + 1]),
      ArrowUp: () => focus(items[at - 1]),
      ArrowRight: () => (isOpen ? focus(items[at + 1]) : toggle(item, true)),
      ArrowLeft: () => (isOpen ? toggle(item, false) : focus(item.parentElement.closest("[role=treeitem]"))),
      Home: () => focus(items[0]),
      End: () => focus(items.at(-1)),
      Enter: () => item.querySelector("a").click(),
    };
    if (!item || !actions[event.key] || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    actions[event.key]();
  });

  load(root, prefix, 0);
  return {
    element: root,
    select(key) {
      selected = key;
      mark();
    },
  };
}
