// Client connections, with their rates.

import { parseElapsed } from '../ui/format.js';
import { ask, documents, gather } from './servers.js';
import { growth } from './trends.js';

/** An account's user cannot know how many servers will answer, unless all say so themselves. */
const ACCOUNT_WAIT = 700;
/** The time over which the pauses of a connection count. */
const PAUSES_SPAN = 60_000;

/**
 * @param {Session} session
 * @param {Doc} options Those of CONNZ. Its `limit` holds for each server.
 * @returns {Promise<{rows: Connection[], total: number}>}
 */
export function connections(session, options) {
  const body = { auth: true, ...options };
  return session.cache.get(`connections ${JSON.stringify(body)}`, async () => {
    const answers = await (session.mode === 'account' ? ofAccount(session, body) : ask(session, 'connz', body));
    const rows = answers.flatMap(({ server, data }) => (data.connections ?? []).map((/** @type {Doc} */ entry) => {
      const [inRate, outRate] = ['in_msgs', 'out_msgs'].map((counter) => {
        const key = [counter, data.server_id, entry.cid];
        if (!entry.stop) session.trends.add(key, Date.parse(data.now), entry[counter]);
        return entry.stop ? undefined : session.trends.rate(key);
      });
      return { ...entry, server, serverId: data.server_id, inRate, outRate, slowed: slowed(session, data, entry) };
    }));
    return { rows, total: answers.reduce((sum, { data }) => sum + data.total, 0) };
  }, ({ rows }) => rows.length * 5);
}

/** The share of the recent time for which rate limits have paused a connection. @param {Session} session @param {Doc} connz @param {Doc} entry */
function slowed({ trends }, { server_id, now }, { cid, start, stop, publish_rate }) {
  if (!publish_rate || stop) return 0;
  const [key, time, paused] = [['paused', server_id, cid], Date.parse(now), parseElapsed(publish_rate.paused)];
  trends.add(key, time, paused);
  const recent = growth(trends.points(key), PAUSES_SPAN);
  // Until the tab has watched for long enough, the connection's whole life counts too.
  const ever = recent.time < PAUSES_SPAN / 2 ? paused / Math.max(1, time - Date.parse(start)) : 0;
  return Math.min(1, Math.max(ever, recent.by / Math.max(1, recent.time)));
}

/** @param {Session} session @param {Doc} body */
async function ofAccount(session, body) {
  const { cluster, gateway, leaf } = session.home;
  const alone = !cluster?.name && !gateway?.name && !leaf?.port;
  const request = { subject: '$SYS.REQ.ACCOUNT.PING.CONNZ', body };
  const round = (/** @type {number} */ timeout) => gather(session, request, timeout, () => alone);
  // A busy server gets more time if nobody has answered at all.
  return documents(await round(ACCOUNT_WAIT).catch(() => round(8 * ACCOUNT_WAIT)));
}

/** What people call a connection. @param {Doc} connection @returns {string} */
export const nameOf = ({ name, mqtt_client, cid }) => name || mqtt_client || `cid ${cid}`;
