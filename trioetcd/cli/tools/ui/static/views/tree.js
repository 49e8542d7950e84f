// A tree of keys, of which only as much is read as is seen.  Folders open in place by their arrow, and
// as the top of the tree by their name.
// What is open is read again regularly, which costs less than a watch of a busy prefix.
// Source: WAI-ARIA Authoring Practices, tree view.

import { isAbort, read, reasonOf } from "../api.js";
import { el, icon, notice, omitted, patch } from "../dom.js";
import { address, go, here } from "../places.js";
import { deniedNotice, onlyReadable } from "./prefixes.js";
import { regularly } from "./refreshing.js";
import { brief, number, visible } from "../text.js";

const MAX_ENTRIES = 2000; // of one folder; after so many, the next ones take their place

export function makeTree({ cluster, prefix, signal }) {
  const root = el("ul", { class: "tree", role: "tree", "aria-label": `Keys under ${visible(prefix) || "the top"}` });
  const unseen = new IntersectionObserver((rows) => {
    for (const { isIntersecting, target } of rows) if (isIntersecting && target.isConnected) load(target.parentElement.level, { isMore: true });
  });
  signal.addEventListener("abort", () => unseen.disconnect());
  let selected;

  /** Show the entries of a folder in `list`.  `from` and `rest` are the first key of the shown and of the next entries. */
  function open(list, path, depth) {
    const end = el("li", { class: "waiting", role: "none" }, "Reading keys…");
    list.level = { list, path, depth, end, from: "", rest: "", revision: 0, entries: null, rows: new Map(), turn: 0, isReading: false };
    list.append(end);
    load(list.level);
  }

  /** Read the next page of a level, or else all that it shows once more.  Returns whether that has succeeded. */
  async function load(level, { isMore = false } = {}) {
    const turn = ++level.turn;
    const wanted = (level.entries?.length ?? 0) + (isMore ? 1 : 0);
    let { entries, rest, revision } = isMore ? level : { entries: [], rest: level.from, revision: 0 };
    let failure = null;
    level.isReading = true;
    try {
      do {
        const told = await read(cluster, "folder", { prefix: level.path, from: rest, revision }, signal);
        entries = [...entries, ...told.entries];
        ({ rest, revision } = told);
      } while (rest && entries.length < wanted);
    } catch (error) {
      if (isAbort(error)) return false;
      failure = error;
    }
    if (turn !== level.turn) return false;
    Object.assign(level, { isReading: false }, !failure && { entries, rest, revision });
    if (failure && onlyReadable(failure)) go(to(onlyReadable(failure)), { replace: true });
    else draw(level, failure);
    return !failure;
  }

  const to = (readable) => address(cluster, "keys", { ...here().parameters, prefix: readable });
  const extra = (name, content) => el("li", { role: "none", "data-key": name }, content);

  function draw(level, failure) {
    const { list, entries, from, rest, end } = level;
    const rows = new Map((entries ?? []).map((entry) => [entry.path, counted(level.rows.get(entry.path) ?? row(entry, level.path, level.depth), entry)]));
    const turnTo = (text, start) => extra(`${text} ${start}`, omitted(el("button", { class: "small", onclick: () => turnPage(level, start) }, text)));
    const isFull = rows.size >= MAX_ENTRIES;
    const isEmpty = list === root && !failure && !from && !rows.size;
    const title = rows.size ? "These keys may be outdated" : "These keys cannot be read";
    level.rows = rows;
    patch(
      list,
      failure && extra("failure", deniedNotice(failure, to) ?? notice("error", title, reasonOf(failure))),
      isEmpty && extra("empty", notice("empty", prefix ? "No keys have this prefix" : "There are no keys yet", prefix && visible(prefix))),
      from && turnTo("Show the first keys", ""),
      [...rows.values()],
      rest && !failure && (isFull ? turnTo("Show the next keys", rest) : end),
    );
    unseen.unobserve(end);
    if (rest && !failure && !isFull) unseen.observe(end);
    if (!root.querySelector("[tabindex='0']")) root.querySelector("[role=treeitem]")?.setAttribute("tabindex", "0");
    mark();
  }

  async function turnPage(level, from) {
    Object.assign(level, { from, entries: null });
    await load(level);
    level.list.firstChild?.scrollIntoView({ block: "nearest" });
  }

  async function refresh() {
    for (const { level } of [root, ...root.querySelectorAll("[role=group]")]) {
      if (level.list.isConnected && !level.isReading && !(await load(level))) return false;
    }
    return true;
  }

  function counted(item, { folder, keys }) {
    if (folder && item.entry.keys !== keys) {
      item.entry.keys = keys;
      item.querySelector(".keys").textContent = number(keys);
      item.ariaLabel = `${item.querySelector("bdi").textContent}, ${number(keys)} keys`;
    }
    return item;
  }

  function row(entry, within, depth) {
    const name = brief(entry.path.slice(within.length)) || "(the same)";
    const target = entry.folder ? { prefix: entry.path } : { prefix, key: entry.path };
    const link = el("a", { href: address(cluster, "keys", target), tabindex: "-1" }, icon(entry.folder ? "folder" : "key"), el("bdi", {}, name));
    const arrow = entry.folder && el("button", { class: "arrow", tabindex: "-1", "aria-hidden": "true", onclick: () => toggle(item) }, icon("chevron"));
    const line = el("div", { class: "row" }, arrow || el("span", { class: "arrow" }), link, entry.folder && el("span", { class: "muted keys" }));
    line.style.setProperty("--depth", depth);
    const item = el("li", { role: "treeitem", tabindex: "-1", "aria-level": depth + 1, "aria-expanded": entry.folder && "false", "aria-label": name, "data-key": `entry ${entry.path}` }, line);
    item.entry = { ...entry, depth, keys: null };
    return item;
  }

  function toggle(item, opens = item.getAttribute("aria-expanded") !== "true") {
    if (!item.entry.folder || opens === (item.getAttribute("aria-expanded") === "true")) return;
    item.setAttribute("aria-expanded", String(opens));
    item.querySelector(":scope > ul")?.remove();
    if (opens) open(item.appendChild(el("ul", { role: "group" })), item.entry.path, item.entry.depth + 1);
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

  open(root, prefix, 0);
  regularly(signal, refresh, true);
  return {
    element: root,
    isEmpty: () => root.level.entries?.length === 0,
    select(key) {
      selected = key;
      mark();
    },
  };
}
