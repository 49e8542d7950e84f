// One key: its value in several views, what is known of it, and changes that overwrite nothing unseen.

import { act, actionButton, ask } from "../actions.js";
import { Refused, isAbort, read, reasonOf } from "../api.js";
import { copyable, el, fill, icon, notice, patch, showOutcome, whenUnused } from "../dom.js";
import { showHistory } from "./history.js";
import { indented, isJSON, jsonFlaw } from "./json.js";
import { follow } from "../live.js";
import { markButton } from "../marks.js";
import { address, go, mayDiscard, protect } from "../places.js";
import { duration, fromField, number, size, toField, visible } from "../text.js";

const VIEWS = { text: "Text", json: "JSON", yaml: "YAML", hex: "Hex" };

/** `place.parameters`: key, revision (0: now), as (the view), tab. */
export async function showKey(place, isSameKey) {
  const { cluster, prefix, find, parameters, detail, signal } = place;
  const { key, revision } = parameters;
  const to = (more) => address(cluster, "keys", { prefix, find, key, ...more });
  place.following?.abort();
  place.following = new AbortController();
  const following = AbortSignal.any([signal, place.following.signal]);
  if (!isSameKey) fill(detail, heading(place), notice("loading", "Reading the key…"));
  let told;
  let absentAt;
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
      fill(detail, heading(place), notice("error", "The key cannot be read", reasonOf(error), again));
      return;
    }
    absentAt = error.told.revision;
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
  const tell = (text, isDeleted) => {
    if (told) told.isDeleted = isDeleted;
    const label = tab === "history" ? "Update the history" : isDeleted ? "Close the old value" : "Show the new value";
    patch(news, el("p", {}, `${text} `, el("button", { class: "small", onclick: () => mayDiscard() && showKey(place, true) }, label)));
  };
  // No event reports what a restore has changed, so the key is read again.
  const compareAgain = async () => {
    const now = await read(cluster, "key", { key }, following).catch((error) => (error.told?.absent ? null : {}));
    const isSame = told ? now?.revision === told.revision && now.digest === told.digest : !now;
    if (!isSame) tell("This key may have changed while the page could not follow it, as in a restore.", !now);
  };
  const hear = ({ events = [], gap, outage }) => {
    if (gap || (outage === "" && !news.hasChildNodes())) compareAgain();
    if (!events.length) return;
    const { kind, revision: at } = events.at(-1);
    tell(`This key ${kind === "delete" ? "was deleted" : "has changed"} at revision ${number(at)}.`, kind === "delete");
  };
  if (!revision) follow(cluster, "key", key, (told?.revision ?? absentAt) + 1, hear, following);
  if (tab === "history") return showHistory({ ...place, body, to, key, again: () => showKey(place, true) });
  if (revision) {
    fill(news, el("p", {}, `As it was at revision ${number(revision)}. `, el("a", { href: to({}) }, "Show it as it is now")));
  }
  const view = told.views.includes(parameters.as) ? parameters.as : told.views[0];
  const views = told.views.map((name) => el("a", { href: to({ revision, as: name }), "aria-current": name === view && "true" }, VIEWS[name]));
  fill(tools, el("div", { class: "segments", role: "navigation", "aria-label": "View" }, views), !revision && changeButtons(place, told, body));
  await showPieces(body, place, told, view);
}

