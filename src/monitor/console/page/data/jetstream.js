// Streams and consumers. A user of an account asks JetStream's API; others get JSZ.

import { token } from '../nats/subjects.js';
import { answering, ask, servers } from './servers.js';
import { ApiError } from './session.js';

/**
 * The pause after reading a list, in milliseconds for each entry. It keeps the cost of a tab the
 * same for any number of them: 10,000 consumers are read every five minutes.
 */
const REST_PER_ENTRY = 30;
/** How many consumers one JSZ holds. */
const JSZ_PAGE = 500;
/** JetStream is off for the server, or for the account. */
const NOT_ENABLED = [10076, 10039];

/** A request to JetStream's API. @param {string} api @param {string[]} names @param {Doc} [body] @returns {Outgoing} */
export const js = (api, names, body) => ({ subject: ['$JS.API', api, ...names.map(token)].join('.'), body });

/** The key of a figure of a stream or consumer among the trends. @param {string} figure @param {Asset} asset */
export const trendKey = (figure, { account, stream, name }) => [figure, account, stream, name];

/** Whether a stream, or the stream of a consumer, holds the state of MQTT. @param {Asset} asset */
export const isMqtt = ({ stream }) => stream.startsWith('$MQTT_');

/** The messages that a stream's rate limit has kept out, or whose dead letters a consumer has missed. @param {Asset} asset */
export const lostBy = ({ info: { ext } }) =>
  (ext?.rate ? Number(ext.rate.refused) + Number(ext.rate.dropped) : Number(ext?.dead_letter?.missed ?? 0));

/** What streams sort by: the server's own, such as MQTT's, come last. @param {Asset} stream */
export const orderOf = ({ name }) => `${Number(name.startsWith('$'))} ${name}`;

/** @param {Session} session @returns {Promise<{rows: Asset[], accounts: Account[]}>} */
export function streams(session) {
  return session.cache.get('streams', async () => {
    const found = await (session.mode === 'account' ? streamsByApi(session) : streamsByJsz(session));
    found.rows.sort((a, b) => orderOf(a).localeCompare(orderOf(b)));
    found.rows.forEach((row) => noteStream(session, row));
    return found;
  }, ({ rows }) => rows.length * REST_PER_ENTRY);
}

/** @param {Session} session */
async function streamsByApi(session) {
  /** @type {Asset[]} */
  const rows = [];
  /** @type {Doc} */
  let info;
  try {
    info = await session.api(js('INFO', []));
  } catch (error) {
    const off = error instanceof ApiError ? NOT_ENABLED.includes(error.code) : /Nobody listens/.test(`${error}`);
    if (off) return { rows, accounts: [] };
    throw error;
  }
  for await (const page of pages(session, '')) rows.push(...page);
  const usage = Object.entries(info.tiers ?? { '': info }).flatMap(([tier, { storage, memory, limits }]) =>
    usageOf(tier, [storage, limits.max_storage], [memory, limits.max_memory]));
  return { rows, accounts: [{ id: session.account, name: session.user.account_name ?? session.account, usage }] };
}

/** @param {string} tier @param {Int[]} disk @param {Int[]} memory Used bytes, and the limit. */
function usageOf(tier, disk, memory) {
  // The usage of a tier such as R3 counts all replicas, and its limit only one.
  const replicas = Number(tier.slice(1)) || 1;
  return Object.entries({ disk, memory }).map(([what, [used, limit]]) =>
    // JSZ gives "unlimited" as 2^64 - 1, and 0 for an account with tiers.
    ({ what: `${tier} ${what}`.trim(), used: Number(used) / replicas, limit: typeof limit === 'bigint' ? -1 : limit }));
}

/** Lists the streams, or the consumers of `stream`. @param {Session} session @param {string} stream */
async function* pages(session, stream) {
  const { account } = session;
  for (let offset = 0, total = 1; offset < total;) {
    const page = await session.api(stream ? js('CONSUMER.LIST', [stream], { offset }) : js('STREAM.LIST', [], { offset }));
    /** @type {Asset[]} */
    const answered = (page.streams ?? page.consumers ?? []).map((/** @type {Doc} */ info) => ofInfo(account, info));
    const missing = new Set([...page.missing ?? [], ...Object.keys(page.offline ?? {})]);
    yield [...answered, ...[...missing].map((name) => unanswered(account, stream || name, name))];
    offset += page.limit || Infinity;
    total = page.total;
  }
}

/** @param {string} account @param {Doc} info The API's info of a stream or consumer. @returns {Asset} */
function ofInfo(account, info) {
  const name = info.name ?? info.config.name;
  const source = info.cluster && !info.cluster.leader ? 'leaderless' : 'leader';
  return { account, name, stream: info.stream_name ?? name, info: { ...info, config: info.config ?? {} }, source };
}

