// How clusters are: what is wrong and what to do about it, the members, and the last ten minutes.

import { Refused, isAbort, read } from "../api.js";
import { chart } from "./charts.js";
import { copyable, el, fill, notice, omitted, patch, prose, unknown } from "../dom.js";
import { address } from "../places.js";
import { brief as briefName, escaped, milliseconds, number, size, visible } from "../text.js";

const LOOK_MS = 2500; // the server looks every 5 s
const HEALTH_MS = 5000;

const LINKS = 5; // of a finding, before the others are folded
const FRESH_MS = 1000;
const overviews = {}; // the last of each cluster, for a view that opens right after

/** Keep what the server has told with its first answer. */
export function take(told) {
  for (const [cluster, one] of Object.entries(told)) if (one.health) keep(cluster, one);
}

function keep(cluster, told) {
  overviews[cluster] = { told, at: performance.now() };
  health.set(cluster, told);
}

/** The dots beside the names of clusters. */
export const health = {
  known: {},
  withActors: new Set(),
  set(cluster, told) {
    this.known[cluster] = told.health;
    const hasActors = told.actors ?? told.members.some((one) => one.actors);
    this.withActors[hasActors ? "add" : "delete"](cluster);
    this.refresh([cluster]);
  },
  forget(cluster) {
    delete this.known[cluster];
    this.refresh([cluster]);
  },
  refresh(clusters) {
    for (const cluster of clusters) {
      for (const dot of document.querySelectorAll(`[data-health="${CSS.escape(cluster)}"]`)) {
        dot.className = `dot ${this.known[cluster] ?? ""}`;
        dot.title = this.known[cluster] ?? "unknown";
      }
      const link = document.querySelector(`[data-view="actors"][data-cluster="${CSS.escape(cluster)}"]`);
      if (link) link.hidden = !this.withActors.has(cluster); // Go's etcd has none
    }
  },
};

/** Keep the dots right where no view does. */
export function followHealth(clusters, signal) {
  const isKnown = clusters.every((cluster) => health.known[cluster]);
  const look = async () => {
    for (const cluster of clusters) {
      await read(cluster, "health", {}, signal).then((told) => health.set(cluster, told), () => health.forget(cluster));
    }
  };
  follow(signal, HEALTH_MS, look, isKnown);
}

/** Read over and over while the view is open and can be seen; at once, unless `isKnown`.  `look` may return a longer pause. */
export async function follow(signal, milliseconds_, look, isKnown = false) {
  for (let isFirst = true; !signal.aborted; isFirst = false) {
    const pause = !document.hidden && !(isFirst && isKnown) && (await look());
    await new Promise((resolve) => {
      const timer = setTimeout(resolve, Math.max(milliseconds_, pause || 0));
      const now = () => (clearTimeout(timer), resolve());
      document.addEventListener("visibilitychange", now, { once: true, signal });
      signal.addEventListener("abort", now, { once: true });
    });
  }
}

export function overview({ cluster, main, signal }) {
  const body = el("div", { class: "overview" }, notice("loading", "Asking the members…"));
  fill(main, el("h1", {}, "Overview"), body);
  followCluster(cluster, signal, body, (told) => [trouble(told, cluster), summary(told), outdated(told), members(told), remarks(told, cluster), charts(told), ...clients(told)]);
}

/** Several clusters side by side. */
export function allClusters({ main, signal, clusters }) {
  const cards = clusters.map((cluster) => {
    const body = el("div", {}, notice("loading", "Asking the members…"));
    followCluster(cluster, signal, body, (told) => [trouble(told, cluster, 2), summary(told), outdated(told), brief(told), remarks(told, cluster, 2), charts(told)]);
    const title = el("a", { href: address(cluster, "overview") }, el("span", { class: "dot", "data-health": cluster }), cluster);
    return el("section", { class: "card cluster", "aria-label": cluster }, el("h2", {}, title), body);
  });
  fill(main, el("h1", {}, "Clusters"), el("div", { class: "columns" }, cards));
}

function followCluster(cluster, signal, body, draw) {
  const last = overviews[cluster];
  const isFresh = last && performance.now() - last.at < FRESH_MS;
  if (isFresh) patch(body, draw(last.told));
  const look = async () => {
    try {
      const told = await read(cluster, "overview", {}, signal);
      keep(cluster, told);
      patch(body, draw(told));
    } catch (error) {
      if (error instanceof Refused) patch(body, notice("error", "The cluster's status cannot be read", error.message));
      else if (!isAbort(error) && !(error instanceof TypeError)) throw error;
    }
  };
  follow(signal, LOOK_MS, look, isFresh);
}