function showOnceCreated(place, revision) {
  const created = new AbortController();
  const hear = (news) => {
    if (!news.events?.length && !news.gap) return;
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

/** The value as far as it was asked for: each piece is text of its own. */
async function showPieces(body, { cluster, parameters, signal }, told, view) {
  const text = el("pre", { tabindex: "0", "aria-label": "Value", class: view });
  const more = el("button", { class: "more" });
  fill(body, told.note && el("p", { class: "muted" }, told.note), text, more);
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
      const isFormatted = view === "json" || view === "yaml"; // then `at` counts the formatted text
      more.textContent = isFormatted ? "Show more" : `Show more: ${size(at)} of ${size(told.size)} are shown`;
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

function changeButtons(place, told, body) {
  if (!place.write) return null;
  const edit = el("button", { class: "small", disabled: !told.editable, title: told.editable ? "" : "Use trioetcd ctl put to change a value that is binary, has carriage returns, or is larger than 1 MiB" }, "Edit");
  edit.addEventListener("click", async () => {
    if (!mayDiscard()) return;
    try {
      showEditor(place, body, told, (await read(place.cluster, "value", { key: told.key, revision: told.revision, view: "edit" }, place.signal)).text);
    } catch (error) {
      if (!isAbort(error)) fill(body, notice("error", "The value cannot be read", reasonOf(error)));
    }
  });
  const remove = el("button", { class: "small danger", "data-focus": "delete", onclick: () => mayDiscard() && confirmDelete(place, told, body) }, "Delete");
  return [edit, remove];
}

/** The editor has the stored text, and saves exactly what it shows. */
function showEditor(place, body, told, text) {
  const { key } = told;
  const field = el("textarea", { "aria-label": "New value", spellcheck: "false", value: text });
  const said = el("div", { class: "said" });
  let base = told; // the version that the user agrees to replace
  const save = async () => {
    if (field.value === text && base === told && !told.isDeleted) {
      showOutcome(el("p", {}, "The value was not edited, so nothing was saved."));
      return showKey(place, true);
    }
    const again = (now) => ((base = now), check());
    const create = () => actionButton({ class: "small", onclick: () => again({ revision: 0 }) }, told.lease ? "Create it again, without a lease" : "Create it again");
    const remedies = (error) => (error.told.conflict === null ? create() : conflictButtons(error, place, base.revision || told.revision, "Overwrite", again));
    const done = (result) => `Saved at revision ${number(result.revision)}.`;
    if (!(await act(place.cluster, "put", { key, value: field.value, revision: base.revision, digest: base.digest }, { said, done, remedies, closesForm: true }))) return;
    markSaved();
    showKey(place, true);
  };
  let confirmed = null; // the broken JSON that the user wants to save
  const check = () => {
    const flaw = isJSON(text) && field.value !== confirmed && jsonFlaw(field.value);
    if (!flaw) return save();
    const asked = field.value;
    const anyway = actionButton({ class: "small danger", onclick: () => ((confirmed = asked), check()) }, "Save anyway");
    fill(said, notice("error", "The old value is JSON, but the new one is not valid JSON", flaw, anyway));
  };
  const format = () => {
    if (field.readOnly) return;
    const flaw = jsonFlaw(field.value);
    fill(said, flaw && notice("error", "Only valid JSON can be formatted", flaw));
    if (!flaw) field.value = indented(field.value);
  };
  const buttons = [
    actionButton({ class: "primary", type: "submit" }, "Save"),
    el("button", { type: "button", onclick: () => showKey(place, true) }, "Cancel"),
    isJSON(text) && el("button", { type: "button", onclick: format }, "Format"),
  ];
  const form = el("form", { class: "editor" }, field, said, el("div", { class: "actions" }, buttons));
  form.addEventListener("submit", (event) => (event.preventDefault(), check()));
  const markSaved = protect(form);
  fill(body, form);
  field.focus();
  field.setSelectionRange(0, 0);
}

function confirmDelete(place, told, body) {
  const remove = async (said, { key, revision, digest } = told) => {
    const remedies = (error) => conflictButtons(error, place, revision, "Delete anyway", (now) => remove(said, now));
    const done = (result) => `Deleted at revision ${number(result.revision)}.`;
    if (await act(place.cluster, "delete", { key, revision, digest }, { said, done, remedies })) showKey(place, true);
  };
  const detail = "The key is deleted only if it has not changed since it was loaded.";
  ask(body, { title: "Delete this key?", detail, label: "Delete", onconfirm: remove, oncancel: () => showKey(place, true), opener: "delete" });
}

/** What others have done is looked at before it is overwritten. */
function conflictButtons(error, place, base, label, again) {
  const now = error.told.conflict;
  if (!now) return [];
  const isLost = now.revision <= base; // so the store no longer has the version that was shown
  const view = isLost ? {} : { tab: "history", old: base, new: now.revision };
  const seen = el("a", { class: "button small", target: "_blank", href: address(place.cluster, "keys", { prefix: place.prefix, key: now.key, ...view }) }, isLost ? "See the present value" : "See what has changed");
  return [seen, actionButton({ class: "small danger", onclick: () => again(now) }, label)];
}

export function newKey({ cluster, prefix, detail }) {
  const name = el("input", { value: toField(prefix), "aria-label": "Key", spellcheck: "false", required: true });
  const value = el("textarea", { "aria-label": "Value", spellcheck: "false" });
  const said = el("div", { class: "said" });
  const form = el("form", { class: "editor" }, el("label", {}, "Key", name), el("label", {}, "Value", value), said, el("div", { class: "actions" }, actionButton({ class: "primary", type: "submit" }, "Create"), el("a", { class: "button", href: address(cluster, "keys", { prefix }), onclick: () => markSaved() }, "Cancel")));
  const markSaved = protect(form);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const key = fromField(name, prefix);
    const done = (result) => `Created at revision ${number(result.revision)}.`;
    if (!(await act(cluster, "put", { key, value: value.value, revision: 0 }, { said, done, closesForm: true }))) return;
    markSaved();
    if (form.isConnected) go(address(cluster, "keys", { prefix, key }));
  });
  fill(detail, el("div", { class: "heading" }, icon("key"), el("h2", {}, "New key")), form);
  name.focus();
}
