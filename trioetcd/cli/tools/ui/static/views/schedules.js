// Schedules with their last runs.  With --write they can be paused, resumed and run.

import { read } from "../api.js";
import { MAX_NESTED, bounded, el, notice, table } from "../dom.js";
import { errorText, jobView, quoted, time } from "./jobs.js";
import { address } from "../places.js";
import { brief, duration, milliseconds } from "../text.js";

const LISTED_RUNS = 3; // of each schedule, unless it is selected
const TAGS = { succeeded: "created", failed: "critical", interrupted: "warning", running: "advice" };

export function schedules(place) {
  const load = () => read(place.cluster, "schedules", place.parameters, place.signal);
  jobView(place, "schedules", "Schedules", load, ({ schedules: all }, button) => {
    if (!all.length) return notice("empty", "No schedule is listed here", "If you expect one, enter its name or its namespace above.");
    return bounded(all, MAX_NESTED, "schedule list", (some) => some.map((one) => card(one, place, button)));
  });
}

function card(one, { cluster, parameters, write }, button) {
  const { name } = one;
  const runs = parameters.name ? one.runs : one.runs.slice(0, LISTED_RUNS);
  const steer = (label, what, outcome) => button(label, what, { name }, `The schedule “${brief(name)}” ${outcome}.`);
  const changes = [one.is_paused ? steer("Resume", "resume", "was resumed") : steer("Pause", "pause", "was paused"), steer("Run now", "run-now", "will run as soon as a worker is free")];
  const title = el("h2", {}, el("a", { href: address(cluster, "schedules", { ...parameters, name }) }, quoted(name)));
  return el(
    "section",
    { class: "card stack", "data-key": name },
    el("div", { class: "bar-line" }, title, tags(one), write && el("span", { class: "bar-line job-changes" }, changes)),
    el("p", { class: "job-facts" }, fact("Times", one.times), fact("Next run", time(one.next_run)), fact("Last success", time(one.last_success, "none"))),
    runs.length ? table(["Due", "Started", "Duration", "Outcome", "Worker", "Error"], runs.map(row), runs.map((run) => run.started ?? run.due)) : el("p", { class: "muted" }, "It has not run yet."),
  );
}

function tags(one) {
  const isOverdue = one.overdue >= 1 && !one.is_paused && one.runs[0]?.outcome !== "running";
  return [
    one.is_failing && el("span", { class: "tag critical" }, "failing"),
    one.has_no_worker && el("span", { class: "tag critical" }, one.unattended === null ? "no worker" : `no worker for ${duration(one.unattended)}`),
    one.is_paused && el("span", { class: "tag warning" }, "paused"),
    one.is_requested && el("span", { class: "tag advice" }, "run requested"),
    isOverdue && el("span", { class: "tag critical" }, `overdue for ${duration(one.overdue)}`),
  ];
}

const fact = (label, text) => el("span", {}, el("span", { class: "muted" }, `${label}: `), text);

const row = (run) => [
  run.is_requested ? "on request" : time(run.due),
  time(run.started),
  run.duration === null ? "–" : run.duration < 10 ? milliseconds(run.duration * 1000) : duration(run.duration),
  el("span", { class: `tag ${TAGS[run.outcome] ?? ""}` }, run.outcome),
  quoted(run.worker || "–"),
  run.error ? errorText(run.error) : null,
];
