// Ways to other prefixes: up to the outer ones, and on to those that the user may read.
// `to` gives the address of a prefix.

import { MAX_ROWS, bounded, el, notice } from "../dom.js";
import { brief } from "../text.js";

/** A link for each level of a prefix.  Separators at the start of a level belong to its name. */
export function crumbLinks(prefix, to, separator = "/") {
  const links = [el("a", { href: to(""), "aria-current": !prefix && "page" }, "All keys")];
  for (let start = 0; start < prefix.length; ) {
    let name = start;
    while (prefix.startsWith(separator, name)) name += separator.length;
    const found = prefix.indexOf(separator, name);
    const end = found < 0 ? prefix.length : found + separator.length;
    links.push(el("a", { href: to(prefix.slice(0, end)), "aria-current": end === prefix.length && "page" }, el("bdi", {}, brief(prefix.slice(start, end)))));
    start = end;
  }
  return links;
}

/** The prefix to show in place of a forbidden one, if the user may read exactly one inside it. */
export const onlyReadable = (error) => (error.told?.readable?.length === 1 ? error.told.readable[0] : null);

/** The prefixes to choose from in place of a forbidden one; null if there are none. */
export function deniedNotice(error, to) {
  const readable = error.told?.readable ?? [];
  return readable.length ? notice("empty", "You may read only some prefixes", "Choose one:", prefixLinks(readable, to)) : null;
}

export const prefixLinks = (prefixes, to) =>
  bounded(prefixes, MAX_ROWS, "role get", (some) => some.map((prefix) => el("a", { class: "button", href: to(prefix) }, el("bdi", {}, brief(prefix)))));
