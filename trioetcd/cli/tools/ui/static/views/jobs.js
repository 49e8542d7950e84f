// The frame that the views of queues and schedules share: what is selected, refreshing, and changes.

import { change, isAbort } from "../api.js";
import { el, fill, notice, patch } from "../dom.js";
import { follow } from "./overview.js";
import { address, go } from "../places.js";
import { moment, visible } from "../text.js";

const REFRESH_MS = 3000;

/**
 * Keep a view up to date.  `load()` reads its data, and `draw(data, button)` makes its elements.
 * `button(label, what, request)` makes a button that sends a change.
 */
export function jobView({ cluster, parameters, main, signal }, view, title, load, draw) {
  const body = el("div", { class: "stack" }, notice("loading", `Reading the ${view}…`));
  const failure = el("div", { hidden: true });
  let latest = 0; // the number of the last read, so that a slow one cannot replace a later one

  async function refresh() {
    const number = ++latest;
    let content;
    try {
      content = draw(await load(), button);
    } catch (error) {
      if (isAbort(error)) return;
      content = notice("error", `The ${view} cannot be read`, error.message);
    }
    if (number === latest) patch(body, content);
  }

  function button(label, what, request, question = "") {
    async function onclick(event) {
      if (question && !confirm(question)) return;
      event.target.disabled = failure.hidden = true;
      try {
        await change(cluster, what, { namespace: parameters.namespace ?? "", ...request });
      } catch (error) {
        fill(failure, notice("error", `“${label}” has failed`, error.message));
        failure.hidden = false;
      }
      await refresh();
    }
    return el("button", { class: question ? "small danger" : "small", "data-focus": JSON.stringify([what, request]), onclick }, label);
  }

  fill(main, el("h1", {}, title), el("div", { class: "stack jobs" }, selection(cluster, view, parameters), failure, body));
  follow(signal, REFRESH_MS, refresh);
}

function selection(cluster, view, parameters) {
  const field = (label, placeholder, value) => el("input", { type: "text", "aria-label": label, placeholder, value });
  const namespace = field("Namespace", "Namespace, if any", parameters.namespace);
  const name = field("Name", "Name, or empty for all", parameters.name);
  const onsubmit = (event) => {
    event.preventDefault();
    go(address(cluster, view, { namespace: namespace.value, name: name.value }));
  };
  return el("form", { class: "bar-line", onsubmit }, namespace, name, el("button", { type: "submit" }, "Show"));
}

/** Text from an application, such as a name or a value. */
export const quoted = (text) => el("bdi", { class: "quoted" }, visible(text));

/** Like `quoted`, with line breaks and indentation. */
export const errorText = (text) => el("bdi", { class: "quoted multiline" }, text.replaceAll("\r\n", "\n").replace(/[^\n\t]+/g, visible));

// With the browser's zone, which may differ from a schedule's.
export const time = (seconds, otherwise = "–") => (seconds === null ? otherwise : moment(seconds));

/** `keys` identify the rows from one refresh to the next. */
export function table(columns, rows, keys) {
  const head = el("tr", {}, columns.map((name) => el("th", { scope: "col" }, name)));
  const body = rows.map((cells, at) => el("tr", { "data-key": keys[at] }, cells.map((cell, column) => el("td", { "data-label": columns[column] }, cell))));
  return el("div", { class: "scroll" }, el("table", { class: "stacked" }, el("thead", {}, head), el("tbody", {}, body)));
}
