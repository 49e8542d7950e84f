// Users, roles, and what they may do.  Changes are made on the command line.

import { read } from "../api.js";
import { MAX_NESTED, MAX_ROWS, bounded, el, fill, notice, unknown } from "../dom.js";
import { address } from "../places.js";
import { keepShown } from "./refreshing.js";
import { visible } from "../text.js";

const WORDS = { read: "read", write: "write", readwrite: "read and write" };

export function access({ cluster, main, signal }) {
  const body = el("div", { class: "stack" }, notice("loading", "Reading users and roles…"));
  fill(main, el("h1", {}, "Users and roles"), body);
  let last = {};
  const load = async () => {
    const told = await read(cluster, "access", { known: last.edition }, signal);
    return told.is_known ? last : (last = told);
  };
  const hint = () => el("p", { class: "muted" }, "To change them: ", el("code", {}, "trioetcd ctl user"), " and ", el("code", {}, "trioetcd ctl role"));
  keepShown(signal, body, "Users and roles", load, (told) => [state(told.enabled), el("div", { class: "columns" }, users(told.users), roles(told.roles, cluster)), hint()]);
}

function state(isEnabled) {
  if (isEnabled === null) return el("p", { class: "fine" }, "Whether users must log in is ", unknown("etcd 3.4 does not report it"));
  const text = isEnabled ? "Users must log in." : "Authentication is disabled: any client that can connect has full access.";
  return el("p", { class: "fine" }, el("span", { class: isEnabled ? "dot good" : "dot warning" }), text);
}

function users(all) {
  const tags = (names) => names.map((role) => [el("span", { class: "tag" }, visible(role)), " "]);
  const row = ({ name, roles: has }) => el("li", { "data-key": name }, el("strong", {}, el("bdi", {}, visible(name))), " ", has.length ? bounded(has, MAX_NESTED, "user get", tags) : el("span", { class: "muted" }, "no role"));
  return el("section", { class: "card" }, el("h2", {}, "Users"), all.length ? bounded(all, MAX_ROWS, "user list", (some) => el("ul", { class: "plain" }, some.map(row))) : el("p", { class: "muted" }, "There are none."));
}

function roles(all, cluster) {
  const list = (name) => (some) => el("ul", { class: "plain" }, some.map((one) => permission(one, cluster)), name === "root" && el("li", { class: "muted" }, "everything"));
  const row = ({ name, permissions }) => el("li", { "data-key": name }, el("strong", {}, el("bdi", {}, visible(name))), bounded(permissions, MAX_NESTED, "role get", list(name)));
  return el("section", { class: "card" }, el("h2", {}, "Roles"), all.length ? bounded(all, MAX_ROWS, "role list", (some) => el("ul", { class: "plain" }, some.map(row))) : el("p", { class: "muted" }, "There are none."));
}

function permission({ access: kind, keys }, cluster) {
  const isPrefix = keys.prefix !== undefined;
  const text = isPrefix ? `${visible(keys.prefix)}…` : keys.end === undefined ? visible(keys.key) : `${visible(keys.key)} up to ${keys.end ? visible(keys.end) : "the end"}`;
  const to = isPrefix ? { prefix: keys.prefix } : { key: keys.key };
  return el("li", {}, el("span", { class: "muted" }, WORDS[kind]), " ", el("a", { href: address(cluster, "keys", to) }, el("bdi", {}, text === "…" ? "all keys" : text)));
}
