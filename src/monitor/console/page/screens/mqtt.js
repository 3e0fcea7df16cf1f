// MQTT by client id and topic: sessions, also those whose clients are away, and retained messages.

import { connections } from '../data/connections.js';
import { consumers, streams } from '../data/jetstream.js';
import { stored, subjects } from '../data/messages.js';
import { device, devices, filtersIn, MESSAGES, RETAINED, SESSIONS, SESSIONS_MAX, topicOf } from '../data/mqtt.js';
import { connectionPath } from '../findings/clients.js';
import { consumerPath } from '../findings/finding.js';
import { h } from '../ui/dom.js';
import { ago, count, duration, NONE, now, number } from '../ui/format.js';
import { messageView, preview } from '../ui/message.js';
import { grid, table } from '../ui/table.js';
import { badge, blank, card, code, facts, heading, link, locked, tabs, twoLines } from '../ui/widgets.js';
import { split } from './messages.js';

/** @typedef {import('../data/mqtt.js').Device} Device */

/** @param {View} view */
export async function mqtt(view) {
  const [bar, tab] = tabs(view, ['Sessions', 'Retained']);
  const top = [heading('MQTT', ['Clients and their topics. ', link(['connections'], 'Connections', { q: 'mqtt' }), ' has their traffic.']), bar];
  const hidden = locked(view, 'account', 'Sessions and retained messages are for users of the account');
  if (hidden) return [top, hidden];
  const names = (await streams(view.session)).rows.map(({ name }) => name);
  if (!names.includes(tab === 'retained' ? RETAINED : SESSIONS)) {
    return [top, h('section.card', blank('mqtt', 'No MQTT client has connected to this account', 'The option mqtt { port: 1883 } lets them.'))];
  }
  return [top, await (tab === 'retained' ? retained(view) : sessions(view))];
}

/** @param {View} view */
async function sessions(view) {
  const { session, params: { q, client } } = view;
  const [known, open, queues] = await Promise.all([
    devices(session),
    // A user who may not ask for connections still has the sessions.
    connections(session, { limit: SESSIONS_MAX }).catch(() => undefined),
    consumers(session, { account: session.account, stream: MESSAGES }),
  ]);
  const cut = known.subjects.length > SESSIONS_MAX;
  const asked = await Promise.all([q, client].map((id) => (cut && id ? view.once(['device', id], () => device(session, known.subjects, id)) : [])));
  const connected = new Map(open?.rows.filter((row) => row.mqtt_client).map((row) => [row.mqtt_client, row]));
  // A session that ends with its connection may have no record.
  /** @type {Map<string, Device>} */
  const all = new Map([...[...connected.keys()].map((id) => ({ id, filters: [] })), ...known.rows, ...asked.flat()].map((one) => [one.id, one]));
  const byName = new Map(queues.rows.map((row) => [row.name, row]));
  const queuesOf = (/** @type {Device['filters']} */ filters) => filters.flatMap((filter) => filter.consumers).flatMap((name) => byName.get(name) ?? []);
  const queued = (/** @type {Device['filters']} */ filters) =>
    queuesOf(filters).reduce((sum, { info }) => sum + Number(info.num_pending ?? 0) + (info.num_ack_pending ?? 0), 0);
  const state = (/** @type {Device} */ { id, filters }) => {
    const own = queuesOf(filters);
    if (connected.has(id)) return 'Connected';
    if (open && open.rows.length >= open.total) return 'Away';
    return own.length ? (own.some(({ info }) => info.push_bound) ? 'Connected' : 'Away') : 'Not known';
  };
  const stateBadge = (/** @type {Device} */ one) => badge(state(one) === 'Connected' ? 'good' : 'plain', state(one));
  /** A single server does not record the filters of a session that ends with its connection. @param {Device} one */
  const filled = async (one) => {
    if (one.expiry || session.home.cluster?.name || !connected.has(one.id)) return one;
    const [row] = (await connections(session, { mqtt_client: one.id, subscriptions: true })).rows;
    return { ...one, filters: filtersIn(row?.subscriptions_list ?? [], queues.rows) };
  };
  const list = await table(view, {
    rows: [...all.values()],
    complete: (page) => Promise.all(page.map(filled)),
    search: (one) => [one.id, state(one), ...one.filters.map(({ topic }) => topic)],
    current: ({ id }) => id === client,
    empty: blank('mqtt', 'No sessions', 'Clients appear here when they connect.'),
    note: cut && `These are ${number(SESSIONS_MAX)} of ${count(known.subjects.length, 'session')}. The filter finds any other by its whole client id.`,
    columns: [
      { title: 'Client id', sort: ({ id }) => id, cell: ({ id }) => h('a', { href: view.link({ client: id }) }, id) },
      { title: 'State', sort: state, cell: (one) => twoLines(stateBadge(one), state(one) === 'Away' && one.left && `left ${ago(one.left)}`) },
      { title: 'Topics', kind: 'minor clip', cell: ({ filters }) => code(filters.map(({ topic }) => topic).join(', ')) },
      { title: 'Queued', kind: 'number', sort: ({ filters }) => queued(filters), cell: ({ filters }) => number(queued(filters)) },
    ],
  });
  if (!client) return split(list, undefined);
  const [named, connection] = [all.get(client), connected.get(client)];
  const chosen = named && await filled(named);
  return split(list, card(client, !chosen ? blank('info', 'This client id has no session') : [
    facts([
      ['State', stateBadge(chosen)],
      ['Connection', connection && link(connectionPath(connection), `${connection.ip}:${connection.port} on ${connection.server}`)],
      ['Session ends', ending(chosen, Boolean(connection))],
    ]),
    chosen.filters.length > 0 && grid([
      { title: 'Topic', cell: (filter) => queuesOf([filter]).map((row) => link(consumerPath(row), code(filter.topic)))[0] ?? code(filter.topic) },
      { title: 'QoS', kind: 'number', cell: ({ qos }) => qos ?? NONE },
      { title: 'Queued', kind: 'number', cell: (filter) => (filter.consumers.length ? number(queued([filter])) : NONE) },
    ], chosen.filters),
  ], h('a', { href: view.link({ client: '' }) }, 'Close')));
}

