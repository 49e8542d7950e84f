// Changes as they come.  All that a page watches in a cluster shares one stream, since browsers keep
// six connections to a server, for all pages together.  A page that cannot be seen gives its stream
// up, but for one; seen again, it resumes where it was, so that nothing is missed.

import { isAbort, stream } from "./api.js";

const AGAIN_MS = 1000;
const hubs = new Map();

/**
 * Call `hear` with each line about a key or prefix, from a revision on (0: from now on).
 * `{revision}`: it has begun; `{revision, events}`; `{gap}`: what was before is compacted;
 * `{failure}`: it is not allowed.
 */
export function follow(cluster, kind, name, revision, hear, signal) {
  if (!hubs.has(cluster)) hubs.set(cluster, new Hub(cluster));
  hubs.get(cluster).add({ kind, name, next: revision, hear }, signal);
}

class Hub {
  constructor(cluster) {
    this.cluster = cluster;
    this.wanted = new Set();
    this.ended = new AbortController();
    this.isDue = false;
    document.addEventListener("visibilitychange", () => this.restart());
  }

  add(one, signal) {
    this.wanted.add(one);
    signal?.addEventListener("abort", () => {
      this.wanted.delete(one);
      this.restart();
    });
    this.restart();
  }

  /** Once for all changes of one moment. */
  restart() {
    if (this.isDue) return;
    this.isDue = true;
    queueMicrotask(() => {
      this.isDue = false;
      this.ended.abort();
      this.ended = new AbortController();
      if (!this.wanted.size) return;
      if (document.hidden) inTurn(this.ended.signal, () => this.run(this.ended.signal));
      else this.run(this.ended.signal);
    });
  }

  async run(signal) {
    while (!signal.aborted) {
      try {
        const all = [...this.wanted];
        const watch = all.map((one) => `${one.kind}:${one.next}:${one.name}`);
        for await (const told of stream(this.cluster, "watch", { watch }, signal)) hand(told, all[told.watch]);
      } catch (error) {
        if (isAbort(error)) return;
        if (error.told) {
          for (const one of this.wanted) one.hear({ failure: error.message });
        }
      }
      await new Promise((resolve) => setTimeout(resolve, AGAIN_MS));
    }
  }

}

function hand(told, one) {
  // The events of a revision may come in several lines.
  if (told.gap) one.next = told.gap;
  if (told.revision) one.next = told.revision + (told.more ? 0 : 1);
  one.hear(told);
}

/** Of all pages that cannot be seen, one at a time works on. */
function inTurn(signal, work) {
  navigator.locks?.request("trioetcd-unseen", { signal }, work).catch(() => {});
}
