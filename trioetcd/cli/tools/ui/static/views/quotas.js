// Quotas per prefix: limits and use.  With --write they can be set and removed.

import { change, isAbort, read } from "../api.js";
import { MAX_ROWS, bounded, el, fill, notice, patch } from "../dom.js";
import { follow } from "./overview.js";
import { address } from "../places.js";
import { number, size, visible } from "../text.js";

const REFRESH_MS = 3000;

export function quotas({ cluster, main, signal, write }) {
  const body = el("div", { class: "stack" }, notice("loading", "Reading the quotas…"));
  const failure = el("div", { role: "alert" });

  async function refresh() {
    try {
      const { supported, quotas: all = [] } = await read(cluster, "quotas", {}, signal);
      patch(body, bounded(all, MAX_ROWS, "quota list", (some) => table(supported, some, cluster, write && submit)));
    } catch (error) {
      if (!isAbort(error)) patch(body, notice("error", "The quotas cannot be read", error.message));
    }
  }

  async function submit(what, request) {
    fill(failure);
    try {
      await change(cluster, what, request);
    } catch (error) {
      fill(failure, notice("error", "The quota cannot be changed", error.message));
    }
    await refresh();
  }

  fill(main, el("h1", {}, "Quotas"), el("div", { class: "stack" }, body, write && form(submit), failure));
  follow(signal, REFRESH_MS, refresh);
}

function table(supported, all, cluster, submit) {
  if (!supported) return notice("empty", "This cluster has no quotas", "They need trioetcd on every member.");
  if (!all.length) return notice("empty", "No prefix has a quota", "To set one:", el("code", {}, "trioetcd ctl quota set PREFIX --bytes 100MiB --keys 10000"));
  const columns = ["Prefix", "Bytes", "Keys", ...(submit ? ["Change"] : [])];
  const rows = all.map((one) =>
    el(
      "tr",
      { "data-key": one.prefix },
      el("td", { "data-label": "Prefix" }, el("a", { class: "quoted", href: address(cluster, "keys", { prefix: one.prefix }) }, el("bdi", {}, one.prefix ? visible(one.prefix) : "all keys"))),
      el("td", { "data-label": "Bytes" }, use(one.used_bytes, one.max_bytes, size)),
      el("td", { "data-label": "Keys" }, use(one.used_keys, one.max_keys, number)),
      submit && el("td", {}, el("button", { class: "small", "data-focus": `remove ${one.prefix}`, onclick: () => submit("remove-quota", { prefix: one.prefix }) }, "Remove")),
    ),
  );
  return el("div", { class: "scroll" }, el("table", { class: "stacked" }, el("thead", {}, el("tr", {}, columns.map((name) => el("th", { scope: "col" }, name)))), el("tbody", {}, rows)));
}

function use(used, limit, format) {
  if (limit === null) return [format(used), el("span", { class: "muted" }, ", no limit")];
  const bar = el("span", { class: used > 0.8 * limit ? "bar tight" : "bar", "aria-hidden": "true" }, el("span", {}));
  bar.firstChild.style.width = `${limit ? Math.min(100, (100 * used) / limit) : 100}%`;
  return el("span", { class: "room" }, bar, el("span", {}, `${format(used)} of ${format(limit)}`));
}

function form(submit) {
  const field = (label, placeholder) => el("input", { type: "text", "aria-label": label, placeholder });
  const [prefix, bytes, keys] = [field("Prefix", "Prefix"), field("Size limit", "Bytes, such as 100MiB"), field("Key limit", "Keys")];
  prefix.required = true; // a forgotten prefix would limit all keys
  const onsubmit = (event) => {
    event.preventDefault();
    submit("set-quota", { prefix: prefix.value, bytes: bytes.value, keys: keys.value });
  };
  return el("form", { class: "card bar-line set-quota", onsubmit }, el("h2", {}, "Set a quota"), prefix, bytes, keys, el("button", { type: "submit" }, "Set"));
}
