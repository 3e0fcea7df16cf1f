// JSON with exact integers. Sequences have 64 bits, and JavaScript's numbers only 53.

/** Marks an integer that passes as a string. No document can hold it, as nobody can guess it. */
const MARK = `int${crypto.getRandomValues(new Uint32Array(4)).join('')}:`;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Parses JSON. Integers beyond 2^53 become bigints. @param {string} text @returns {any} */
export function parse(text) {
  if (!/[:,[]\s*-?\d{16}/.test(text)) return JSON.parse(text);
  const marked = text.replace(STRING_OR_NUMBER, (token) =>
    /^-?\d{16,}$/.test(token) && !Number.isSafeInteger(Number(token)) ? `"${MARK}${token}"` : token);
  if (marked.length === text.length) return JSON.parse(text);
  return JSON.parse(marked, (_, value) =>
    typeof value === 'string' && value.startsWith(MARK) ? BigInt(value.slice(MARK.length)) : value);
}

/** @param {unknown} value @param {number} [indent] */
export function stringify(value, indent) {
  const text = JSON.stringify(value, (_, v) => (typeof v === 'bigint' ? MARK + v : v), indent);
  return text.replace(new RegExp(`"${MARK}(-?\\d+)"`, 'g'), '$1');
}
