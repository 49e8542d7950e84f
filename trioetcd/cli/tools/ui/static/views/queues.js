// Queues with their items, and the dead letters of one.  With --write these can be requeued or discarded.

import { read } from "../api.js";
import { MAX_ROWS, bounded, el, notice } from "../dom.js";
import { errorText, jobView, quoted, table, time } from "./jobs.js";
import { address } from "../places.js";
import { duration, number, size } from "../text.js";

export function queues(place) {
  const { cluster, parameters, signal } = place;
  const load = () => Promise.all([read(cluster, "queues", parameters, signal), parameters.name && read(cluster, "dead-letters", parameters, signal)]);
  jobView(place, "queues", "Queues", load, ([listed, dead], button) => [bounded(listed.queues, MAX_ROWS, "queue list", (some) => counts(some, place)), dead && deadLetters(dead, place, button)]);
}

function counts(all, { cluster, parameters: { namespace } }) {
  if (!all.length) return notice("empty", "No queue is in use here", "If you expect one, enter its name or its namespace above.");
  const hasOthers = all.some((one) => one.other_keys);
  const rows = all.map((one) => {
    const href = address(cluster, "queues", { namespace, name: one.name });
    const dead = one.dead ? el("a", { class: "tag critical", href }, number(one.dead)) : "0";
    const age = one.oldest_age !== null ? duration(one.oldest_age) : one.waiting ? "unknown" : "–";
    return [el("a", { href }, quoted(one.name)), ...[one.waiting, one.running, one.delayed].map(number), dead, age, ...(hasOthers ? [number(one.other_keys)] : [])];
  });
  return table(["Queue", "Waiting", "Running", "Delayed", "Dead", "Oldest waiting", ...(hasOthers ? ["Other keys"] : [])], rows, all.map((one) => one.name));
}

function deadLetters({ letters, more }, { cluster, parameters, write }, button) {
  const rows = letters.map((one) => {
    const request = { name: parameters.name, id: one.id };
    const value = [quoted(one.value), one.is_cut && el("span", { class: "muted" }, `… (${size(one.size)})`)];
    const changes = [button("Requeue", "requeue", request), " ", button("Discard", "discard", request, "Delete this dead letter?")];
    return [el("span", { class: "mono" }, one.id), time(one.time, "unknown"), number(one.attempts), errorText(one.error), value, ...(write ? [changes] : [])];
  });
  return el(
    "section",
    { class: "card stack" },
    el("h2", {}, "Dead letters"),
    rows.length ? table(["ID", "Time", "Attempts", "Error", "Value", ...(write ? ["Change"] : [])], rows, letters.map((one) => one.id)) : el("p", { class: "muted" }, "There are none."),
    more && el("a", { href: address(cluster, "queues", { ...parameters, after: letters.at(-1).id }) }, "Later letters"),
  );
}
