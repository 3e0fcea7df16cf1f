// All servers, as a map and as a list.

import { js } from '../data/jetstream.js';
import { metaGroup, recent, servers as loadServers } from '../data/servers.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { ago, bytes, count, duration, NONE, now, number, rate } from '../ui/format.js';
import { map } from '../ui/map.js';
import { table } from '../ui/table.js';
import { badge, card, heading, link, twoLines } from '../ui/widgets.js';

/** @param {Doc} varz */
export const implementation = (varz) => (varz.go?.startsWith('go') ? 'Go' : 'Rust');

/** @param {Server} server */
export function stateBadge({ state, varz, unrouted }) {
  if (state === 'unasked') return unrouted ? badge('critical', 'No route') : badge('plain', 'Not asked');
  return state === 'up' ? badge('good', 'Up') : badge('critical', varz ? `Silent, figures from ${ago(varz.now)}` : 'Silent');
}

/** The outbound gateways and the leaf nodes of all servers that have some. @param {Session} session @param {Server[]} all */
export async function links(session, all) {
  const some = (/** @type {string} */ name, /** @type {(varz: Doc) => unknown} */ has) =>
    (all.some(({ varz }) => varz && has(varz)) ? recent(session, name) : []);
  const [gatewayz, leafz] = await Promise.all([some('gatewayz', (varz) => varz.gateway?.name), some('leafz', (varz) => varz.leafnodes)]);
  /** @type {(Doc & {server: string, name: string})[][]} */
  const [gateways, leaves] = [
    gatewayz.flatMap(({ server, data }) =>
      Object.entries(data.outbound_gateways ?? {}).map(([name, gateway]) => ({ ...gateway.connection, server, name }))),
    leafz.flatMap(({ server, data }) => (data.leafs ?? []).map((/** @type {Doc} */ leaf) => ({ ...leaf, server }))),
  ];
  return { gateways, leaves };
}

/** @param {View} view */
export async function servers(view) {
  const { session } = view;
  const all = await loadServers(session);
  const [{ gateways, leaves }, jsz] = await Promise.all([links(session, all), recent(session, 'jsz', { raft: true }, 3000).catch(() => [])]);
  const leader = metaGroup(all)?.leader;
  /** A column with a figure that only a server that answers has. @param {string} title @param {(varz: Doc, name: string) => any} of @param {(value: any) => Child} show @returns {Column<Server>} */
  const figure = (title, of, show, kind = 'number minor') => {
    const value = (/** @type {Server} */ { state, varz, name }) => (state === 'up' && varz ? of(varz, name) : undefined);
    return { title, kind, sort: (row) => value(row) ?? -1, cell: (row) => (value(row) === undefined ? NONE : show(value(row))) };
  };
  const leads = (/** @type {string} */ name, /** @type {string} */ what) => {
    const data = jsz.find(({ server }) => server === name)?.data;
    return data && (data[`${what}_leader`] ?? 0);
  };
  const list = await table(view, {
    rows: all,
    search: all.length > 10 ? ({ name, cluster }) => [name, cluster] : undefined,
    empty: '',
    note: session.mode !== 'system' && all.length > 1 && 'Only a user of the system account can ask the other servers.',
    columns: [
      { title: 'Server', sort: ({ name }) => name, cell: ({ name, cluster }) => twoLines(link(['servers', name], name), cluster) },
      { title: 'State', cell: (row) => h('span.badges', stateBadge(row), row.name === leader && badge('info', 'Meta leader')) },
      { title: 'Version', kind: 'minor', cell: ({ varz }) => (varz ? twoLines(varz.version, implementation(varz)) : NONE) },
      figure('Uptime', (varz) => now() - Date.parse(varz.start), duration),
      figure('Clients', (varz) => varz.connections, number, 'number'),
      figure('In', (_, name) => session.trends.rate(['in_msgs', name]), rate),
      figure('Out', (_, name) => session.trends.rate(['out_msgs', name]), rate),
      figure('CPU', (varz) => varz.cpu, (cpu) => `${Math.round(cpu)}%`),
      figure('Memory', (varz) => varz.mem, bytes),
      figure('Disk', (varz) => varz.jetstream?.stats?.storage, bytes),
      { title: 'Leads', kind: 'number minor', cell: ({ name }) => (leads(name, 'streams') === undefined ? NONE
        : twoLines(count(leads(name, 'streams'), 'stream'), count(leads(name, 'consumers'), 'consumer'))) },
    ],
  });
  const legend = ['route', 'gateway', 'leaf'].map((kind) => h(`span.legend.${kind}`, kind === 'leaf' ? 'leaf node' : kind));
  return [
    heading('Servers', count(all.length, 'server'), leader && moveLeader(view, all, leader)),
    card('Map', map(all, leader, gateways, leaves), legend),
    h('section.card', list),
  ];
}

/** The field and the request that move a leader. @param {string[]} candidates @param {string} api @param {string[]} names */
export function stepDown(candidates, api, names) {
  /** @type {Field} */
  const field = { name: 'preferred', label: 'New leader', options: [['', 'Any'], ...candidates.map((name) => /** @type {Header} */ ([name, name]))] };
  return {
    fields: [field],
    request: (/** @type {Doc} */ { preferred }) => js(api, names, preferred ? { placement: { preferred } } : undefined),
    done: 'The leader has stepped down.',
  };
}

/** @param {View} view @param {Server[]} all @param {string} leader */
function moveLeader(view, all, leader) {
  const candidates = all.filter(({ name, state, varz }) => name !== leader && state === 'up' && varz?.jetstream?.meta);
  return actionButton(view, 'Move the meta leader', ['system', '$JS.API.META.LEADER.STEPDOWN'], () => ({
    title: `Move the meta leader from ${leader}`,
    about: 'Requests that create or change streams wait for the election. Messages keep flowing.',
    ...stepDown(candidates.map(({ name }) => name), 'META.LEADER.STEPDOWN', []),
  }));
}
