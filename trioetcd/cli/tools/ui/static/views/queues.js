// Queues with their items, and the dead letters of one.  With --write these can be requeued or discarded.

import { read } from "../api.js";
import { MAX_ROWS, bounded, el, notice, omitted, table, unknown } from "../dom.js";
import { errorText, jobView, quoted, time } from "./jobs.js";
import { address } from "../places.js";
import { brief, duration, number, size, valueText } from "../text.js";

export function queues(place) {
  const { cluster, parameters, signal } = place;
  const load = () => Promise.all([read(cluster, "queues", parameters, signal), parameters.name && read(cluster, "dead-letters", parameters, signal)]);
  jobView(place, "queues", "Queues", load, ([listed, dead], button) => [
    listed.is_in_use === false ? unused(listed.queues[0], place) : bounded(listed.queues, MAX_ROWS, "queue list", (some) => counts(some, place)),
    listed.delayed?.length > 0 && delayedItems(listed, place),
    dead && deadLetters(dead, place, button),
  ]);
}

function unused({ name, other_keys: others }, { cluster, parameters: { namespace } }) {
  const detail = "It has no items, workers or dead letters, so its name or namespace may be wrong.";
  const all = el("a", { class: "button", href: address(cluster, "queues", { namespace }) }, "Show all queues");
  return notice("empty", `No queue named “${brief(name)}” is in use here`, others ? `${detail} Other keys below its prefix: ${number(others)}.` : detail, all);
}

function delayedItems({ delayed, has_more_delayed: hasMore }, { cluster, parameters: { namespace = "" } }) {
  const error = (one) => (one.error ? errorText(one.error) : one.attempts ? [unknown(), el("span", { class: "muted" }, "; see the worker's log")] : "–");
  const item = (one) => el("a", { href: address(cluster, "keys", { key: namespace + one.key }) }, "Show the value");
  const rows = delayed.map((one) => [one.is_running ? "running now" : time(one.due || null), number(one.attempts), error(one), item(one)]);
  const columns = ["Next attempt", "Failed attempts", "Error", "Item"];
  return el("section", { class: "card stack", "data-key": "delayed" }, el("h2", {}, "Delayed and retried items"), table(columns, rows, delayed.map((one) => one.key)), hasMore && omitted(`Only ${rows.length} are shown, first those whose errors are stored.`));
}

function counts(all, { cluster, parameters: { namespace } }) {
  if (!all.length) return notice("empty", "No queue is in use here", "If you expect one, enter its name or its namespace above.");
  const hasOthers = all.some((one) => one.other_keys);
  const rows = all.map((one) => {
    const href = address(cluster, "queues", { namespace, name: one.name });
    const dead = one.dead ? el("a", { class: "tag critical", href }, number(one.dead)) : "0";
    const age = one.oldest_age !== null ? duration(one.oldest_age) : one.waiting ? unknown("These items have no time.") : "–";
    return [el("a", { href }, quoted(one.name)), ...[one.waiting, one.running, one.delayed].map(number), dead, age, ...(hasOthers ? [number(one.other_keys)] : [])];
  });
  return table(["Queue", "Waiting", "Running", "Delayed", "Dead", "Oldest waiting", ...(hasOthers ? ["Other keys"] : [])], rows, all.map((one) => one.name));
}

/** A letter's key may fit several queues.  Unless their workers show the right one, the user chooses it. */
function ownership(owners, { cluster, parameters: { namespace = "", name, chosen } }) {
  const isOwner = owners.some((one) => one.namespace === namespace && one.name === name);
  if (isOwner && owners.length === 1) return { mayRequeue: true };
  const label = (one) => el("bdi", {}, brief(one.name), one.namespace ? ` in ${brief(one.namespace)}` : " without a namespace");
  if (isOwner && chosen) return { mayRequeue: true, note: el("p", { class: "muted" }, "You have chosen ", label({ namespace, name }), " as the queue of these letters.") };
  const links = owners.map((one) => el("a", { class: "button", href: address(cluster, "queues", { ...one, chosen: owners.length > 1 ? "yes" : "" }) }, label(one)));
  if (owners.length === 1) return { note: notice("choice", "These letters belong to another queue", "Their keys also fit this queue, which has workers:", links) };
  const detail = "Their keys fit several queues, and no worker shows the right one. An item that is requeued in the wrong queue never runs. Choose the queue that your application uses:";
  return { note: notice("choice", "The queue of these letters is uncertain", detail, links) };
}

function deadLetters({ letters, more, owners, prefix }, place, button) {
  const { cluster, parameters, write } = place;
  const { mayRequeue, note } = ownership(owners, place);
  const rows = letters.map((one) => {
    const request = { name: parameters.name, id: one.id };
    const whole = el("a", { href: address(cluster, "keys", { key: prefix + one.id }) }, "Show the whole value");
    const value = [el("bdi", { class: "quoted multiline" }, valueText(one.value)), one.is_cut && [el("span", { class: "muted" }, `… (${size(one.size)}) `), whole]];
    const changes = [mayRequeue && button("Requeue", "requeue", { ...request, chosen: Boolean(parameters.chosen) }, `The letter ${one.id} was requeued.`), " ", button("Discard", "discard", request, `The letter ${one.id} was discarded.`, `Delete the dead letter ${one.id}?\n\n${brief(one.value)}`)];
    return [el("span", { class: "mono" }, one.id), time(one.time, unknown()), number(one.attempts), errorText(one.error), value, ...(write ? [changes] : [])];
  });
  const page = (text, after) => el("a", { class: "button small", href: address(cluster, "queues", { ...parameters, after }) }, text);
  return el(
    "section",
    { class: "card stack", "data-key": "dead" },
    el("h2", {}, "Dead letters"),
    rows.length > 0 && note,
    rows.length ? table(["ID", "Time", "Attempts", "Error", "Value", ...(write ? ["Change"] : [])], rows, letters.map((one) => one.id)) : el("p", { class: "muted" }, parameters.after ? "There are no later letters." : "There are none."),
    (more || parameters.after) && omitted([parameters.after && page("First letters", ""), " ", more && page("Later letters", letters.at(-1).id)]),
  );
}
