// Figures as text.

const exact = new Intl.NumberFormat('en-US');
const rounded = new Intl.NumberFormat('en-US', { notation: 'compact', maximumSignificantDigits: 3 });
/** Stands for a figure that is not known. */
export const NONE = '–';

/** How far the server's clock is ahead of the browser's. */
let skew = 0;

/** @param {number} serverTime */
export function setClock(serverTime) {
  skew = serverTime - Date.now();
}

/** The time on the server's clock. */
export const now = () => Date.now() + skew;

/** @param {Int | undefined} value */
export const number = (value) => (value === undefined ? NONE : exact.format(value));

/** Three digits, such as 1.23M. @param {number} value */
export const short = (value) => rounded.format(value < 10 ? Math.round(value * 10) / 10 : value);

/** @param {Int} value @param {string} one */
export const count = (value, one, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;

/** @param {number | undefined} value */
export const rate = (value) => (value === undefined ? NONE : `${short(value)}/s`);

/** A rate limit of a stream or a connection. @param {Doc} limit */
export const rateLimit = ({ msgs, bytes: size }) =>
  [msgs && `${count(msgs, 'message')}/s`, size && `${bytes(size)}/s`].filter(Boolean).join(' and ');

/** Shortens the ids in a text. A server without a name goes by its id. @param {string} text */
export const brief = (text) => text.replace(/\b(N[A-Z2-7]{7})[A-Z2-7]{48}\b/g, '$1…');

/** What to call the server that serves the page. @param {Doc} varz */
export const homeName = ({ server_name, server_id }) => (server_name === server_id ? 'this server' : server_name);

/** @param {number} share */
export const percent = (share) => `${Math.floor(share * 100)}%`;

/** @param {Int | undefined} value */
export function bytes(value) {
  if (value === undefined) return NONE;
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, Number(value))) / 10));
  const scaled = Number(value) / 1024 ** power;
  return `${Number(scaled.toFixed(power && scaled < 100 ? 1 : 0))} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][power]}`;
}

/** @param {number} milliseconds */
export function duration(milliseconds) {
  /** @type {[string, number][]} */
  const units = [['days', 86_400_000], ['h', 3_600_000], ['min', 60_000]];
  const [unit, size] = units.find(([, size]) => milliseconds >= 2 * size) ?? ['s', 1000];
  return `${number(Math.round(Math.max(0, milliseconds) / size))} ${unit}`;
}

/** A configured duration, exactly. @param {Int} nanoseconds */
export function period(nanoseconds) {
  /** @type {[string, number][]} */
  const units = [['d', 864e11], ['h', 36e11], ['m', 6e10], ['s', 1e9], ['ms', 1e6]];
  const [unit, size] = units.find(([, size]) => BigInt(nanoseconds) % BigInt(size) === 0n) ?? ['ns', 1];
  return `${BigInt(nanoseconds) / BigInt(size)}${unit}`;
}

/** A round trip time of the server, such as 4.226182ms, with few digits. @param {string | undefined} text */
export const roundTrip = (text) => text?.replace(/^([\d.]+)(\D+)$/, (_, value, unit) => `${short(Number(value))} ${unit}`) ?? NONE;

/** @param {string | number | undefined} time */
export function ago(time) {
  const then = new Date(time ?? 0).getTime();
  // The server writes "never" as the year 1.
  return then > 0 ? `${duration(now() - then)} ago` : NONE;
}

/** The local time of day. @param {number} time */
export const clock = (time) => new Date(time).toTimeString().slice(0, 8);

/** The local date and time. @param {string | number} time */
export const moment = (time) => new Date(time).toLocaleString('sv');

/** Reads a quantity such as "10 GiB" or "1.5h". @param {string} text @param {Record<string, number>} units @param {string} example */
function quantity(text, units, example) {
  const [, whole, fraction = '', unit] = text.trim().toLowerCase().match(/^(\d+)(?:\.(\d+))?\s*([a-z]*)$/) ?? [];
  if (!Object.hasOwn(units, unit)) throw new Error(`“${text}” is not ${example}.`);
  return BigInt(whole + fraction) * BigInt(units[unit]) / 10n ** BigInt(fraction.length);
}

/** @param {string} text */
export const parseWhole = (text) => quantity(text.replaceAll(',', '').replace('.', '?'), { '': 1 }, 'a whole number');

/** In nanoseconds. @param {string} text */
export const parsePeriod = (text) =>
  quantity(text, { ns: 1, ms: 1e6, s: 1e9, m: 6e10, h: 36e11, d: 864e11 }, 'a duration such as 30s, 15m, 12h or 7d');

/** A duration as the server writes it, such as 1m2.5s, in milliseconds. @param {string} text */
export function parseElapsed(text) {
  /** @type {Record<string, number>} */
  const units = { h: 36e5, m: 6e4, s: 1e3, ms: 1 };
  return [...text.matchAll(/([\d.]+)([^\d.]+)/g)].reduce((sum, [, value, unit]) => sum + Number(value) * (units[unit] ?? 0), 0);
}

/**
 * The end of a local time such as 2025-03-01 14:30, which is 14:31, or of one such as "15m" ago.
 * @param {string} text
 */
export function parseMoment(text) {
  if (/^[\d.]+\s*(ms|[smhd])$/.test(text)) return now() - Number(parsePeriod(text)) / 1e6;
  const [, day, minute, second, fraction, zone = ''] =
    text.match(/^(\d{4}-\d\d-\d\d)?[ T]?(?:(\d\d:\d\d)(:\d\d)?(\.\d+)?(Z|[+-]\d\d:\d\d)?)?$/) ?? [];
  const start = Date.parse(`${day ?? moment(now()).slice(0, 10)}T${minute ?? '00:00'}${second ?? ''}${fraction ?? ''}${zone}`);
  if (!(day || minute) || Number.isNaN(start)) throw new Error(`“${text}” is no sequence, nor a time such as 14:30, 2025-03-01 14:30:05 or 15m for that long ago.`);
  return start + (fraction ? 1 : second ? 1000 : minute ? 60_000 : 86_400_000);
}

/** @param {string} text */
export const parseBytes = (text) => quantity(text, {
  '': 1, b: 1, kb: 1e3, mb: 1e6, gb: 1e9, tb: 1e12, kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30, tib: 2 ** 40,
}, 'a size such as 512 MiB or 10 GB');