function summary(told) {
  const isCurrent = told.answering !== null && !told.is_outdated;
  const last = told.samples.at(-1) ?? {};
  const facts = [
    ["Members", ...(isCurrent ? [`${told.answering} of ${told.members.length}`, told.is_listed ? "answer" : "endpoints answer"] : [unknown()])],
    ["Leader", ...(isCurrent ? leaderFact(told) : [unknown()])],
    ["Revision", known(told.revision, number)],
    ["Requests", ...(isCurrent && Number.isFinite(last.puts) ? [number(last.puts + last.reads), "a second"] : [unknown()])],
    ["Backup", ...backupFact(told.backup)],
  ];
  return el("dl", { class: "facts" }, facts.map(([name, value, more]) => el("div", {}, el("dt", {}, name), el("dd", {}, value, " ", el("small", {}, more)))));
}

const known = (value, format) => (value === null || value === undefined ? unknown() : format(value));

function leaderFact(told) {
  const leader = told.members.find((one) => one.role === "leader");
  if (leader) return [leader.name, `term ${number(leader.term)}`];
  return told.has_leader === false ? ["none", "at the members that answer"] : [unknown()];
}

function backupFact(backup) {
  if (backup === null) return ["none", "no member has --backup-to"];
  if (!backup || backup.state === "unknown") return [unknown()];
  if (backup.state === "current") return [backup.state, backup.revision ? `to revision ${number(backup.revision)}` : ""];
  return [backup.state, backup.lag_seconds === undefined ? "" : `for ${number(backup.lag_seconds)} s`];
}

const outdated = (told) => told.is_outdated && el("p", { class: "outdated", role: "status" }, "Members are slow to answer, and may have stopped. What follows is from before that.");

/** The findings that need action, the worst first.  They stand above all else. */
function trouble(told, cluster, most) {
  const urgent = told.findings.filter((one) => one.severity !== "advice");
  return urgent.length > 0 && findings(urgent, "What is wrong, and what to do", cluster, most);
}

/** What is not urgent: advice, and the checks that could not run. */
function remarks(told, cluster, most) {
  const advice = told.findings.filter((one) => one.severity === "advice");
  const isFine = !told.findings.length && told.health === "good";
  const lines = [
    isFine && el("p", { class: "fine" }, el("span", { class: "dot good" }), told.unchecked.length ? "Nothing is wrong with the members." : "Nothing is wrong."),
    advice.length > 0 && findings(advice, "Advice", cluster, most),
    ...told.unchecked.map((text) => el("p", { class: "unchecked muted" }, escaped(text))),
  ];
  return lines.some(Boolean) && el("div", { class: "remarks" }, lines);
}

function findings(all, label, cluster, most = 99) {
  const rest = all.length - most;
  return el("ul", { class: "findings", "aria-label": label }, all.slice(0, most).map((one) => finding(one, cluster)), rest > 0 && el("li", {}, omitted(`and ${rest} more`)));
}

function finding(one, cluster) {
  const link = ({ name, detail, view, parameters }) => el("li", {}, el("a", { href: address(cluster, view, parameters) }, el("bdi", {}, briefName(name))), `: ${detail}`);
  const list = (links) => el("ul", { class: "concerned" }, links.map(link));
  const others = one.links?.slice(LINKS) ?? [];
  const unsent = one.more_links > 0 && omitted(`and ${number(one.more_links)} more`);
  return el(
    "li",
    { class: one.severity, "data-key": one.what },
    el("p", { class: "what" }, el("span", { class: `tag ${one.severity}` }, one.severity), " ", el("strong", {}, prose(one.what))),
    one.evidence && el("p", { class: "muted" }, prose(one.evidence)),
    one.links && list(one.links.slice(0, LINKS)),
    others.length > 0 && el("details", {}, el("summary", {}, `and ${number(others.length + one.more_links)} more`), list(others), unsent),
    one.steps.length > 0 && el("div", { class: "remedy" }, el("h3", {}, "What to do"), el("div", {}, one.steps.map(step))),
  );
}

/** A step is words and commands in turn. */
const step = (pieces) =>
  el("p", { class: "hint" }, pieces.map((text, at) => (at % 2 ? el("span", { class: "command" }, el("code", {}, text), copyable(text)) : prose(text))));