/** @param {string} account @param {string} stream @param {string} name @returns {Asset} */
const unanswered = (account, stream, name) =>
  ({ account, stream, name, info: { config: {}, state: {} }, source: 'leaderless' });

/** The streams that each session has seen last. @type {WeakMap<Session, Asset[]>} */
const seen = new WeakMap();

/** @param {Session} session */
async function streamsByJsz(session) {
  const answers = await ask(session, 'jsz', { accounts: true, streams: true, config: true, limit: 1_000_000 });
  /** @type {Map<string, Account>} */
  const accounts = new Map();
  for (const account of answers.flatMap(({ data }) => data.account_details ?? [])) {
    const usage = usageOf('', [account.storage, account.reserved_storage], [account.memory, account.reserved_memory]);
    accounts.set(account.id, { id: account.id, name: account.name, usage });
  }
  const reports = [...assetsIn(session, answers, (stream) => [stream])];
  const best = byLeaders(reports);
  // Upstream's server counts only the consumers of which it has a replica.
  for (const report of reports) {
    const { state } = best.get(trendKey('', report).join(' '))?.info ?? report.info;
    state.consumer_count = Math.max(state.consumer_count ?? 0, report.info.state.consumer_count ?? 0);
  }
  const rows = [...best.values()];
  // No server reports a stream whose only server is silent.
  const silent = (await servers(session)).filter(({ state }) => state === 'silent').map(({ name }) => name);
  const gone = (seen.get(session) ?? []).filter((old) => silent.includes(old.info.cluster?.leader)
    && !rows.some(({ account, name }) => account === old.account && name === old.name));
  rows.push(...gone.map((old) => /** @type {Asset} */ ({ ...old, source: 'leaderless' })));
  seen.set(session, rows);
  return { rows, accounts: [...accounts.values()] };
}

/** The streams or consumers in answers to JSZ. @param {Session} session @param {{server: string, data: Doc}[]} answers @param {(stream: Doc) => Doc[]} infosOf */
function* assetsIn(session, answers, infosOf) {
  for (const { server, data } of answers) {
    for (const account of data.account_details ?? []) {
      for (const info of (account.stream_detail ?? []).flatMap(infosOf)) {
        const asset = ofInfo(account.id, { ts: data.now, ...info });
        const leader = info.cluster?.leader;
        if (leader && leader !== server) {
          const silent = session.servers.get(leader)?.state === 'silent';
          asset.source = silent ? 'leaderless' : 'follower';
          // A follower lists only the others.
          const others = (info.cluster.replicas ?? []).filter((/** @type {Doc} */ peer) => peer.name !== server);
          info.cluster.replicas = [{ name: server }, ...others];
        }
        yield asset;
      }
    }
  }
}

/**
 * Keeps one report of each stream or consumer: its leader's, since only that has all figures.
 * @param {Iterable<Asset>} reports @param {Map<string, Asset>} best
 */
function byLeaders(reports, best = new Map()) {
  for (const asset of reports) {
    const key = trendKey('', asset).join(' ');
    if (asset.source === 'leader' || !best.has(key)) best.set(key, asset);
  }
  return best;
}

/** @typedef {{account: string, stream?: string, consumer?: string}} Scope */

/** Whether a consumer is in a scope. @param {Scope} scope @param {Asset} row */
const holds = ({ account, stream, consumer }, row) =>
  row.account === account && row.stream === (stream ?? row.stream) && row.name === (consumer ?? row.name);

/**
 * All consumers, or those in `scope`. While they are first read, `complete` is false and `rows` has some of them.
 * @param {Session} session @param {Scope} [scope] @returns {Promise<{rows: Asset[], total: number, complete: boolean}>}
 */
export async function consumers(session, scope) {
  if (scope && session.lacksPages) {
    const { rows, complete } = await consumers(session);
    const own = rows.filter((row) => holds(scope, row));
    return { rows: own, total: complete ? own.length : await expected(session, scope), complete };
  }
  return session.cache.get(`consumers ${JSON.stringify(scope)}`, async (progress) => {
    const total = await expected(session, scope);
    const best = new Map();
    for (const one of scope ? [scope] : await scopesOf(session)) {
      await (session.mode === 'account' ? consumersByApi : consumersByJsz)(session, one, total, (part) => {
        const own = part.filter((row) => holds(one, row));
        own.forEach((row) => noteConsumer(session, row));
        progress({ rows: [...byLeaders(own, best).values()], total, complete: false });
      });
    }
    return { rows: [...best.values()], total: best.size, complete: true };
  }, ({ total }) => total * REST_PER_ENTRY);
}

