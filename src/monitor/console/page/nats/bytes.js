// Conversions between bytes, text and base64.

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/** @param {string} text @returns {Bytes} */
export const toBytes = (text) => encoder.encode(text);

/** @param {Bytes} bytes */
export const toText = (bytes) => decoder.decode(bytes);

/** @param {string} text @returns {Bytes} */
export function fromBase64(text) {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

/** The URL-safe alphabet, with padding. @param {Bytes | ArrayBuffer} bytes */
export function toBase64Url(bytes) {
  const binary = Array.from(new Uint8Array(bytes), (byte) => String.fromCharCode(byte)).join('');
  return btoa(binary).replaceAll('+', '-').replaceAll('/', '_');
}

/** @param {Bytes[]} parts @returns {Bytes} */
export function concat(parts) {
  const all = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  parts.reduce((at, part) => (all.set(part, at), at + part.length), 0);
  return all;
}

/** The browser's cryptography, which it gives only to pages that came with TLS or from this machine. @param {string} what */
export function subtle(what) {
  if (!crypto.subtle) throw new Error(`Browsers allow ${what} only on a page that came by https, or from localhost.`);
  return crypto.subtle;
}

/** A name that is safe as a token of a subject. */
export const uniqueName = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(22)), (byte) => (byte % 36).toString(36)).join('');