/** @param {Device} device @param {boolean} isConnected */
function ending({ expiry, left }, isConnected) {
  if (!expiry) return 'with its connection';
  if (expiry === Infinity) return 'when its client asks for a clean one';
  return left && !isConnected ? `in ${duration(left + expiry - now())}` : `${duration(expiry)} after its client leaves`;
}

/** @param {View} view */
async function retained(view) {
  const { session, params: { topic } } = view;
  const prefix = '$MQTT.rmsgs.';
  const all = await view.once(['retained'], () => subjects(session, RETAINED, `${prefix}>`));
  /** @type {{subject: string, name: string, message?: Message}[]} */
  const rows = all.rows.map(([subject]) => ({ subject, name: topicOf(subject.slice(prefix.length)) }));
  const last = (/** @type {string} */ subject) => view.once(['last', subject], () => stored(session, RETAINED, { last_by_subj: subject }));
  const list = await table(view, {
    rows,
    search: ({ name }) => [name],
    current: ({ name }) => name === topic,
    complete: (page) => Promise.all(page.map(async (row) => ({ ...row, message: await last(row.subject) }))),
    empty: blank('mqtt', 'No retained messages'),
    note: rows.length < all.total && `These are ${number(rows.length)} of ${count(all.total, 'topic')}.`,
    columns: [
      { title: 'Topic', sort: ({ name }) => name, cell: ({ name }) => h('a', { href: view.link({ topic: name }) }, name) },
      // A message without a payload deletes the one before it.
      { title: 'Payload', kind: 'clip', cell: ({ message }) => (message?.data.length ? preview(message.data) : badge('plain', 'deleted')) },
      { title: 'Stored', kind: 'number minor', cell: ({ message }) => ago(message?.time) },
    ],
  });
  const chosen = rows.find(({ name }) => name === topic);
  const message = chosen && await last(chosen.subject);
  return split(list, topic && card(topic, message ? messageView(message) : blank('info', 'This topic has no retained message'),
    h('a', { href: view.link({ topic: '' }) }, 'Close')));
}
