// A message: its headers, and its payload as JSON, text or hex.

import { toText } from '../nats/bytes.js';
import { download, h, update } from './dom.js';
import { bytes, moment } from './format.js';
import { code, facts, muted } from './widgets.js';

/** Longer payloads are cut; the download has all. */
const SHOWN_MAX = 64 * 1024;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"(?:\s*:)?|[{[]\s*[}\]]|[{}[\],]|[^\s{}[\],]+/g;

/** @param {string} text */
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what marks binary data
const isBinary = (text) => /[\0-\x08\x0e-\x1f\ufffd]/.test(text.slice(0, -1) || text);

/** Indents and colours JSON token by token, so that numbers stay as they were written. @param {string} text */
function asJson(text) {
  let depth = 0;
  const line = () => `\n${'  '.repeat(Math.min(depth, 40))}`;
  return (text.match(JSON_TOKEN) ?? []).map((token) => {
    if (token === '{' || token === '[') return (depth++, token + line());
    if (token === '}' || token === ']') return (depth--, line() + token);
    if (token === ',') return token + line();
    if (token.endsWith(':')) return h('span.key', `${token} `);
    return h(token.startsWith('"') ? 'span.string' : 'span.literal', token);
  });
}

/** @param {Bytes} data */
const hexOf = (data) => Array.from(data, (byte) => byte.toString(16).padStart(2, '0')).join(' ');

/** @param {Bytes} data */
function asHex(data) {
  return Array.from({ length: Math.ceil(data.length / 16) }, (_, row) => {
    const part = data.subarray(row * 16, row * 16 + 16);
    const text = String.fromCharCode(...part).replace(/[^ -~]/g, '.');
    return `${(row * 16).toString(16).padStart(4, '0')}  ${hexOf(part).padEnd(47)}  ${text}`;
  }).join('\n');
}

/** The formats that suit a payload, the best first. @param {string} text */
function formatsOf(text) {
  try {
    JSON.parse(text);
    return ['JSON', 'Text', 'Hex'];
  } catch {
    return isBinary(text) ? ['Hex', 'Text'] : ['Text', 'Hex'];
  }
}

/** The start of a payload, for a table. @param {Bytes} data */
export function preview(data) {
  const text = toText(data.subarray(0, 160));
  return data.length ? code(isBinary(text) ? hexOf(data.subarray(0, 32)) : text) : muted('empty');
}

/** The format that the user chose for a message. @type {WeakMap<Message, string>} */
const chosen = new WeakMap();

/** @param {Message} message @param {boolean} [stored] Whether `seq` is a stream's. @returns {HTMLElement} */
export function messageView(message, stored = true) {
  const { subject, reply, seq, time, headers, data } = message;
  const start = data.subarray(0, SHOWN_MAX);
  const text = toText(start);
  const formats = formatsOf(text);
  const format = chosen.get(message) ?? formats[0];
  const choose = (/** @type {string} */ name) => (/** @type {any} */ event) => {
    chosen.set(message, name);
    update(event.target.closest('.message'), [...messageView(message, stored).childNodes]);
  };
  return h('div.message',
    facts([
      ['Subject', code(subject)], ['Reply to', reply && code(reply)], ['Sequence', stored && seq && String(seq)], ['Time', time && moment(time)],
      ...headers.map(([name, value]) => /** @type {[string, Child]} */ ([name, code(value)])),
    ]),
    h('div.toolbar',
      h('div.segments', formats.map((name) =>
        h('button', { type: 'button', 'aria-pressed': String(name === format), onclick: choose(name) }, name))),
      muted(start.length < data.length ? `The first ${bytes(SHOWN_MAX)} of ${bytes(data.length)}` : bytes(data.length)),
      h('button.small', { type: 'button', onclick: () => download(`${subject}.bin`, data) }, 'Download')),
    h(`pre.payload.${format.toLowerCase()}`, format === 'JSON' ? asJson(text) : format === 'Hex' ? asHex(start) : text));
}

/** The text of a payload that can be edited without damage. @param {Bytes} data */
export function editable(data) {
  const text = toText(data);
  return isBinary(`${text} `) || text.includes('\r') ? undefined : text;
}
