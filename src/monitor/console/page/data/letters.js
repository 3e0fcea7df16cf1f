// Dead letters: the advisories of messages that a consumer gave up.

import { toText } from '../nats/bytes.js';
import { parse } from '../nats/json.js';
import { permits } from '../nats/subjects.js';
import { js } from './jetstream.js';
import { newest } from './messages.js';

export const ADVISORIES = ['MAX_DELIVERIES', 'MSG_TERMINATED'].map((name) => `$JS.EVENT.ADVISORY.CONSUMER.${name}`);
/** The most advisories that a tab hears before it asks again, and that it keeps. */
const HEARD_MAX = 1000;
export const KEPT_READ = 25;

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
    const why = kind === 'MAX_DELIVERIES' ? 'Out of deliveries' : `Terminated${reason ? `: ${reason}` : ''}`;
    const time = Date.parse(timestamp);
    return [{ id: String(id), stream, consumer, why, time, seq: BigInt(stream_seq), deliveries: Number(deliveries) }];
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
