// One key: its value in several views, what is known of it, and changes that overwrite nothing unseen.

import { Refused, change, isAbort, read } from "../api.js";
import { announce, copyable, el, fill, icon, notice, patch, whenUnused } from "../dom.js";
import { showHistory } from "./history.js";
import { follow } from "../live.js";
import { markButton } from "../marks.js";
import { address, go, mayDiscard, protect } from "../places.js";
import { duration, number, size, visible } from "../text.js";

const VIEWS = { text: "Text", json: "JSON", yaml: "YAML", hex: "Hex" };

/** `place.parameters`: key, revision (0: now), as (the view), tab. */
export async function showKey(place, isSameKey) {
  const { cluster, prefix, find, parameters, detail, signal } = place;
  const { key, revision } = parameters;
  const to = (more) => address(cluster, "keys", { prefix, find, key, ...more });
  if (!isSameKey) fill(detail, heading(place), notice("loading", "Reading the key…"));
  let told;
  try {
    told = await read(cluster, "key", { key, revision }, signal);
  } catch (error) {
    if (isAbort(error)) return;
    const isAbsent = error instanceof Refused && error.told.absent;
    if (isAbsent && parameters.tab !== "history") {
      const past = el("a", { class: "button", href: to({ tab: "history" }) }, "Show its history");
      fill(detail, heading(place), notice("empty", error.message, "It may have been deleted, or its lease may have expired.", past));
      if (!revision) showOnceCreated(place, error.told.revision + 1);
      return;
    }
    if (!isAbsent) {
      const again = el("button", { onclick: () => showKey(place, false) }, "Try again");
      fill(detail, heading(place), notice("error", "The key cannot be read", error instanceof Refused ? error.message : "The page cannot reach its server.", again));
      return;
    }
  }
  const tab = parameters.tab === "history" ? "history" : "value";
  const tabs = el(
    "div",
    { class: "segments", role: "navigation", "aria-label": "Views of the key" },
    el("a", { href: to({ revision }), "aria-current": tab === "value" && "page" }, "Value"),
    el("a", { href: to({ tab: "history" }), "aria-current": tab === "history" && "page" }, "History"),
  );
  const news = el("div", { class: "news", role: "status" });
  const body = el("div", { class: "body" });
  const tools = el("div", { class: "tools" });
  fill(detail, heading(place), told && factsOf(told), el("div", { class: "bar-line" }, tabs, tools), news, body);
  if (tab === "history") return showHistory({ ...place, body, to, key, again: () => showKey(place, true) });
  if (revision) {
    fill(news, el("p", {}, `As it was at revision ${number(revision)}. `, el("a", { href: to({}) }, "Show it as it is now")));
  } else {
    follow(cluster, "key", key, told.revision + 1, (line) => line.events?.length && tellNews(news, line.events.at(-1), place), signal);
  }
  const view = told.views.includes(parameters.as) ? parameters.as : told.views[0];
  const views = told.views.map((name) => el("a", { href: to({ revision, as: name }), "aria-current": name === view && "true" }, VIEWS[name]));
  fill(tools, el("div", { class: "segments", role: "navigation", "aria-label": "View" }, views), !revision && changeButtons(place, told, view, body));
  await showPieces(body, place, told, view);
}

function showOnceCreated(place, revision) {
  const created = new AbortController();
  const hear = (news) => {
    if (!news.events?.length) return;
    created.abort();
    whenUnused(place.detail, () => showKey(place, true));
  };
  follow(place.cluster, "key", place.parameters.key, revision, hear, AbortSignal.any([place.signal, created.signal]));
}

function heading({ cluster, prefix, find, parameters }) {
  const { key } = parameters;
  const back = el("a", { class: "back", href: address(cluster, "keys", { prefix, find }) }, "Back");
  return el("div", { class: "heading" }, back, el("h2", {}, el("bdi", {}, visible(key))), copyable(key), markButton(cluster, "key", key));
}

function factsOf(told) {
  const facts = [
    ["Revision", number(told.revision)],
    ["Version", number(told.version)],
    ["Created at", number(told.created)],
    ["Size", size(told.size)],
  ];
  if (told.lease) facts.push(["Lease", `${told.lease}, ${told.remaining >= 0 ? `${duration(told.remaining)} left of ${duration(told.ttl)}` : "ended"}`]);
  return el("dl", { class: "facts compact" }, facts.map(([name, value]) => el("div", {}, el("dt", {}, name), el("dd", {}, value))));
}

function tellNews(news, event, place) {
  const what = event.kind === "delete" ? "This key was deleted" : "This key has changed";
  patch(news, el("p", {}, `${what} at revision ${number(event.revision)}. `, el("button", { class: "small", onclick: () => mayDiscard() && showKey(place, true) }, event.kind === "delete" ? "Close the old value" : "Show the new value")));
}

/** The value as far as it was asked for: each piece is text of its own. */
async function showPieces(body, { cluster, parameters, signal }, told, view) {
  const text = el("pre", { tabindex: "0", "aria-label": "Value", class: view });
  const more = el("button", { class: "more" });
  fill(body, text, more);
  if (!told.size) text.append(el("span", { class: "muted" }, "(empty)"));
  let at = 0;
  const next = async () => {
    more.disabled = true;
    const piece = await read(cluster, "value", { key: parameters.key, revision: told.revision, view, at }, signal);
    text.append(document.createTextNode(piece.text));
    more.disabled = false;
    more.hidden = piece.rest === null;
    if (piece.rest !== null) {
      at = piece.rest;
      more.textContent = `Show more: ${size(at)} of ${size(told.size)} are shown`;
    }
  };
  const tryNext = () =>
    next().catch((error) => {
      if (!isAbort(error)) fill(body, notice("error", "The value cannot be read", error.message));
    });
  more.addEventListener("click", tryNext);
  await tryNext();
}