function members(told) {
  const columns = ["Member", "Database", "Raft index", "Behind", "Log sync", "Read", "Watchers", "Leases", "Version"];
  return el(
    "section",
    { "aria-labelledby": "members" },
    el("h2", { id: "members" }, "Members"),
    el(
      "div",
      { class: "scroll" },
      el(
        "table",
        { class: "members" },
        el("thead", {}, el("tr", {}, columns.map((name, at) => el("th", { scope: "col", class: at > 1 && at < 8 && "right" }, name)))),
        el("tbody", {}, told.members.map(memberRow)),
      ),
    ),
  );
}

/** A section with the heaviest clients, unless no member lists any. */
function clients(told) {
  if (!told.clients?.length) return [];
  const columns = ["User", "Address", "Member", "Calls", "Bytes", "Time used", "Time waited", "Refused"];
  const cells = (one) => [
    ...[visible(one.user) || "–", one.address || "–", one.member, number(one.calls), size(one.bytes)],
    ...[milliseconds(one.used_seconds * 1000), milliseconds(one.waited_seconds * 1000), number(one.refused)],
  ];
  const head = el("tr", {}, columns.map((name, at) => el("th", { scope: "col", class: at > 2 && "right" }, name)));
  const rows = told.clients.map((one) => el("tr", {}, cells(one).map((text, at) => el("td", { class: at > 2 && "right", "data-label": columns[at] }, text))));
  const table = el("table", { class: "clients stacked" }, el("thead", {}, head), el("tbody", {}, rows));
  return [el("section", { "aria-labelledby": "clients" }, el("h2", { id: "clients" }, "Heaviest clients"), el("div", { class: "scroll" }, table))];
}

function memberRow(one) {
  const name = el("th", { scope: "row" }, el("span", { class: "name" }, one.name), el("span", { class: `tag ${one.role.replace(" ", "-")}` }, one.role));
  if (["silent", "unknown", "not started"].includes(one.role)) {
    return el("tr", { class: "absent", "data-member": one.name }, name, el("td", { colspan: 8 }, one.error ?? "This member was added, but has never started."));
  }
  const right = (text) => el("td", { class: "right" }, text);
  return el(
    "tr",
    { "data-member": one.name },
    name,
    el("td", {}, room(one)),
    right(number(one.index)),
    right(one.behind ? number(one.behind) : "–"),
    right(milliseconds(one.p99?.fsync ? one.p99.fsync * 1000 : null)),
    right(milliseconds(one.probe === undefined ? null : one.probe * 1000)),
    right(known(one.watchers, number)),
    right(known(one.leases, number)),
    el("td", {}, one.version, one.release?.startsWith("trioetcd") && el("span", { class: "muted" }, ` ${one.release}`)),
  );
}

function room(one) {
  if (!one.quota_bytes) return one.db_bytes ? size(one.db_bytes) : unknown();
  const share = Math.min(1, one.db_bytes / one.quota_bytes);
  const bar = el("span", { class: share > 0.8 ? "bar tight" : "bar", "aria-hidden": "true" }, el("span", {}));
  bar.firstChild.style.width = `${Math.max(share * 100, 1)}%`;
  return el("span", { class: "room" }, bar, el("span", {}, size(one.db_bytes), el("span", { class: "muted" }, ` of ${size(one.quota_bytes)}`)));
}

const brief = (told) =>
  el("ul", { class: "brief" }, told.members.map((one) => el("li", {}, el("span", { class: "name" }, one.name), el("span", { class: `tag ${one.role.replace(" ", "-")}` }, one.role), el("span", { class: "muted" }, one.db_bytes ? size(one.db_bytes) : ""))));

function charts(told) {
  const names = told.members.filter((one) => one.role !== "not started").map((one) => one.name).sort(); // a colour stays with its member
  const ofMembers = (field) => names.map((name) => [name, (sample) => sample[field]?.[name]]);
  const rate = (value) => (value === null || value === undefined ? "–" : `${number(value)}/s`);
  return el(
    "section",
    { class: "charts", "aria-label": "The last ten minutes" },
    chart("Requests", told, [["reads", (one) => one.reads], ["writes", (one) => one.puts]], rate),
    chart("Time to connect and read", told, ofMembers("read_ms"), milliseconds),
    chart("Log sync, 99th percentile", told, ofMembers("fsync_ms"), milliseconds),
  );
}
