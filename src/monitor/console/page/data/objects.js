// Object stores, in the format of NATS' clients: chunks, and a description under the object's name.

import { concat, subtle, toBase64Url, toBytes, toText, uniqueName } from '../nats/bytes.js';
import { parse } from '../nats/json.js';
import { token } from '../nats/subjects.js';
import { js } from './jetstream.js';
import { stored } from './messages.js';

const CHUNK = 128 * 1024;
/** An object passes through the tab's memory. */
const SIZE_MAX = 256 * 1024 * 1024;

/** The message that describes an object. @param {string} bucket @param {Doc} object @returns {Outgoing} */
export const description = (bucket, object) =>
  ({ subject: `$O.${bucket}.M.${toBase64Url(toBytes(object.name))}`, headers: [['Nats-Rollup', 'sub']], body: object });

/** @param {Message | undefined} message @returns {Doc | undefined} */
export function objectIn(message) {
  try {
    const object = message && parse(toText(message.data));
    return { ...object, name: object.name.toString(), size: Number(object.size) };
  } catch {
    return undefined;
  }
}

/** @param {Bytes} bytes */
const digestOf = async (bytes) => `SHA-256=${toBase64Url(await subtle('the digest of an object').digest('SHA-256', bytes))}`;

/** @param {number} size */
function checkSize(size) {
  if (size > SIZE_MAX) throw new Error('The console moves objects of up to 256 MiB. Use a client for this one.');
}

/** @param {Session} session @param {{stream: string, name: string}} bucket @param {Doc} object */
export async function readObject(session, { stream, name }, { nuid, size, digest, options }) {
  if (options?.link) throw new Error('This object is a link to another one.');
  checkSize(size);
  const chunks = [];
  for (let seq = 1n, read = 0; read < size;) {
    const chunk = await stored(session, stream, { seq, next_by_subj: `$O.${name}.C.${token(nuid)}` });
    if (!chunk) break;
    chunks.push(chunk.data);
    [seq, read] = [chunk.seq + 1n, read + chunk.data.length];
  }
  const bytes = concat(chunks);
  const [found, expected] = [await digestOf(bytes), `${digest}`].map((text) => text.replace(/=+$/, ''));
  if (found !== expected) throw new Error('The object’s chunks do not match its digest.');
  return bytes;
}

/** @param {Session} session @param {string} bucket @param {string} name @param {File} file */
export async function writeObject(session, bucket, name, file) {
  checkSize(file.size);
  const bytes = new Uint8Array(await file.arrayBuffer());
  const { subject } = description(bucket, { name });
  const old = objectIn(await stored(session, `OBJ_${bucket}`, { last_by_subj: subject }));
  const size = Math.min(CHUNK, (await session.client()).info.max_payload);
  const object = {
    name, bucket, nuid: uniqueName(), size: bytes.length, chunks: Math.ceil(bytes.length / size),
    mtime: new Date().toISOString(), digest: await digestOf(bytes), options: { max_chunk_size: size },
  };
  try {
    for (let at = 0; at < bytes.length; at += size) {
      await session.api({ subject: `$O.${bucket}.C.${object.nuid}`, body: bytes.subarray(at, at + size) });
    }
  } catch (error) {
    await purgeChunks(session, bucket, object).catch(() => {});
    throw error;
  }
  await session.api(description(bucket, object));
  if (old?.nuid) await purgeChunks(session, bucket, old);
}

/** @param {Session} session @param {string} bucket @param {Doc} object */
export const purgeChunks = (session, bucket, { nuid }) =>
  session.api(js('STREAM.PURGE', [`OBJ_${bucket}`], { filter: `$O.${bucket}.C.${token(nuid)}` }));
