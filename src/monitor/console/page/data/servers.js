// The servers and their monitoring documents. A user of the system account asks all of them, with
// upstream's requests; others get the monitoring port of the server that serves the page.

import { toText } from '../nats/bytes.js';
import { parse } from '../nats/json.js';
import { setClock } from '../ui/format.js';
import { ApiError, http } from './session.js';

/** A server that takes longer for its statistics counts as silent. */
const SILENCE = 3000;
/** A server that no other one names is forgotten after this long. */
const FORGET = 15 * 60_000;
/** The options whose names differ as parameters of the monitoring port. @type {Doc} */
const PARAMETERS = { account: 'acc', consumer: 'consumers', subscriptions: 'subs', consumer_limit: 'consumer-limit', consumer_from: 'consumer-from' };
/** The figures of VARZ that have a chart. */
const CHARTED = ['in_msgs', 'out_msgs', 'in_bytes', 'out_bytes', 'connections', 'mem', 'cpu'];

/** @typedef {{server: string, data: Doc}} Answer */

/**
 * Asks for a document, such as `jsz`.
 * @param {Session} session @param {string} name @param {Doc} [options] With `server_name`, only that server is asked.
 * @param {number} [extra] Further milliseconds that a long document may take.
 * @returns {Promise<Answer[]>}
 */
export async function ask(session, name, options = {}, extra = 0) {
  if (session.mode !== 'system') {
    const query = new URLSearchParams(Object.entries(options).map(([option, value]) =>
      [PARAMETERS[option] ?? option, option === 'state' ? ['open', 'closed', 'all'][value] : value]));
    return [{ server: session.home.server_name, data: await http(`../${name}?${query}`) }];
  }
  const awaited = new Set(options.server_name ? [options.server_name] : await answering(session));
  const request = { subject: `$SYS.REQ.SERVER.PING.${name.toUpperCase()}`, body: { ...options, exact_match: true } };
  return documents(await gather(session, request, 2 * SILENCE + extra, (all) =>
    awaited.delete(all[all.length - 1].server.name) && !awaited.size));
}

/** The names of the servers that `ask` reaches. @param {Session} session @returns {Promise<string[]>} */
export const answering = async (session) =>
  (session.mode === 'system' ? (await rollCall(session)).map(({ server }) => server.name) : [session.home.server_name]);

/** Like `ask`, from the cache. @param {Session} session @param {string} name @param {Doc} [options] */
export const recent = (session, name, options = {}, rest = 0) =>
  session.cache.get(name + JSON.stringify(options), () => ask(session, name, options), () => rest);

/**
 * Collects the servers' answers to one request.
 * @param {Session} session @param {Outgoing} request @param {number} timeout @param {(all: Doc[]) => boolean} enough
 */
export async function gather(session, request, timeout, enough) {
  /** @type {Doc[]} */
  const all = [];
  const client = await session.clientFor(request);
  await client.gather(request, ({ data }) => all.push(parse(toText(data))) > 0 && enough(all), timeout);
  if (!all.length) throw new Error(`No server answers ${request.subject}.`);
  return all;
}

/** The documents in the answers; an error if no server has one. @param {Doc[]} answers @returns {Answer[]} */
export function documents(answers) {
  const found = answers.filter(({ data }) => data).map(({ server, data }) => ({ server: server.name, data }));
  if (!found.length) throw new ApiError(answers[0].error ?? { description: 'no document' });
  return found;
}

/** Finds out which servers answer. Each tells how many it believes there are. @param {Session} session */
function rollCall(session) {
  const complete = (/** @type {Doc[]} */ all) => all.every(({ statsz }) =>
    all.length >= statsz.active_servers && (statsz.routes ?? []).every((/** @type {Doc} */ route) =>
      all.some(({ server }) => server.name === route.name)));
  return session.cache.get('roll call', () =>
    gather(session, { subject: '$SYS.REQ.SERVER.PING' }, SILENCE, complete));
}

/** All known servers, by name. @param {Session} session @returns {Promise<Server[]>} */
export function servers(session) {
  return session.cache.get('servers', async () => {
    const [varz, routez] = await Promise.all([ask(session, 'varz'), ask(session, 'routez')]);
    const known = session.servers;
    const absent = session.mode === 'system' ? 'silent' : 'unasked';
    for (const [name, server] of known) {
      if ((server.heard ?? 0) < Date.now() - FORGET) known.delete(name);
      else known.set(name, { ...server, state: absent, routes: [] });
    }
    for (const { server: name, data } of varz) {
      const routes = routez.find(({ server }) => server === name)?.data.routes ?? [];
      note(session, name, data, routes);
      const peers = (data.jetstream?.meta?.replicas ?? []).map((/** @type {Doc} */ peer) => peer.name);
      // The meta group of a supercluster spans its clusters.
      const home = data.cluster?.name ?? '';
      for (const peer of [...routes.map((/** @type {Doc} */ route) => route.remote_name), ...peers]) {
        const routed = routes.some((/** @type {Doc} */ route) => route.remote_name === peer);
        const cluster = routed || !data.gateway?.name ? home : '';
        if (peer) known.set(peer, { name: peer, cluster, state: absent, routes: [], ...known.get(peer), heard: Date.now() });
      }
    }
    const own = known.get(session.home.server_name);
    for (const server of known.values()) {
      const routed = own?.routes.some((route) => route.remote_name === server.name);
      server.unrouted = server.state === 'unasked' && server.cluster === own?.cluster && !routed && !own.varz?.leafnodes;
    }
    return [...known.values()].sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  });
}

/** @param {Session} session @param {string} name @param {Doc} varz @param {Doc[]} routes */
function note(session, name, varz, routes) {
  const before = session.servers.get(name);
  const restarted = before?.restarted || Boolean(before?.varz && before.varz.start !== varz.start);
  const cluster = varz.cluster?.name ?? '';
  session.servers.set(name, { name, cluster, state: 'up', varz, routes, heard: Date.now(), restarted });
  const time = Date.parse(varz.now);
  if (name === session.home.server_name) setClock(time);
  for (const figure of CHARTED) session.trends.add([figure, name], time, varz[figure]);
  session.trends.add(['storage', name], time, varz.jetstream?.stats?.storage ?? 0);
}

/** The meta group as its leader sees it, or else as any server does. @param {Server[]} all @returns {Doc | undefined} */
export function metaGroup(all) {
  const views = all.filter(({ state, varz }) => state === 'up' && varz?.jetstream?.meta);
  const view = views.find(({ name, varz }) => varz?.jetstream.meta.leader === name) ?? views[0];
  const meta = view?.varz?.jetstream.meta;
  const silent = all.some(({ name, state }) => name === meta?.leader && state === 'silent');
  return silent ? { ...meta, leader: '' } : meta;
}

/**
 * A server's figures over time: an hour for the server that serves the page, and otherwise what
 * this tab has seen.
 * @param {Session} session @param {string} name @returns {Promise<(figure: string) => Point[]>}
 */
export async function history(session, name) {
  if (name !== session.home.server_name) return (figure) => session.trends.points([figure, name]);
  const samples = await session.cache.get('history', async () => {
    const newer = await http(`history?after=${hour.at(-1)?.time ?? 0}`);
    const start = (newer.at(-1)?.time ?? 0) - 3_600_000;
    return (hour = [...hour, ...newer].filter(({ time }) => time >= start));
  });
  return (figure) => samples.map((sample) => [sample.time, Number(sample[figure])]);
}

/** @type {Doc[]} */
let hour = [];
