// Every change goes through `act`, which keeps it from being repeated by accident, and reports its outcome.
//
// A change has one of three outcomes: it was made, the server has proved that it was not, or it is
// unknown.  Any failure without such a proof is unknown, because a write that has timed out may
// still be committed.

import { change, reasonOf } from "./api.js";
import { el, fill, notice, showOutcome } from "./dom.js";

// The result of a change can move another button under the pointer before the second half of a
// double click or tap.  So all buttons that change something stay disabled for at least this long.
const REST_MS = 500;
const UNKNOWN = "It may have been made, or may still be. Check before you repeat it.";

let resting = null; // the disabled buttons, while a change is under way

/** Has the event `change` whenever the page has tried to change a cluster. */
export const actions = new EventTarget();

/** A button that leads to `act`. */
export function actionButton(properties, label) {
  const button = el("button", { type: "button", ...properties, "data-action": true, disabled: resting !== null }, label);
  resting?.add(button); // it may not be in the document yet when the change ends
  return button;
}

/**
 * Send a change, and return the server's result, or null if there is none.
 *
 * `done(result)` is the sentence that reports the success.  A failure is shown in the element `said`,
 * with the buttons that `remedies(error)` returns; without that element, it floats above the view.
 * The form around `said` is locked meanwhile.  If a success `closesForm`, it stays locked until then.
 */
export async function act(cluster, what, request, { done, said = null, remedies = () => [], closesForm = false }) {
  if (resting) return null;
  const fields = said?.closest("form")?.querySelectorAll("input, textarea") ?? [];
  const lock = (isLocked) => fields.forEach((field) => (field.readOnly = isLocked));
  lock(true);
  const wake = rest();
  if (said) fill(said);
  showOutcome(null);
  try {
    const result = await change(cluster, what, request);
    lock(closesForm);
    const text = done(result);
    if (text) showOutcome(el("p", {}, text));
    return result;
  } catch (error) {
    lock(false);
    const isShown = said?.isConnected;
    const report = error.told?.is_unapplied
      ? notice("error", "Nothing was changed", error.message, isShown && remedies(error))
      : notice("error", "It is unknown whether the change was made", `${reasonOf(error)}\n${UNKNOWN}`);
    if (isShown) fill(said, report), report.scrollIntoView({ block: "nearest" });
    else showOutcome(report, { stays: true });
    return null;
  } finally {
    wake();
    actions.dispatchEvent(new Event("change"));
  }
}

/** Disable the buttons; the result enables them again, but not before REST_MS have passed. */
function rest() {
  const all = () => document.querySelectorAll("[data-action]");
  const focused = document.activeElement;
  const rested = new Promise((resolve) => setTimeout(resolve, REST_MS));
  resting = new Set(all());
  for (const button of resting) button.disabled = true;
  return async () => {
    await rested;
    for (const button of [...resting, ...all()]) button.disabled = false;
    resting = null;
    if (document.activeElement === document.body) focused.focus({ preventScroll: true });
  };
}

// A double click may be slower than REST_MS, and a key that is held down repeats without end.
function ignoreRepetition(event) {
  const isRepeated = event.type === "click" ? event.detail > 1 : event.repeat && event.key === "Enter";
  const control = event.target.closest?.(event.type === "click" ? "[data-action]" : "button, input");
  if (!isRepeated || !control) return;
  event.preventDefault();
  event.stopImmediatePropagation();
}

for (const name of ["click", "keydown"]) addEventListener(name, ignoreRepetition, { capture: true });

/**
 * Ask in `place` before a change.  The focus goes to Cancel, and Escape cancels too.
 * `opener` is the `data-focus` of the button to which the focus then returns.
 */
export function ask(place, { title, detail, label, onconfirm, oncancel, opener }, ...before) {
  const said = el("div", { class: "said" });
  const yes = actionButton({ class: "danger", onclick: () => onconfirm(said) }, label);
  const cancel = async () => {
    await oncancel();
    document.querySelector(`[data-focus="${opener}"]`)?.focus();
  };
  const no = el("button", { type: "button", onclick: cancel }, "Cancel");
  const properties = { class: "notice confirm", role: "alertdialog", "aria-label": title, onkeydown: (event) => event.key === "Escape" && cancel() };
  fill(place, before, el("div", properties, el("p", { class: "title" }, title), el("p", {}, detail), said, el("div", { class: "actions" }, yes, no)));
  no.focus();
}
