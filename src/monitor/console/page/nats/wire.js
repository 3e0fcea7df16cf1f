// NATS' client protocol as bytes.

import { concat, toBytes, toText } from './bytes.js';
import { stringify } from './json.js';
import { checked } from './subjects.js';

const CRLF = toBytes('\r\n');

/** @param {Outgoing['body']} body @returns {Bytes} */
export function payloadOf(body = '') {
  if (body instanceof Uint8Array) return /** @type {Bytes} */ (body);
  return toBytes(typeof body === 'string' ? body : stringify(body));
}

/** Encodes a PUB or HPUB. @param {Outgoing} message @param {string} reply @param {number} maxPayload */
export function encode({ subject, body, headers = [] }, reply, maxPayload) {
  for (const [name, value] of headers) {
    if (!/^[!-9;-~]+$/.test(name) || /[\r\n]/.test(value)) throw new Error(`“${name}” is no valid header.`);
  }
  const lines = headers.map(([name, value]) => `${name}: ${value}\r\n`).join('');
  const head = toBytes(lines && `NATS/1.0\r\n${lines}\r\n`);
  const payload = payloadOf(body);
  const size = head.length + payload.length;
  // The server would close the connection.
  if (maxPayload > 0 && size > maxPayload) {
    throw new Error(`The message has ${size} bytes, and the server takes ${maxPayload}.`);
  }
  const words = [lines ? 'HPUB' : 'PUB', checked(subject), reply, head.length || '', String(size)];
  return concat([toBytes(words.filter(Boolean).join(' ')), CRLF, head, payload, CRLF]);
}

/** @param {Bytes} block @returns {{headers: Header[], status?: number}} */
export function decodeHeaders(block) {
  const [first, ...lines] = toText(block).split('\r\n');
  const headers = lines.filter((line) => line.includes(':')).map((line) => {
    const colon = line.indexOf(':');
    return /** @type {Header} */ ([line.slice(0, colon), line.slice(colon + 1).trim()]);
  });
  return { headers, status: Number(first.split(' ')[1]) || undefined };
}

/** Splits the server's output into operations, whatever the boundaries of its frames. */
export class Parser {
  /** @type {Bytes[]} */
  #parts = [];
  #size = 0;
  /** How many bytes the next operation needs, so that a long one is joined only once. */
  #needed = 0;

  /** @param {Bytes} frame @returns {Generator<{verb: string, rest: string, message?: Message}>} */
  *push(frame) {
    this.#parts.push(frame);
    this.#size += frame.length;
    if (this.#size < this.#needed) return;
    let input = concat(this.#parts);
    this.#needed = 0;
    for (let end; (end = input.indexOf(10) + 1); input = input.subarray(end)) {
      const line = toText(input.subarray(0, end - 2));
      const [verb, subject, sid, ...words] = line.split(/ +/);
      if (verb !== 'MSG' && verb !== 'HMSG') {
        yield { verb, rest: line.slice(verb.length + 1) };
        continue;
      }
      const size = Number(words.pop());
      const head = verb === 'HMSG' ? Number(words.pop()) : 0;
      if (input.length < end + size + 2) {
        this.#needed = end + size + 2;
        break;
      }
      const headers = decodeHeaders(input.subarray(end, end + head));
      const data = input.slice(end + head, end + size);
      yield { verb, rest: sid, message: { subject, reply: words[0], data, ...headers } };
      end += size + 2;
    }
    [this.#parts, this.#size] = [[input], input.length];
  }
}
