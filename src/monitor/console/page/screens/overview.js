// The overview: what is wrong and what to do, then the key figures.

import { pause } from '../data/cache.js';
import { connections } from '../data/connections.js';
import { consumers, isMqtt, streams } from '../data/jetstream.js';
import { history, metaGroup, recent, servers } from '../data/servers.js';
import { rates } from '../data/trends.js';
import { dropFindings, floodFindings, slowedFindings, slowFindings } from '../findings/clients.js';
import { byCause } from '../findings/finding.js';
import { gatewayFindings, healthFindings, serverFindings } from '../findings/servers.js';
import { accountFindings, streamFindings } from '../findings/streams.js';
import { trafficCharts } from '../ui/chart.js';
import { messageOf } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { bytes, count, homeName, NONE, now, number, rate } from '../ui/format.js';
import { badge, blank, card, columns, facts, findingList, heading, link, loading, meter, tiles } from '../ui/widgets.js';
import { findingsByConsumer } from './consumers.js';
import { links } from './servers.js';

/** The screen is drawn without the checks that take longer. */
const PATIENCE = 600;

/** Each check loads its own documents, so that one that fails hides no other. @type {Record<string, (session: Session) => Promise<Finding[] | undefined>>} */
const CHECKS = {
  async servers(session) {
    const all = await servers(session);
    return serverFindings(all, metaGroup(all), now());
  },
  async gateways(session) {
    const having = (await servers(session)).filter(({ varz }) => varz?.gateway?.gateways);
    return gatewayFindings(having, (await links(session, having)).gateways);
  },
  async health(session) {
    // A health check visits every stream and consumer.
    const assets = (await servers(session)).reduce((sum, { varz }) => sum + (varz?.jetstream?.stats?.ha_assets ?? 0), 0);
    return healthFindings(await recent(session, 'healthz', {}, 3000 + 10 * assets));
  },
  async streams(session) {
    const { rows, accounts } = await streams(session);
    return [...accounts.flatMap(accountFindings), ...rows.flatMap((row) => streamFindings(row, session.trends, now()))];
  },
  async consumers(session) {
    const { rows, complete } = await consumers(session);
    if (!complete) return undefined;
    // The servers create and repair the consumers of MQTT, so a user of the account can do nothing about them.
    return [...await findingsByConsumer(session, rows)].flatMap(([row, found]) => (session.mode === 'account' && isMqtt(row) ? [] : found));
  },
  async clients(session) {
    const [slow, busy, closed] = await Promise.all([
      { sort: 'pending', limit: 10 }, { sort: 'msgs_from', limit: 50 }, { sort: 'stop', limit: 50, state: 1 },
    ].map((options) => connections(session, options)));
    return [...slowFindings(slow.rows), ...slowedFindings(busy.rows), ...floodFindings(busy.rows), ...dropFindings(closed.rows, now())];
  },
};

/** @param {View} view */
export async function overview(view) {
  const { session } = view;
  const home = homeName(session.home);
  const late = pause(PATIENCE);
  /** The result if it comes in time, and else the one before. @template T @param {string} name @param {Promise<T>} loading @returns {Promise<T | undefined>} */
  const soon = async (name, loading) => {
    await Promise.race([loading.then((result) => (view.state[name] = result), () => delete view.state[name]), late]);
    return view.state[name];
  };
  const [checks, past, all, stored] = await Promise.all([
    Promise.all(Object.entries(CHECKS).map(async ([name, check]) => {
      /** @type {{findings?: Finding[], error?: unknown} | undefined} */
      const result = await soon(`check ${name}`, check(session).then((findings) => ({ findings }), (error) => ({ error })));
      return { name, ...result };
    })),
    history(session, session.home.server_name), soon('servers', servers(session)), soon('streams', streams(session)),
  ]);
  const scope = {
    monitor: `What ${home} knows.${session.offersLogin ? ' Log in to the system account to see all servers.' : ''}`,
    account: `The account ${session.user.account_name ?? session.account}, and the state of ${home}.`,
    system: 'All servers and accounts.',
  };
  return [
    heading('Overview', scope[session.mode]),
    findingsCard(checks, (finding) => inAccount(session, stored?.accounts ?? [], finding), session.mode === 'system' || all?.length === 1 ? '' : session.mode === 'account'
      ? `Of the servers, only ${home} was checked.` : `Only ${home} was checked, with the streams and consumers that it leads.`),
    all && figures(session, all, stored?.rows, past),
    columns(...trafficCharts(past, ` on ${home}`)),
    all && storage(all, stored?.accounts ?? []),
  ];
}

