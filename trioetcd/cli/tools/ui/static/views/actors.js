// The live tree of a member's actors; only trioetcd has one.

import { Refused, isAbort, read } from "../api.js";
import { el, fill, notice, patch } from "../dom.js";
import { follow } from "./overview.js";
import { address } from "../places.js";
import { number, plural } from "../text.js";

const LOOK_MS = 1000;

export function actors({ cluster, parameters, main, signal }) {
  const choice = el("div", { class: "segments", role: "navigation", "aria-label": "Member" });
  const body = el("div", { class: "stack" }, notice("loading", "Asking the member…"));
  let { member } = parameters;
  fill(main, el("h1", {}, "Actors"), choice, body);
  const look = async () => {
    try {
      const { members } = await read(cluster, "overview", {}, signal);
      const chosen = member ?? members.find((one) => one.actors)?.endpoint;
      const link = (one) => el("a", { href: address(cluster, "actors", { member: one.endpoint }), "aria-current": one.endpoint === chosen && "page" }, one.name);
      patch(choice, members.filter((one) => one.actors || (chosen && one.endpoint === chosen)).map(link));
      const told = await read(cluster, "actors", { member: chosen }, signal);
      patch(body, el("p", { class: "muted" }, "An actor owns a part of the member's state, and works through its inbox."), tree(told));
    } catch (error) {
      if (isAbort(error)) return;
      const isOther = error instanceof Refused && error.status === 404;
      if (isOther) patch(body, notice("empty", "There are no actors to show", error.message));
      else if (error instanceof Refused) patch(body, notice("error", "The member's actors cannot be read", error.message));
    }
  };
  follow(signal, LOOK_MS, look);
  return { update: (next) => ((member = next.member), look()) };
}

function tree({ tree: top, waits_on: waits }) {
  const rows = [];
  const walk = (node, depth) => {
    rows.push(row(node, depth, waits[node.name] ?? []));
    for (const child of node.children ?? []) walk(child, depth + 1);
  };
  walk(top, 0);
  const columns = ["Actor", "State", "Inbox", "Most", "Restarts", "Waits for"];
  return el("div", { class: "scroll" }, el("table", { class: "actors" }, el("thead", {}, el("tr", {}, columns.map((name, at) => el("th", { scope: "col", class: at > 1 && at < 5 && "right" }, name)))), el("tbody", {}, rows)));
}

function row(node, depth, waits) {
  const name = el("th", { scope: "row", class: node.children ? "group" : "" }, node.name);
  name.style.setProperty("--depth", depth);
  const right = (text, isHigh) => el("td", { class: isHigh ? "right high" : "right" }, text);
  const { inbox } = node;
  const restarts = node.restarts ?? 0;
  return el(
    "tr",
    { "data-key": node.name },
    name,
    el("td", {}, el("span", { class: `tag ${node.state}` }, node.state), node.last_error && el("span", { class: "muted multiline" }, ` ${node.last_error}`)),
    right(inbox ? number(inbox.depth) : "", inbox?.depth > 10),
    right(inbox ? number(inbox.peak) : ""),
    right(restarts ? plural(restarts, "restart") : "", restarts > 0),
    el("td", { class: "muted" }, waits.join(", ")),
  );
}
