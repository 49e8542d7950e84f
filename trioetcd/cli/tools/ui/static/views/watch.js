// Changes under a prefix as they come: paused, filtered, saved.

import { saveAddress } from "../api.js";
import { el, fill, icon, notice, patch } from "../dom.js";
import { follow } from "../live.js";
import { markButton } from "../marks.js";
import { address, go } from "../places.js";
import { brief, moment, number, plural, size, timeOfDay } from "../text.js";

const MAX_ROWS = 1000;
let rowCount = 0;

export function watch({ cluster, parameters, main, signal }) {
  const { prefix = "" } = parameters;
  const field = el("input", { value: prefix, "aria-label": "Prefix", placeholder: "all keys", spellcheck: "false", "data-search": true });
  const form = el("form", { class: "search" }, icon("watch"), el("label", {}, "Changes under", field), el("button", { class: "small" }, "Watch"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    go(address(cluster, "watch", { prefix: field.value }));
  });
  const list = el("div", {});
  let ended = new AbortController();
  signal.addEventListener("abort", () => ended.abort());
  const update = (next) => {
    ended.abort();
    ended = new AbortController();
    field.value = next.prefix ?? "";
    showStream(list, cluster, next.prefix ?? "", ended.signal);
  };
  fill(main, el("h1", {}, "Watch"), form, list);
  update(parameters);
  return { update };
}

function showStream(list, cluster, prefix, signal) {
  const events = []; // the newest first
  let waiting = []; // while it is paused
  let shown = []; // the rows of the events that match the filter
  let frame = 0;
  let isPaused = false;
  const filter = el("input", { type: "search", placeholder: "Filter by key", "aria-label": "Filter by key", spellcheck: "false" });
  const pause = el("button", { class: "small", "aria-pressed": "false" }, "Pause");
  const save = el("a", { class: "button small", download: "changes.jsonl", "aria-disabled": "true" }, "Save");
  const clear = el("button", { class: "small" }, "Clear");
  const words = el("span", { class: "muted", role: "status" }, "Connecting…");
  const rows = el("tbody", {});
  const table = el("table", { class: "events stacked" }, el("thead", {}, el("tr", {}, ["Received", "Revision", "Change", "Key", "Value"].map((name) => el("th", { scope: "col" }, name)))), rows);
  const empty = notice("empty", "Nothing has changed yet", "Changes appear here as they are made.");
  fill(list, el("div", { class: "bar-line" }, filter, pause, save, clear, markButton(cluster, "prefix", prefix), words), el("div", { class: "scroll" }, table), empty);

  const matches = (event) => event.gap || event.key.toLowerCase().includes(filter.value.toLowerCase());
  const rowsOf = (some) => some.filter(matches).map((event) => row(event, cluster, prefix));
  const say = () => {
    patch(words, isPaused ? `Paused; ${plural(waiting.length, "new change")}` : `Live; ${plural(events.length, "change")}`);
    empty.hidden = events.length > 0;
    const changes = events.filter((event) => !event.gap);
    if (!changes.length) return;
    save.href = saveAddress(cluster, { prefix, from: changes.at(-1).revision, to: changes[0].revision, text: filter.value });
    save.removeAttribute("aria-disabled");
  };
  const take = (fresh) => {
    events.unshift(...fresh.toReversed());
    events.length = Math.min(events.length, MAX_ROWS);
    shown = [...rowsOf(fresh).reverse(), ...shown].slice(0, MAX_ROWS);
    // A busy prefix has many more responses than the screen has frames.
    cancelAnimationFrame(frame);
    frame = requestAnimationFrame(() => patch(rows, shown));
  };
  const redraw = () => (fill(rows, (shown = rowsOf(events))), say());
  filter.addEventListener("input", redraw);
  clear.addEventListener("click", () => ((events.length = 0), redraw()));
  pause.addEventListener("click", () => {
    isPaused = !isPaused;
    pause.setAttribute("aria-pressed", isPaused);
    pause.textContent = isPaused ? "Go on" : "Pause";
    if (!isPaused) take(waiting.splice(0));
    say();
  });

  const hear = (told) => {
    if (told.failure) return patch(list, notice("error", "These keys cannot be watched", told.failure));
    const received = Date.now() / 1000; // an event does not say when it was made
    const fresh = (told.gap ? [{ gap: told.gap }] : (told.events ?? [])).map((event) => ({ ...event, received }));
    if (isPaused) waiting = [...waiting, ...fresh].slice(-MAX_ROWS);
    else take(fresh);
    say();
  };
  follow(cluster, "prefix", prefix, 0, hear, signal);
}

function row(event, cluster, prefix) {
  const time = el("td", {}, el("time", { title: moment(event.received), datetime: new Date(event.received * 1000).toISOString() }, timeOfDay(event.received)));
  if (event.gap) return el("tr", { "data-key": ++rowCount }, time, el("td", {}, number(event.gap)), el("td", { colspan: 3, class: "muted" }, "Earlier changes were compacted, so they are not shown."));
  const kind = event.kind === "delete" ? "deleted" : event.version === 1 ? "created" : "changed";
  const to = event.kind === "delete" ? { prefix, key: event.key, tab: "history" } : { prefix, key: event.key, revision: event.revision };
  return el(
    "tr",
    { class: kind, "data-key": ++rowCount },
    time,
    el("td", { "data-label": "Revision" }, number(event.revision)),
    el("td", {}, el("span", { class: `tag ${kind}` }, kind)),
    el("td", { class: "key" }, el("a", { href: address(cluster, "keys", to) }, el("bdi", {}, brief(event.key)))),
    el("td", { class: "excerpt" }, event.text && [el("bdi", {}, event.text), event.size > 1000 && el("span", { class: "muted" }, ` ${size(event.size)}`)]),
  );
}