/** Names a finding's account, for those who see several. @param {Session} session @param {Account[]} accounts @param {Finding} finding */
function inAccount({ mode }, accounts, finding) {
  const { account, text } = finding;
  if (mode === 'account' || !account || account === '$G') return finding;
  return { ...finding, text: `Account ${accounts.find(({ id }) => id === account)?.name ?? account}: ${text}` };
}

/**
 * @param {{name: string, findings?: Finding[], error?: unknown}[]} checks @param {(finding: Finding) => Finding} named
 * @param {string} reach What this user's checks leave out.
 */
function findingsCard(checks, named, reach) {
  const findings = byCause(checks.flatMap((check) => check.findings ?? []).map(named));
  const failed = checks.filter(({ error }) => error);
  const waiting = checks.filter((check) => !check.findings && !check.error).map(({ name }) => name);
  const counts = [...Map.groupBy(findings, ({ severity }) => severity)].map(([severity, { length }]) =>
    badge(severity, severity === 'warning' ? count(length, severity) : `${number(length)} ${severity}`));
  const still = waiting.length > 0 && `Checking ${waiting.join(', ')}…`;
  const well = failed.length || reach ? blank(failed.length ? 'info' : 'good', 'Nothing is wrong in what could be checked')
    : blank('good', 'Nothing is wrong', 'Servers, leaders, limits, consumers, extensions, clients and certificates were checked.');
  return card('Findings', [
    findings.length ? findingList(findings, true) : still ? loading(still) : well,
    failed.map(({ name, error }) => h('footer.muted', `Could not check ${name}. ${messageOf(error)}`)),
    findings.length > 0 && still && h('footer.muted', still),
    reach && h('footer.muted', reach),
  ], counts);
}

/** @param {Session} session @param {Server[]} all @param {Asset[] | undefined} stored @param {(figure: string) => Point[]} past */
function figures(session, all, stored, past) {
  const up = all.filter(({ state }) => state === 'up');
  const sum = (/** @type {(server: Server) => number} */ of) => up.reduce((total, server) => total + of(server), 0);
  const traffic = (/** @type {string} */ figure) => {
    const total = sum(({ name }) => session.trends.rate([figure, name]) ?? NaN);
    return rate(Number.isNaN(total) ? (up.length > 1 ? undefined : rates(past(figure).slice(-2))[0]?.[1]) : total);
  };
  const state = (/** @type {string} */ figure, rows = stored) => rows?.reduce((total, { info }) => total + Number(info.state[figure] ?? 0), 0);
  const { leader, cluster_size = 0 } = metaGroup(all) ?? {};
  const there = all.filter(({ state, unrouted }) => state !== 'silent' && !unrouted).length;
  // Without gateways and leaf nodes, the meta group also counts the servers of this cluster that have no known name.
  const known = Math.max(all.length, up.some(({ varz }) => varz?.gateway?.name || varz?.leafnodes) ? 0 : cluster_size);
  const where = session.mode === 'system' ? 'on all servers' : `on ${homeName(session.home)}`;
  return tiles([
    ['Servers', link(['servers'], session.mode === 'system' || there < known ? `${there} of ${known}` : known), leader && `meta leader ${leader}`],
    ['Connections', link(['connections'], number(sum(({ varz }) => varz?.connections))), where],
    ['Messages in', traffic('in_msgs'), where],
    ['Messages out', traffic('out_msgs'), where],
    ['Streams', link(['streams'], number(stored?.length)), stored ? bytes(state('bytes')) : NONE],
    ['Consumers', link(['consumers'], number(state('consumer_count', stored?.filter((row) => !isMqtt(row)))))],
  ]);
}

/** How much of a limit on bytes is used. @param {Int} used @param {Int} limit */
export const usage = (used, limit) =>
  (limit > 0 ? meter(Number(used) / Number(limit), `${bytes(used)} of ${bytes(limit)}`) : `${bytes(used)}, no limit`);

/** @param {Server[]} all @param {Account[]} accounts */
function storage(all, accounts) {
  const stores = all.filter(({ state, varz }) => state === 'up' && varz?.jetstream?.config).slice(0, 12);
  const largest = accounts.flatMap(({ name, usage }) => usage.map((one) => ({ name, ...one })))
    .filter(({ used }) => used).sort((a, b) => b.used - a.used).slice(0, 8);
  return stores.length > 0 && columns(
    card('Disk by server', facts(stores.map(({ name, varz }) =>
      [name, usage(varz?.jetstream.stats.storage, varz?.jetstream.config.max_storage)]))),
    largest.length > 0 && card('Storage by account', facts(largest.map(({ name, what, used, limit }) => [`${name}, ${what}`, limit ? usage(used, limit) : `${bytes(used)}, limited by tier`]))));
}
