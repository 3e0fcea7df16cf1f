// Reads stored messages with STREAM.MSG.GET. That needs no consumer, so reading changes nothing.

import { fromBase64 } from '../nats/bytes.js';
import { decodeHeaders } from '../nats/wire.js';
import { js } from './jetstream.js';
import { ApiError } from './session.js';

const NO_MESSAGE = 10037;

/** @typedef {Message & {seq: bigint, time: number, nanos: bigint}} Stored `nanos` is its exact time. */

/** @param {Session} session @param {string} stream @param {Doc} which @returns {Promise<Stored | undefined>} */
export async function stored(session, stream, which) {
  try {
    const { subject, seq, time, hdrs = '', data = '' } = (await session.api(js('STREAM.MSG.GET', [stream], which))).message;
    const { headers } = decodeHeaders(fromBase64(hdrs));
    const fraction = time.match(/\.(\d+)/)?.[1] ?? '';
    const nanos = BigInt(Math.floor(Date.parse(time) / 1000)) * 1_000_000_000n + BigInt(fraction.padEnd(9, '0'));
    return { subject, seq: BigInt(seq), time: Date.parse(time), nanos, headers, data: fromBase64(data ?? '') };
  } catch (error) {
    if (error instanceof ApiError && error.code === NO_MESSAGE) return undefined;
    throw error;
  }
}

/** The sequence of the first message from a time on; nothing if all are older. @param {Session} session @param {string} stream @param {number} time */
export const firstFrom = async (session, stream, time) =>
  (await stored(session, stream, { start_time: new Date(time).toISOString(), next_by_subj: '>' }))?.seq;

/**
 * The newest `count` messages that match `filter` and lie below `before`, newest first.
 * @param {Session} session @param {string} stream @param {string} filter @param {number} count @param {bigint} [before]
 */
export async function newest(session, stream, filter, count, before) {
  const { state } = await session.api(js('STREAM.INFO', [stream]));
  const [first, end] = [BigInt(state.first_seq) || 1n, BigInt(state.last_seq) + 1n];
  /** @type {Map<bigint, Promise<Stored | undefined>>} */
  const asked = new Map();
  const from = (/** @type {bigint} */ seq) => {
    if (!asked.has(seq)) asked.set(seq, stored(session, stream, { seq, next_by_subj: filter }));
    return asked.get(seq);
  };
  let below = before !== undefined && before < end ? before : end;
  // Most streams have no gaps, and then one round trip gets the page.
  const likely = Array.from({ length: filter === '>' ? count : 0 }, (_, at) => below - BigInt(at + 1));
  await Promise.all(likely.filter((seq) => seq >= first).map(from));
  /** @type {Stored[]} */
  const found = [];
  for (let message; found.length < count && (message = await previous(from, first, below)); below = message.seq) {
    found.push(message);
  }
  return found;
}

/**
 * The last message below `end`. The API only searches forwards, so this steps back by growing
 * distances until it passes a message, and then bisects.
 * @param {(seq: bigint) => Promise<Stored | undefined> | undefined} from @param {bigint} first @param {bigint} end
 */
async function previous(from, first, end) {
  /** @type {Stored | undefined} */
  let best;
  for (let step = 1n; end > (best ? best.seq + 1n : first); step *= 4n) {
    /** @type {bigint} */
    const start = best ? (best.seq + 1n + end) / 2n : end - step > first ? end - step : first;
    const next = await from(start);
    if (next && next.seq < end) best = next;
    else end = start;
  }
  return best;
}

/** The subjects of a stream with their message counts; the server lists 100,000 at most. @param {Session} session @param {string} stream @param {string} filter */
export async function subjects(session, stream, filter) {
  const { state, total } = await session.api(js('STREAM.INFO', [stream], { subjects_filter: filter }));
  /** @type {[string, Int][]} */
  const rows = Object.entries(state.subjects ?? {});
  return { rows, total: Math.max(total ?? 0, rows.length) };
}
