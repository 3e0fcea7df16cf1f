// Answers of the servers, shared by all screens. It bounds how often anything is asked.

/** The least time between two loads of one answer. */
const REST = 1500;
/** How long a screen waits for a new answer if it has an old one. */
const PATIENCE = 400;
/** The least time between two drawings of an answer that comes in parts. */
const PART_REST = 1000;
/** Answers that no screen has read for this long are dropped. */
const KEEP = 20 * 60_000;

/** @typedef {{value?: any, error?: unknown, time: number, due: number, read: number, loading?: Promise<void>, missed?: boolean, begun?: Promise<void>}} Entry */

export class Cache {
  /** @type {Map<string, Entry>} */
  #entries = new Map();
  #epoch = 0;
  /** When the oldest answer was loaded that was read since this was reset. */
  oldest = Infinity;
  /** Called when an answer or a part of it arrives that a screen has stopped waiting for. */
  onlate = () => {};

  /**
   * @template T
   * @param {string} key
   * @param {(progress: (part: T) => void) => Promise<T>} load
   * @param {(value: T) => number} [rest] How long the answer serves; longer for a costly one.
   * @returns {Promise<T>}
   */
  async get(key, load, rest = () => 0) {
    const entry = this.#entries.get(key) ?? { time: 0, due: 0, read: 0 };
    this.#entries.set(key, entry);
    entry.read = Date.now();
    if (!entry.loading && Date.now() >= entry.due) entry.loading = this.#load(entry, load, rest);
    while (entry.loading && !(entry.missed && entry.time)) {
      await Promise.race([entry.loading, entry.missed ? entry.begun : pause(PATIENCE)]);
      entry.missed = Boolean(entry.loading);
    }
    if (entry.error) throw entry.error;
    this.oldest = Math.min(this.oldest, entry.time);
    return entry.value;
  }

  /** @param {Entry} entry @param {(progress: (part: any) => void) => Promise<any>} load @param {(value: any) => number} rest */
  async #load(entry, load, rest) {
    const [epoch, first] = [this.#epoch, entry.value === undefined];
    let [begin, told] = [() => {}, Date.now()];
    entry.begun = new Promise((resolve) => (begin = resolve));
    const progress = (/** @type {unknown} */ value) => {
      if (!first) return;
      Object.assign(entry, { value, error: undefined, time: Date.now() });
      begin();
      if (Date.now() < told + PART_REST) return;
      told = Date.now();
      this.onlate();
    };
    try {
      Object.assign(entry, { value: await load(progress), error: undefined });
    } catch (error) {
      entry.error = error;
    }
    const { missed, error, value } = entry;
    const due = epoch === this.#epoch ? Date.now() + REST + (error ? 0 : rest(value)) : 0;
    Object.assign(entry, { time: Date.now(), due, loading: undefined, missed: false });
    for (const [key, { read }] of this.#entries) if (read < Date.now() - KEEP) this.#entries.delete(key);
    if (missed) this.onlate();
  }

  /** Makes all answers due, also those on their way. */
  expire() {
    this.#epoch++;
    for (const entry of this.#entries.values()) entry.due = 0;
  }
}

/** @param {number} milliseconds @returns {Promise<undefined>} */
export const pause = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** Waits while the tab is hidden. */
export async function visible() {
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }));
  }
}