/** How many consumers the streams say they have. @param {Session} session @param {Scope} [scope] */
async function expected(session, scope) {
  const own = (await streams(session)).rows.filter((row) => !scope || (row.account === scope.account && row.name === scope.stream));
  return own.reduce((sum, { info }) => sum + (info.state.consumer_count ?? 0), 0);
}

/** The parts in which all consumers are read: the API lists a stream, and JSZ an account. @param {Session} session @returns {Promise<Scope[]>} */
async function scopesOf(session) {
  const having = (await streams(session)).rows.filter(({ info }) => info.state.consumer_count);
  return session.mode === 'account' ? having.map(({ account, stream }) => ({ account, stream }))
    : [...new Set(having.map(({ account }) => account))].map((account) => ({ account }));
}

/** @typedef {(session: Session, scope: Scope, total: number, take: (part: Asset[]) => void) => Promise<void>} Reader */

/** @type {Reader} */
async function consumersByApi(session, { stream = '' }, _, take) {
  try {
    for await (const page of pages(session, stream)) take(page);
  } catch (error) {
    // The stream was deleted meanwhile.
    if (!(error instanceof ApiError && error.code === 10059)) throw error;
  }
}

/** Each server is read at its own pace. Upstream's ignores the page, and gives the whole account. @type {Reader} */
async function consumersByJsz(session, { account, stream, consumer }, total, take) {
  const prefix = stream ? `${stream}.` : '';
  const options = { account, streams: true, consumer: true, config: true, consumer_limit: consumer ? 1 : JSZ_PAGE };
  const read = async (/** @type {string} */ server_name) => {
    let from = prefix + (consumer ?? '');
    do {
      const answers = await ask(session, 'jsz', { ...options, server_name, consumer_from: from }, 3 * total);
      const [detail] = answers.find(({ server }) => server === server_name)?.data.account_details ?? [];
      if (detail && detail.next_consumer === undefined) session.lacksPages = true;
      take([...assetsIn(session, answers, (one) => one.consumer_detail ?? [])]);
      from = detail?.next_consumer;
      // biome-ignore lint/complexity/useOptionalChain: an empty name must end the loop
    } while (from && from.startsWith(prefix) && !consumer);
  };
  const reads = (await answering(session)).map(read);
  // A server that has just gone hides no other's consumers.
  await Promise.allSettled(reads);
  await Promise.any(reads).catch(({ errors }) => Promise.reject(errors[0]));
}

/** One stream. @param {Session} session @param {string} account @param {string} name */
export async function stream(session, account, name) {
  if (session.mode !== 'account') return among((await streams(session)).rows, account, name, name);
  return noteStream(session, await askInfo(session, account, js('STREAM.INFO', [name])));
}

/** One consumer. @param {Session} session @param {string} account @param {string} stream @param {string} name */
export async function consumer(session, account, stream, name) {
  if (session.mode === 'account') {
    return noteConsumer(session, await askInfo(session, account, js('CONSUMER.INFO', [stream, name])));
  }
  const { rows, complete } = await consumers(session, { account, stream, consumer: name });
  return complete ? among(rows, account, stream, name) : rows[0];
}

/** @param {Session} session @param {string} account @param {Outgoing} request */
async function askInfo(session, account, request) {
  if (account !== session.account && account !== '-') {
    const own = session.account === '-' ? 'this user may not ask for its own' : `you are a user of ${session.account}`;
    throw new Error(`This belongs to the account ${account}, and ${own}.`);
  }
  return ofInfo(account, await session.cache.get(request.subject, () => session.api(request)));
}

/** @param {Asset[]} rows @param {string} account @param {string} stream @param {string} name */
function among(rows, account, stream, name) {
  const found = rows.find((row) => row.account === account && row.stream === stream && row.name === name);
  if (found) return found;
  throw new Error(`No server that could be asked has ${name} in the account ${account}.`);
}

/** @param {Session} session @param {Asset} row */
function noteStream(session, row) {
  const { ts, state } = row.info;
  if (row.source === 'leaderless') return row;
  // The low bits are enough for a rate, and exact as a number.
  session.trends.add(trendKey('stored', row), Date.parse(ts), BigInt.asUintN(52, BigInt(state.last_seq)));
  if (row.info.ext) session.trends.add(trendKey('lost', row), Date.parse(ts), lostBy(row));
  return row;
}

/** @param {Session} session @param {Asset} row */
function noteConsumer(session, row) {
  const { ts, num_pending, num_ack_pending, delivered } = row.info;
  if (row.source !== 'leader') return row;
  session.trends.add(trendKey('backlog', row), Date.parse(ts), Number(num_pending) + num_ack_pending);
  session.trends.add(trendKey('delivered', row), Date.parse(ts), delivered.consumer_seq);
  if (row.info.ext) session.trends.add(trendKey('lost', row), Date.parse(ts), lostBy(row));
  return row;
}
