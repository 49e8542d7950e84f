// Who holds what, for how long, and who waits.

import { isAbort, read } from "../api.js";
import { MAX_NESTED, bounded, el, fill, notice, patch } from "../dom.js";
import { follow } from "./overview.js";
import { address } from "../places.js";
import { brief, duration, number, plural, since, visible } from "../text.js";

const LOOK_MS = 3000;
const HOLDS = { lock: "holds it", semaphore: "holds a slot", "read lock": "reads", "write lock": "writes" };
const WANTS = { "read lock": "to read", "write lock": "to write" };

export function leases({ cluster, main, signal }) {
  const body = el("div", { class: "stack" }, notice("loading", "Reading the leases…"));
  fill(main, el("h1", {}, "Leases and locks"), body);
  follow(signal, LOOK_MS, async () => {
    try {
      const told = await read(cluster, "leases", {}, signal);
      const revision = told.locks.flatMap((line) => line.places.filter((place) => place.holds).map((place) => place.since)).slice(0, 20);
      const { times } = revision.length ? await read(cluster, "times", { revision }, signal) : { times: {} };
      patch(body, locks(told, cluster, times), table(told, cluster));
    } catch (error) {
      if (!isAbort(error)) patch(body, notice("error", "The leases cannot be read", error.message));
    }
  });
}

function locks({ locks: lines }, cluster, times) {
  if (!lines.length) return notice("empty", "No locks are held", "Locks, semaphores and elections appear here while a client holds them or waits for them.");
  return bounded(lines, MAX_NESTED, "locks", (some) => el("section", { "aria-label": "Locks and elections", class: "columns locks" }, some.map((line) => lock(line, cluster, times))));
}

function lock({ name, places, count }, cluster, times) {
  const holders = places.filter((place) => place.holds);
  const waiting = places.filter((place) => !place.holds);
  const others = count - holders.length;
  const kind = kindOf(places);
  const holder = (place) => {
    const second = times[place.since];
    const time = second ? `for ${since(second)}` : `since revision ${number(place.since)}`;
    const verb = kind === "election" ? "leads" : HOLDS[place.kind];
    return el("div", { class: "holder" }, el("span", { class: "dot good" }), who(place, cluster), el("span", { class: "muted" }, `${verb} ${time}; ${left(place)}`));
  };
  const waiter = (place) => el("li", {}, who(place, cluster), " ", el("span", { class: "muted" }, [WANTS[place.kind], left(place)].filter(Boolean).join("; ")));
  return el(
    "section",
    { class: "card lock", "data-key": name },
    el("h2", {}, el("bdi", {}, visible(name)), el("span", { class: "tag" }, kind)),
    holders.map(holder),
    others > 0 && el("h3", {}, waiting.length ? `${plural(others, "other")} ${others === 1 ? "waits" : "wait"}` : `${plural(others, "other")} not shown`),
    el("ol", {}, waiting.map(waiter)),
  );
}

function kindOf(places) {
  if (places[0].kind === "semaphore") return `semaphore of ${number(places[0].size)}`;
  if (places.some((place) => place.kind in WANTS)) return "read-write lock";
  return places.some((place) => place.text) ? "election" : "lock";
}

const who = (place, cluster) =>
  el("a", { href: address(cluster, "keys", { key: place.key }), title: visible(place.key) }, el("bdi", {}, [place.text, place.process].filter(Boolean).join(" on ") || `lease ${place.lease}`));

/** A lease that is kept alive starts over again and again. */
const left = (place) => (place.remaining === undefined ? "" : `${duration(place.remaining)} left of ${duration(place.ttl)}`);

function table({ leases: rows, count }, cluster) {
  const title = el("h2", { id: "leases" }, `${plural(count, "lease")}`);
  if (!rows.length) return el("section", {}, title, el("p", { class: "muted" }, "Keys that are attached to a lease are deleted when the lease expires."));
  const columns = ["Lease", "Time left", "Keys"];
  return el(
    "section",
    { "aria-labelledby": "leases" },
    title,
    rows.length < count && el("p", { class: "muted" }, `${number(rows.length)} of them are shown.`),
    el(
      "div",
      { class: "scroll" },
      el("table", {}, el("thead", {}, el("tr", {}, columns.map((name) => el("th", { scope: "col" }, name)))), el("tbody", {}, rows.map((one) => row(one, cluster)))),
    ),
  );
}

function row(one, cluster) {
  const bar = el("span", { class: "bar", "aria-hidden": "true" }, el("span", {}));
  bar.firstChild.style.width = `${(100 * one.remaining) / Math.max(one.ttl, 1)}%`;
  const keys = one.keys.map((key) => el("a", { href: address(cluster, "keys", { key }) }, el("bdi", {}, brief(key))));
  return el(
    "tr",
    {},
    el("td", { class: "mono" }, one.id),
    el("td", {}, el("span", { class: "room" }, bar, `${duration(one.remaining)} of ${duration(one.ttl)}`)),
    el("td", { class: "some-keys" }, keys, one.count > keys.length && el("span", { class: "muted" }, `and ${number(one.count - keys.length)} more`), !one.count && el("span", { class: "muted" }, "none")),
  );
}
