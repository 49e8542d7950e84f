// Small charts of the last ten minutes: a line for each series, and what it is at.

import { el } from "../dom.js";
import { timeOfDay } from "../text.js";

const SECONDS = 600; // at most
const LEAST_SECONDS = 60;
const WIDTH = 300;
const HEIGHT = 56;

/** `series` are names with functions that take a value from a sample. */
export function chart(title, { samples, now }, series, show) {
  const end = samples.at(-1)?.at ?? now;
  const seconds = Math.min(SECONDS, Math.max(LEAST_SECONDS, end - (samples[0]?.at ?? end)));
  const values = samples.flatMap((one) => series.map(([, take]) => take(one) ?? 0));
  const most = niceAbove(Math.max(...values, 0));
  const lines = series.map(([, take], at) => el("path", { class: `line series-${at % 5}`, d: path(samples, take, end, seconds, most) }));
  const last = samples.at(-1);
  const legend = series.map(([name, take], at) =>
    el("span", { class: `series-${at % 5}` }, el("i", { "aria-hidden": "true" }), name, " ", el("b", {}, show(last ? take(last) : null))),
  );
  return el(
    "figure",
    { class: "chart" },
    el("figcaption", {}, title, el("span", { class: "muted" }, most ? show(most) : "")),
    el("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" }, el("path", { class: "grid", d: `M0 .5H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT - 0.5}H${WIDTH}M${WIDTH / 2} 0V${HEIGHT}` }), lines),
    el("div", { class: "axis" }, [seconds, seconds / 2, 0].map((before) => el("time", {}, clock(now - end + before)))),
    el("div", { class: "legend" }, legend),
  );
}

/** The time of day so many seconds ago. */
const clock = (ago) => timeOfDay(Date.now() / 1000 - ago);

function path(samples, take, end, seconds, most) {
  let isDrawing = false;
  return samples
    .map((one) => {
      const value = take(one);
      if (value === null || value === undefined) {
        isDrawing = false;
        return "";
      }
      const x = WIDTH - ((end - one.at) / seconds) * WIDTH;
      const y = HEIGHT - 1 - (most ? value / most : 0) * (HEIGHT - 3);
      const command = isDrawing ? "L" : "M";
      isDrawing = true;
      return `${command}${x.toFixed(1)} ${y.toFixed(1)}`;
    })
    .join("");
}

/** A round number, so that the scale does not jump with every sample. */
function niceAbove(value) {
  if (value <= 0) return 0;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((step) => step * power).find((step) => step >= value);
}
