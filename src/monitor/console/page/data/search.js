// Searches a stream for a text. The server has no such request, so the tab reads the messages, newest first.

import { toText } from '../nats/bytes.js';
import { newest } from './messages.js';

/** A search pauses after this many messages or bytes, or when it has found this many. */
const [READ_MAX, BYTES_MAX, FOUND_MAX] = [10_000, 64 * 1024 * 1024, 25];
/** So many messages of the usual `max_payload` fit into the connection's `max_pending`. */
const STEP = 25;

export class Search {
  /** @type {import('./messages.js').Stored[]} */
  found = [];
  read = 0;
  running = true;
  /** Whether it has come to the stream's first message. */
  complete = false;
  /** @type {unknown} */
  error;

  /**
   * @param {Session} session @param {string} stream @param {string} filter @param {string} text
   * @param {bigint | undefined} below It reads the messages below this sequence, and lowers it.
   * @param {() => void} onchange
   */
  constructor(session, stream, filter, text, below, onchange) {
    this.below = below;
    this.#run(session, stream, filter, text.toLowerCase(), onchange).catch((error) => (this.error = error)).finally(() => {
      this.running = false;
      onchange();
    });
  }

  /** @param {Session} session @param {string} stream @param {string} filter @param {string} text @param {() => void} onchange */
  async #run(session, stream, filter, text, onchange) {
    for (let size = 0, told = Date.now(); this.running && !this.complete && this.read < READ_MAX && size < BYTES_MAX;) {
      const page = await newest(session, stream, filter, STEP, this.below);
      for (const message of page) {
        if (!this.running || this.found.length === FOUND_MAX) return;
        const parts = [message.subject, ...message.headers.map((header) => header.join(': ')), toText(message.data)];
        if (parts.some((part) => part.toLowerCase().includes(text))) this.found.push(message);
        [this.below, this.read, size] = [message.seq, this.read + 1, size + message.data.length];
      }
      this.complete = page.length < STEP;
      if (Date.now() < told + 500) continue;
      told = Date.now();
      onchange();
    }
  }

  stop() {
    this.running = false;
  }
}
