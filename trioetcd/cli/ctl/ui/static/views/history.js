// The versions of a key, and what differs between two of them.

import { isAbort, read, stream } from "../api.js";
import { el, fill, notice } from "../dom.js";
import { go } from "../places.js";
import { moment, number, since, size } from "../text.js";
import { undoForm } from "./undo.js";

const TIMES = 20;

/** `parameters`: old and new, the revisions that are compared; without them, the last two. */
export async function showHistory({ cluster, parameters, body, signal, key, to, write, again }) {
  const rows = el("tbody", {});
  const words = el("p", { class: "muted", role: "status" }, "Reading the history…");
  const difference = el("div", { class: "difference" });
  const columns = ["Old", "New", "Revision", "Version", "Size", "Value"];
  const table = el("table", { class: "versions" }, el("thead", {}, el("tr", {}, columns.map((name) => el("th", { scope: "col" }, name)))), rows);
  fill(body, difference, el("div", { class: "scroll" }, table), words);
  const versions = [];
  try {
    for await (const told of stream(cluster, "history", { key }, signal)) {
      if (told.complete) break;
      versions.push(told);
      rows.prepend(row(told, to));
    }
  } catch (error) {
    if (!isAbort(error)) words.replaceWith(notice("error", "The history cannot be read", error.message));
    return;
  }
  words.textContent = versions.length ? "Older versions were compacted, or there are none." : "No history was found for this key.";
  const last = versions.at(-1)?.revision;
  const newer = Number(parameters.new ?? last);
  const older = Number(parameters.old ?? versions.at(-2)?.revision ?? newer);
  for (const [name, revision] of [["old", older], ["new", newer]]) {
    const choice = rows.querySelector(`input[name=${name}][value="${revision}"]`);
    if (choice) choice.checked = true;
  }
  rows.addEventListener("change", () => {
    const chosen = (name) => rows.querySelector(`input[name=${name}]:checked`)?.value;
    go(to({ tab: "history", old: chosen("old"), new: chosen("new") }));
  });
  // Just before the version that followed the old one: other keys of a prefix may be younger than that.
  const next = versions.find((one) => one.revision > older)?.revision ?? last;
  if (versions.length) difference.after(undoForm({ cluster, signal, write }, key, next - 1, again));
  addTimes(rows, cluster, versions, signal);
  if (versions.length) await compare(difference, cluster, key, older, newer, signal);
}

function row(told, to) {
  const { revision } = told;
  const choice = (name) => el("td", {}, el("input", { type: "radio", name, value: String(revision), "aria-label": `${name} side: revision ${revision}` }));
  const rest = told.deleted
    ? [el("td", { colspan: 3, class: "muted" }, "deleted")]
    : [el("td", {}, number(told.version)), el("td", {}, size(told.size)), el("td", { class: "excerpt" }, el("bdi", {}, told.text))];
  const link = told.deleted ? number(revision) : el("a", { href: to({ revision }) }, number(revision));
  return el("tr", {}, choice("old"), choice("new"), el("td", { "data-revision": revision }, link), rest);
}

/** When the latest versions were written, if a member remembers. */
async function addTimes(rows, cluster, versions, signal) {
  const revision = versions.slice(-TIMES).map((one) => one.revision);
  const { times } = await read(cluster, "times", { revision }, signal).catch(() => ({ times: {} }));
  for (const [at, second] of Object.entries(times)) {
    const cell = rows.querySelector(`[data-revision="${at}"]`);
    cell?.append(el("span", { class: "muted", title: moment(second) }, ` ${since(second)} ago`));
  }
}

async function compare(place, cluster, key, old, new_, signal) {
  if (old === new_) return;
  fill(place, notice("loading", "Comparing…"));
  try {
    const told = await read(cluster, "differences", { key, old, new: new_ }, signal);
    const marks = { same: " ", added: "+", removed: "−", gap: "" };
    const lines = told.lines.map(([kind, text, before, after]) =>
      el("tr", { class: kind }, el("td", { class: "line" }, before || ""), el("td", { class: "line" }, after || ""), el("td", { class: "mark" }, marks[kind]), el("td", {}, kind === "gap" ? "⋯" : text)),
    );
    const title = el("h3", {}, `Revision ${number(old)} to ${number(new_)}`);
    fill(place, title, told.note && el("p", { class: "muted" }, told.note), lines.length > 0 && el("div", { class: "scroll" }, el("table", { class: "lines" }, el("tbody", {}, lines))));
  } catch (error) {
    if (!isAbort(error)) fill(place, notice("error", "These revisions cannot be compared", error.message));
  }
}
