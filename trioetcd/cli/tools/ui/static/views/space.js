// What fills the database: a bar for each prefix, which leads to the prefixes inside it.

import { isAbort, stream } from "../api.js";
import { el, fill, notice, unknown } from "../dom.js";
import { address, go } from "../places.js";
import { crumbLinks, deniedNotice, onlyReadable } from "./prefixes.js";
import { brief, moment, number, plural, size } from "../text.js";

/** `parameters`: prefix and separator. */
export function space({ cluster, parameters, main, signal }) {
  const crumbs = el("div", { class: "crumbs", role: "navigation", "aria-label": "Prefix" });
  const field = el("input", { "aria-label": "Separator", size: 2, spellcheck: "false", autocapitalize: "off", required: true });
  const form = el("form", { class: "bar-line" }, crumbs, el("label", {}, "Separator ", field), el("button", { class: "small" }, "Measure again"));
  const body = el("div", { class: "stack" });
  fill(main, el("h1", {}, "Space"), el("div", { class: "stack" }, form, body));

  const measured = new Map(); // by address, so that going back reads nothing again
  let shown = { prefix: "", ended: new AbortController() };
  const placeOf = (prefix, separator) => address(cluster, "space", { prefix, separator: separator === "/" ? "" : separator });

  async function update({ prefix = "", separator = "/" }) {
    shown.ended.abort();
    shown = { prefix, ended: new AbortController() };
    const to = (path) => placeOf(path, separator);
    field.value = separator;
    fill(crumbs, crumbLinks(prefix, to, separator));
    try {
      const told = measured.get(to(prefix)) ?? (await measure(body, cluster, { prefix, separator }, AbortSignal.any([signal, shown.ended.signal])));
      measured.set(to(prefix), told);
      fill(body, facts(told, prefix), bars(told, cluster, prefix, to), rankings(told, cluster, prefix));
    } catch (error) {
      if (isAbort(error)) return;
      if (onlyReadable(error)) go(to(onlyReadable(error)), { replace: true });
      else fill(body, deniedNotice(error, to) ?? notice("error", "The space cannot be measured", error.message));
    }
  }

  form.addEventListener("submit", (event) => {
    event.preventDefault();
    measured.clear();
    go(placeOf(shown.prefix, field.value));
  });
  update(parameters);
  return { update };
}

async function measure(body, cluster, parameters, signal) {
  const bar = el("progress", { "aria-label": "Keys read" });
  fill(body, el("div", { class: "searching" }, bar, el("p", { class: "muted", role: "status" }, "Reading the keys…")));
  for await (const told of stream(cluster, "space", parameters, signal)) {
    if (!told.progress) return { ...told, at: Date.now() / 1000 };
    if (told.progress.total) Object.assign(bar, { max: told.progress.total, value: told.progress.done });
  }
  throw new Error("The page's server has stopped.");
}

function facts({ at, total, database, compaction, why_no_history: why }, prefix) {
  const listed = [
    ["Keys", number(total.keys)],
    ["Live", size(total.live_bytes)],
    ["History", why ? unknown() : size(total.history_bytes)],
    ["Whole database", database ? size(database.size) : unknown()],
    [prefix ? "A compaction frees here" : "A compaction frees", why ? unknown() : `about ${size(compaction)}`],
    ["A defragmentation frees now", database ? size(database.free) : unknown()],
  ];
  return [
    el("dl", { class: "facts" }, listed.map(([name, value]) => el("div", {}, el("dt", {}, name), el("dd", {}, value)))),
    el("p", { class: "muted" }, `Measured at ${moment(at)}.`),
    why && el("p", { class: "muted" }, `The history is unknown: ${why}.`),
    !database && el("p", { class: "muted" }, "The size of the database is unknown, because this user may not ask for it."),
  ];
}

function bars({ groups, rest, why_no_history: why }, cluster, prefix, to) {
  if (!groups.length) return notice("empty", prefix ? "No keys have this prefix" : "There are no keys yet");
  const bytesOf = (one) => one.live_bytes + one.history_bytes;
  const most = Math.max(bytesOf(groups[0]), bytesOf(rest));
  const part = (kind, bytes) => {
    const element = el("span", { class: kind });
    element.style.width = `${(100 * bytes) / most}%`;
    return bytes > 0 && element;
  };
  const row = (one, name, href) => {
    const history = one.history_revisions ? `, ${size(one.history_bytes)} in ${plural(one.history_revisions, "old revision")}` : "";
    const bar = el("span", { class: "parts", "aria-hidden": "true" }, part("series-0", one.live_bytes), part("series-1", one.history_bytes));
    const figures = el("span", { class: "muted" }, `${size(one.live_bytes)} in ${plural(one.keys, "key")}${history}`);
    return el("li", {}, el(href ? "a" : "div", { class: "usage", href }, name, el("b", {}, size(bytesOf(one))), bar, figures));
  };
  const rows = groups.map((one) =>
    one.whole ? row(one, el("bdi", {}, brief(one.prefix.slice(prefix.length))), to(one.prefix)) : row(one, el("i", {}, "Keys without a further separator"), address(cluster, "keys", { prefix })),
  );
  const legend = el("div", { class: "legend" }, el("span", { class: "series-0" }, el("i", {}), "Live"), !why && el("span", { class: "series-1" }, el("i", {}), "History"));
  return el("section", { "aria-label": "Prefixes" }, legend, el("ul", {}, rows, rest.groups > 0 && row(rest, el("i", {}, plural(rest.groups, "smaller prefix", "smaller prefixes")))));
}

function rankings({ largest, rewritten }, cluster, prefix) {
  const card = (title, keys, figure, tab) => {
    const rows = keys.map((one) => el("li", {}, el("a", { href: address(cluster, "keys", { prefix, key: one.key, tab }) }, el("bdi", {}, brief(one.key))), el("span", { class: "muted" }, figure(one))));
    return keys.length > 0 && el("section", { class: "card ranking" }, el("h2", {}, title), el("ol", {}, rows));
  };
  return el("div", { class: "columns" }, card("Largest keys", largest, (one) => size(one.live_bytes)), card("Most rewritten keys", rewritten, (one) => plural(one.history_revisions, "old revision"), "history"));
}
