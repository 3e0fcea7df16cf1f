// JSON with exact integers. Sequences have 64 bits, and JavaScript's numbers only 53.

/** Marks an integer that passes as a string. No document can hold it, as nobody can guess it. */
const MARK = `int${crypto.getRandomValues(new Uint32Array(4)).join('')}:`;
const LONG_INTEGER = /([:,[]\s*)(-?\d{16,})(?![\d.eE])/g;

/**
 * Parses JSON. Integers beyond 2^53 become bigints. The search for them ends at the last one, since
 * a long JSZ has some in its head.
 * @param {string} text @returns {any}
 */
export function parse(text) {
  let [at, quoted, marks] = [0, false, 0];
  const marked = text.replace(LONG_INTEGER, (found, lead, digits, index) => {
    for (; at < index; at++) {
      if (text[at] === '\\') at++;
      else if (text[at] === '"') quoted = !quoted;
    }
    if (quoted || Number.isSafeInteger(Number(digits))) return found;
    marks++;
    return `${lead}"${MARK}${digits}"`;
  });
  const revive = (/** @type {any} */ value) => {
    if (typeof value === 'string' && value.startsWith(MARK)) {
      marks--;
      return BigInt(value.slice(MARK.length));
    }
    if (typeof value === 'object') for (const key in value) if (marks) value[key] = revive(value[key]);
    return value;
  };
  return revive(JSON.parse(marked));
}

/** @param {unknown} value @param {number} [indent] */
export function stringify(value, indent) {
  const text = JSON.stringify(value, (_, v) => (typeof v === 'bigint' ? MARK + v : v), indent);
  return text.replace(new RegExp(`"${MARK}(-?\\d+)"`, 'g'), '$1');
}
