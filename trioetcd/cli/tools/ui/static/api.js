// Questions to the page's own server, which alone speaks to clusters.

import { isLong, toQuery } from "./text.js";

export class Refused extends Error {
  constructor(status, told) {
    super(told.error);
    this.status = status;
    this.told = told;
  }
}

/** Is notified whether the server answers: `lost`, `locked` if it needs another token, and `back`. */
export const server = new EventTarget();
let isLost = false;

async function ask(address, options) {
  let response;
  try {
    response = await fetch(address, options);
  } catch (error) {
    if (error.name !== "AbortError" && !isLost) lose("lost");
    throw error;
  }
  if (response.ok) return response;
  const told = await response.json().catch(() => ({ error: `HTTP ${response.status}` }));
  if (told.locked && !isLost) lose("locked");
  throw new Refused(response.status, told);
}

/** A session that is opened elsewhere in this browser unlocks this page, too. */
async function lose(state) {
  isLost = true;
  server.dispatchEvent(new Event(state));
  while (isLost) {
    await new Promise((resolve) => setTimeout(resolve, 1000));
    const next = await fetch("/api/clusters").then((response) => (response.status === 401 ? "locked" : "back"), () => "lost");
    isLost = next !== "back";
    if (next !== state) server.dispatchEvent(new Event((state = next)));
  }
}

const address = (cluster, what) => `/api/${encodeURIComponent(cluster)}/${what}`;

function get(cluster, what, parameters, signal) {
  const query = toQuery(parameters);
  return isLong(query) ? ask(address(cluster, what), { method: "QUERY", body: query.slice(1), signal }) : ask(address(cluster, what) + query, { signal });
}

export const clusters = async () => (await ask("/api/clusters")).json();

export const read = async (cluster, what, parameters = {}, signal = undefined) =>
  (await get(cluster, what, parameters, signal)).json();

export const change = async (cluster, what, told) =>
  (
    await ask(address(cluster, what), {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(told),
    })
  ).json();

/** What a stream tells, line by line.  Leaving the loop ends it; so does the signal. */
export async function* stream(cluster, what, parameters, signal) {
  const ended = new AbortController();
  const either = AbortSignal.any([ended.signal, signal].filter(Boolean));
  try {
    const response = await get(cluster, what, parameters, either);
    let rest = "";
    for await (const piece of pieces(response.body.getReader())) {
      const lines = (rest + piece).split("\n");
      rest = lines.pop();
      for (const line of lines.filter(Boolean)) {
        const told = JSON.parse(line);
        if (told.error) throw new Refused(200, told);
        yield told;
      }
    }
  } finally {
    ended.abort();
  }
}

async function* pieces(reader) {
  const decoder = new TextDecoder();
  while (true) {
    const { done, value } = await reader.read();
    if (done) return;
    yield decoder.decode(value, { stream: true });
  }
}

export const isAbort = (error) => error.name === "AbortError";
export const reasonOf = (error) => (error instanceof Refused ? error.message : "The page cannot reach its server.");
