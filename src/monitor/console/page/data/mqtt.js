// MQTT in its own terms, from the streams in which the servers keep its state.

import { toBytes, toText } from '../nats/bytes.js';
import { parse } from '../nats/json.js';
import { stored, subjects } from './messages.js';

export const [SESSIONS, MESSAGES, RETAINED] = ['$MQTT_sess', '$MQTT_msgs', '$MQTT_rmsgs'];
/** The most sessions that are read. */
export const SESSIONS_MAX = 2000;
const STEP = 25;
/** The pause after reading the sessions, in milliseconds for each. */
const REST_PER_SESSION = 100;
/** The expiry of a session that lasts for good. */
const NEVER = 2 ** 32 - 1;
/** @type {Record<string, string>} */
const TOKENS = { '*': '+', '>': '#', '/': '', '/2A': '*', '/3E': '>' };

/** The topic or topic filter of a subject. @param {string} subject */
export const topicOf = (subject) => subject.split('.').map((token) =>
  (Object.hasOwn(TOKENS, token) ? TOKENS[token] : token.replace(/\/(\/|20)/g, (_, code) => (code === '/' ? '.' : ' ')))).join('/');

/**
 * @typedef {object} Device A client id, with its session.
 * @property {string} id
 * @property {{topic: string, qos?: number, consumers: string[]}[]} filters
 * @property {number} [expiry] For how long the session outlasts its connection, in milliseconds.
 * @property {number} [left] When the client left; only MQTT 5 notes that.
 */

/** Clients can write these records, so one that cannot be read is left out. @param {Message | undefined} message @returns {Device[]} */
function deviceIn(message) {
  try {
    const { id, clean, subs, cons, v5 } = parse(toText(message?.data ?? toBytes('')));
    // A filter that ends in # also matches the level above, which has a consumer of its own.
    const consumersOf = (/** @type {string} */ subject) => [subject, subject.replace(/\.>$/, ' fwc')]
      .filter((key, at, all) => all.indexOf(key) === at && cons?.[key]).map((key) => String(cons[key].durable_name));
    const filters = [
      ...Object.entries(subs ?? {}).map(([subject, qos]) => ({ topic: topicOf(subject), qos: Number(qos), consumers: consumersOf(subject) })),
      ...(v5?.shared ?? []).map((/** @type {Doc} */ { name, subject, options }) =>
        ({ topic: `$share/${name}/${topicOf(subject)}`, qos: Number(options?.qos ?? 0), consumers: [] })),
    ];
    const seconds = Number(v5?.expiry ?? (clean ? 0 : NEVER));
    return [{ id: id.toString(), filters, expiry: seconds === NEVER ? Infinity : seconds * 1000, left: Number(v5?.left) || undefined }];
  } catch {
    return [];
  }
}

/**
 * The filters of a connection, from its subscriptions.
 * @param {string[]} subscriptions @param {Asset[]} queues The consumers of messages, if their names are wanted. @returns {Device['filters']}
 */
export function filtersIn(subscriptions, queues = []) {
  const own = queues.filter(({ info }) => subscriptions.includes(info.config.deliver_subject));
  return subscriptions.filter((subject) => !subject.startsWith('$MQTT.') && !subscriptions.includes(`${subject}.>`)).map((subject) => {
    const copies = [subject, subject.replace(/\.>$/, '')].map((part) => `$MQTT.msgs.${part}`);
    return { topic: topicOf(subject), consumers: own.filter(({ info }) => copies.includes(info.config.filter_subject)).map(({ name }) => name) };
  });
}

/** The stored sessions, up to a limit, and the subjects of all. @param {Session} session */
export function devices(session) {
  return session.cache.get('mqtt sessions', async () => {
    // Wills and the members of shared subscriptions are in this stream too.
    const all = (await subjects(session, SESSIONS, '$MQTT.sess.>')).rows.map(([subject]) => subject).filter((subject) => !/\.\$(will\.|MQTT_share_)/.test(subject));
    /** @type {Device[]} */
    const rows = [];
    for (let at = 0; at < Math.min(all.length, SESSIONS_MAX); at += STEP) {
      const records = await Promise.all(all.slice(at, at + STEP).map((last_by_subj) => stored(session, SESSIONS, { last_by_subj })));
      rows.push(...records.flatMap(deviceIn));
    }
    return { rows, subjects: all };
  }, ({ rows }) => rows.length * REST_PER_SESSION);
}

/** The session of a client id, whose subject ends in the id's hash. @param {Session} session @param {string[]} all The subjects of all. @param {string} id */
export async function device(session, all, id) {
  const digits = '0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz';
  const digest = new Uint8Array(await crypto.subtle?.digest('SHA-256', toBytes(id)) ?? []);
  const hash = Array.from(digest.subarray(0, 8), (byte) => digits[byte % 62]).join('');
  const last_by_subj = all.find((subject) => subject.endsWith(`.${hash}`));
  return last_by_subj ? deviceIn(await stored(session, SESSIONS, { last_by_subj })) : [];
}