// -- Changes

function changeButtons(place, told, view, body) {
  if (!place.write) return null;
  const edit = el("button", { class: "small", disabled: !told.editable, title: told.editable ? "" : "Use `trioetcd ctl put` to change a value that is binary, has carriage returns, or is larger than 1 MiB" }, "Edit");
  edit.addEventListener("click", async () => {
    if (!mayDiscard()) return;
    const { text, formatted } = await read(place.cluster, "value", { key: told.key, revision: told.revision, view: "edit" }, place.signal);
    showEditor(place, body, { key: told.key, revision: told.revision, text, formatted: view === "text" ? null : formatted });
  });
  const remove = el("button", { class: "small danger", onclick: () => mayDiscard() && confirmDelete(place, told, body) }, "Delete");
  return [edit, remove];
}

/** `formatted` is shown in place of the stored `text`, to whose layout the server returns the edit. */
function showEditor(place, body, { key, revision, text, formatted }) {
  const field = el("textarea", { "aria-label": "New value", spellcheck: "false", value: formatted ?? text });
  const unedited = field.value;
  const layout = formatted && el("p", { class: "muted" }, "This value is stored on one line, and is saved that way. To change its layout, edit it in the Text view.");
  const said = el("div", { class: "said" });
  let base = revision;
  const save = async () => {
    fill(said);
    if (field.value === unedited && base === revision) {
      announce("The value was not edited, so nothing was saved.");
      return showKey(place, true);
    }
    try {
      const done = await change(place.cluster, "put", { key, value: field.value, revision: base, formatted_from: formatted ? text : undefined });
      markSaved();
      announce(`Saved at revision ${number(done.revision)}.`);
      showKey(place, true);
    } catch (error) {
      fill(said, refusal(error, place, base, "Overwrite", (now) => ((base = now), check())));
    }
  };
  let confirmed = null; // the broken JSON that the user wants to save
  const check = () => {
    const flaw = isJSON(text) && field.value !== confirmed && jsonFlaw(field.value);
    if (!flaw) return save();
    const asked = field.value;
    const anyway = el("button", { class: "small danger", type: "button", onclick: () => ((confirmed = asked), check()) }, "Save anyway");
    fill(said, notice("error", "The old value is JSON, but the new one is not valid JSON", flaw, anyway));
  };
  const form = el("form", { class: "editor" }, layout, field, said, el("div", { class: "actions" }, el("button", { class: "primary", type: "submit" }, "Save"), el("button", { type: "button", onclick: () => showKey(place, true) }, "Cancel")));
  form.addEventListener("submit", (event) => (event.preventDefault(), check()));
  const markSaved = protect(form);
  fill(body, form);
  field.focus();
  field.setSelectionRange(0, 0);
}

/** Why a text is no JSON; empty if it is. */
function jsonFlaw(text) {
  try {
    JSON.parse(text);
    return "";
  } catch (error) {
    return error.message;
  }
}

/** A number or a word such as `true` is valid JSON, but is hardly meant as such. */
const isJSON = (text) => /^\s*["[{]/.test(text) && !jsonFlaw(text);

function confirmDelete(place, told, body) {
  const said = el("div", { class: "said" });
  const remove = async (revision) => {
    try {
      const done = await change(place.cluster, "delete", { key: told.key, revision });
      announce(`Deleted at revision ${number(done.revision)}.`);
      showKey(place, true);
    } catch (error) {
      fill(said, refusal(error, place, revision, "Delete anyway", remove));
    }
  };
  const yes = el("button", { class: "danger", onclick: () => remove(told.revision) }, "Delete");
  const question = el("div", { class: "notice confirm", role: "alertdialog", "aria-label": "Delete this key?" }, el("p", { class: "title" }, "Delete this key?"), el("p", {}, "The key is deleted only if it has not changed since it was loaded."), said, el("div", { class: "actions" }, yes, el("button", { onclick: () => showKey(place, true) }, "Cancel")));
  fill(body, question);
  yes.focus();
}

/** Why a change was not made; what others have done is looked at before it is overwritten. */
function refusal(error, place, base, label, again) {
  const now = error.told?.conflict;
  if (!now) return notice("error", "Nothing was changed", error.message);
  const seen = el("a", { class: "button small", target: "_blank", href: address(place.cluster, "keys", { prefix: place.prefix, key: now.key, tab: "history", old: base, new: now.revision }) }, "See what has changed");
  return notice("error", "Nothing was changed", error.message, seen, el("button", { class: "small danger", type: "button", onclick: () => again(now.revision) }, label));
}

export function newKey({ cluster, prefix, detail }) {
  const name = el("input", { value: prefix, "aria-label": "Key", spellcheck: "false", required: true });
  const value = el("textarea", { "aria-label": "Value", spellcheck: "false" });
  const said = el("div", { class: "said" });
  const form = el("form", { class: "editor" }, el("label", {}, "Key", name), el("label", {}, "Value", value), said, el("div", { class: "actions" }, el("button", { class: "primary" }, "Create"), el("a", { class: "button", href: address(cluster, "keys", { prefix }), onclick: () => markSaved() }, "Cancel")));
  const markSaved = protect(form);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    try {
      await change(cluster, "put", { key: name.value, value: value.value, revision: 0 });
      markSaved();
      go(address(cluster, "keys", { prefix, key: name.value }));
    } catch (error) {
      const text = error.told?.conflict ? "This key already exists." : error.message;
      fill(said, notice("error", "The key was not created", text));
    }
  });
  fill(detail, el("div", { class: "heading" }, icon("key"), el("h2", {}, "New key")), form);
  name.focus();
}
