// One server: its figures over time, and its links to other servers.

import { js } from '../data/jetstream.js';
import { history, metaGroup, servers } from '../data/servers.js';
import { expiries, serverFindings } from '../findings/servers.js';
import { token } from '../nats/subjects.js';
import { loadCharts, trafficCharts } from '../ui/chart.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { ago, bytes, count, moment, NONE, now, number, roundTrip } from '../ui/format.js';
import { table } from '../ui/table.js';
import { blank, card, code, columns, facts, heading, link, ownFindings, rawCard, tabs } from '../ui/widgets.js';
import { usage } from './overview.js';
import { implementation, links, stateBadge } from './servers.js';

/** @param {View} view */
export async function server(view) {
  const { session, path: [, name] } = view;
  const all = await servers(session);
  const found = all.find((one) => one.name === name);
  if (!found) throw new Error(`No server named ${name} is known here.`);
  const { varz, cluster, state } = found;
  const meta = metaGroup(all);
  const about = varz && [`${implementation(varz)}, version ${varz.version}`, cluster && `, in ${cluster}`];
  const top = [
    heading([name, stateBadge(found)], about, actions(view, found, Boolean(meta))),
    ownFindings(serverFindings(all, meta, now()).filter(({ path }) => path[1] === name)),
  ];
  if (!varz) {
    const why = state === 'silent' ? 'It has not answered since this tab opened.' : 'Only a user of the system account can ask it.';
    return [top, h('section.card', blank('servers', 'No figures of this server', why))];
  }
  const [bar, tab] = tabs(view, ['Figures', 'Links', 'VARZ']);
  if (tab === 'varz') return [top, bar, rawCard('VARZ', varz)];
  if (tab === 'links') return [top, bar, h('section.card', await linkTable(view, found))];
  const past = await history(session, name);
  return [top, bar, columns(...trafficCharts(past), ...loadCharts(past), ...details(varz))];
}

/** @param {Doc} varz */
function details(varz) {
  const { config, stats } = varz.jetstream ?? {};
  return [
    card('Server', facts([
      ['Address', `${varz.host}:${varz.port}`],
      ['Started', `${moment(varz.start)}, ${ago(varz.start)}`],
      ['Configuration loaded', ago(varz.config_load_time)],
      ['Subscriptions', number(varz.subscriptions)],
      ['Slow consumers', number(varz.slow_consumers)],
      ['Max payload', bytes(varz.max_payload)],
      ['Tags', varz.tags?.join(', ')],
      ...expiries(varz).map(([listener, end]) => /** @type {Header} */ ([`Certificate for ${listener}`, `until ${moment(end)}`])),
      ['Id', code(varz.server_id)],
    ])),
    config && card('JetStream', facts([
      ['Disk', usage(stats.storage, config.max_storage)],
      ['Memory', usage(stats.memory, config.max_memory)],
      ['Raft groups', number(stats.ha_assets)],
      ['API', `${count(stats.api.total, 'request')}, ${count(stats.api.errors, 'error')}`],
      ['Domain', config.domain],
      ['Directory', config.store_dir && code(config.store_dir)],
    ])),
  ];
}

/** @param {View} view @param {Server} server */
async function linkTable(view, server) {
  const { gateways, leaves } = await links(view.session, [server]);
  const own = (/** @type {Doc[]} */ all, /** @type {string} */ type) =>
    all.filter((one) => one.server === server.name).map((one) => ({ ...one, type }));
  /** @type {Doc[]} */
  const rows = [
    ...server.routes.map((route) => ({ ...route, type: 'Route', name: route.remote_name })),
    ...own(gateways, 'Gateway'), ...own(leaves, 'Leaf node'),
  ];
  return table(view, {
    rows,
    search: ({ name, type, account }) => [name, type, account],
    empty: blank('servers', 'No links', 'No route, gateway or leaf node is connected to this server.'),
    columns: [
      { title: 'To', sort: ({ name }) => name ?? '', cell: ({ name, type }) => (type === 'Route' ? link(['servers', name], name) : name) },
      { title: 'Kind', sort: ({ type }) => type, cell: ({ type }) => type },
      { title: 'Account', kind: 'minor', cell: ({ account }) => account ?? NONE },
      { title: 'Address', kind: 'minor', cell: ({ ip, port }) => `${ip}:${port}` },
      { title: 'Round trip', kind: 'number', cell: ({ rtt }) => roundTrip(rtt) },
      { title: 'Pending', kind: 'number', cell: (row) => bytes(row.pending_size ?? row.pending_bytes) },
      { title: 'In', kind: 'number minor', sort: (row) => row.in_msgs, cell: (row) => number(row.in_msgs) },
      { title: 'Out', kind: 'number minor', sort: (row) => row.out_msgs, cell: (row) => number(row.out_msgs) },
    ],
  });
}

/** @param {View} view @param {Server} server @param {boolean} clustered */
function actions(view, { name, state, varz }, clustered) {
  const reload = state === 'up' && `$SYS.REQ.SERVER.${token(varz?.server_id)}.RELOAD`;
  return [
    reload && actionButton(view, 'Reload', ['system', reload], () => ({
      title: `Reload ${name}`,
      about: 'The server reads its configuration again. If that has an error, the running one stays.',
      request: () => ({ subject: reload }),
      done: `${name} has reloaded its configuration.`,
    })),
    clustered && actionButton(view, 'Evacuate', ['system', '$JS.API.SERVER.EVACUATE'], () => ({
      title: `Evacuate ${name}`,
      about: 'Its streams and consumers move to other servers. A stream that no further server can take loses this replica, '
        + 'such as one with three replicas in a cluster of three. The replica does not come back by itself.',
      confirm: name,
      request: () => js('SERVER.EVACUATE', [], { peer: name }),
      done: `The evacuation of ${name} has begun.`,
    }), 'risky'),
  ];
}
