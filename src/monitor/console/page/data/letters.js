// Dead letters: the messages that a consumer gave up, as `ext.dead_letter` stores them, or as advisories name them.

import { toText } from '../nats/bytes.js';
import { parse } from '../nats/json.js';
import { permits } from '../nats/subjects.js';
import { js } from './jetstream.js';
import { newest, subjects } from './messages.js';

export const ADVISORIES = ['MAX_DELIVERIES', 'MSG_TERMINATED'].map((name) => `$JS.EVENT.ADVISORY.CONSUMER.${name}`);
/** The most advisories that a tab hears before it asks again, and that it keeps. */
const HEARD_MAX = 1000;
export const KEPT_READ = 25;

/** @param {string} cause A value of `ext.dead_letter`. @param {string} [text] What followed +TERM. */
export const whyOf = (cause, text) => (cause === 'max_deliver' ? 'Out of deliveries' : `Terminated${text ? `: ${text}` : ''}`);

/** Listens for advisories, unless the session does so already. @param {Session} session */
export async function hearLetters(session) {
  const allowed = ADVISORIES.every((prefix) => permits(session.user.permissions?.subscribe, `${prefix}.*.*`));
  if (session.mode !== 'account' || session.hearsLetters || !allowed) return;
  const client = await session.client();
  if (session.hearsLetters) return;
  session.hearsLetters = true;
  let heard = 0;
  const end = () => {
    stops.forEach((stop) => stop());
    session.hearsLetters = false;
  };
  const take = (/** @type {Message} */ message) => {
    session.letters = [...letterIn(message), ...session.letters].slice(0, HEARD_MAX);
    if (++heard === HEARD_MAX) end();
  };
  // A subscription that is refused is not tried again.
  const fail = () => client.closed && end();
  const stops = ADVISORIES.map((prefix) => client.subscribe({ subject: `${prefix}.*.*`, take, fail }, HEARD_MAX));
}

/** Any user of the account can publish on these subjects, so an advisory is checked. @param {Message} message @returns {Doc[]} */
function letterIn({ subject, data }) {
  try {
    const { id, timestamp, stream_seq, deliveries, reason } = parse(toText(data));
    const [kind, stream, consumer] = subject.split('.').slice(4);
    const cause = kind === 'MAX_DELIVERIES' ? 'max_deliver' : 'term';
    const time = Date.parse(timestamp);
    return [{ id: String(id), stream, consumer, cause, why: whyOf(cause, reason), time, seq: BigInt(stream_seq), deliveries: Number(deliveries) }];
  } catch {
    return [];
  }
}

/** The newest letters of a consumer in the streams that keep advisories, and those streams. @param {Session} session @param {Asset} consumer */
export async function keptLetters(session, { stream, name }) {
  const found = await Promise.all(ADVISORIES.map(async (prefix) => {
    const subject = `${prefix}.${stream}.${name}`;
    /** @type {string[]} */
    const keepers = (await session.api(js('STREAM.NAMES', [], { subject }))).streams ?? [];
    return { keepers, messages: keepers.length ? await newest(session, keepers[0], subject, KEPT_READ) : [] };
  }));
  const keepers = [...new Set(found.flatMap((one) => one.keepers))];
  return { keepers, letters: found.flatMap(({ messages }) => messages.flatMap(letterIn)) };
}

/**
 * A page of the letters that a consumer has stored, newest first.
 * @param {Session} session @param {Asset} consumer @param {number} count
 * @param {string} [wanted] One of the streams that take them. @param {bigint} [below]
 */
export function storedLetters(session, { stream, name }, count, wanted, below) {
  const subject = `$DLQ.${stream}.${name}.>`;
  return session.cache.get(`letters ${subject} ${wanted} ${below}`, async () => {
    /** @type {string[]} */
    const keepers = (await session.api(js('STREAM.NAMES', [], { subject }))).streams ?? [];
    const keeper = keepers.find((one) => one === wanted) ?? keepers.at(0);
    if (!keeper) return { keepers, keeper, total: 0, listed: 0, page: [] };
    const { rows } = await subjects(session, keeper, subject);
    const total = rows.reduce((sum, [, letters]) => sum + Number(letters), 0);
    return { keepers, keeper, total, listed: rows.length, page: total ? await newest(session, keeper, subject, count, below) : [] };
  }, ({ page, listed }) => 200 * page.length + listed);
}

/**
 * Asks until the server has sent all letters again. Returns how many it has sent, and how many remain.
 * @param {Session} session @param {Outgoing} request
 */
export async function replayAll(session, request) {
  let { replayed, remaining } = await session.api(request);
  // Messages that fail again become new letters, which must not keep this going.
  const total = replayed + remaining;
  for (let last = replayed; last > 0 && remaining > 0 && replayed < total; replayed += last) {
    ({ replayed: last, remaining } = await session.api(request));
  }
  return { replayed, remaining };
}
