// Open and closed connections, and one of them in detail.

import { connections as load, nameOf } from '../data/connections.js';
import { filtersIn } from '../data/mqtt.js';
import { rates } from '../data/trends.js';
import { adviceFor, connectionPath, rateLimitsOf, SLOW, SLOWED, slowedFindings, slowFindings } from '../findings/clients.js';
import { token } from '../nats/subjects.js';
import { chart } from '../ui/chart.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { ago, bytes, count, duration, homeName, moment, NONE, number, parseElapsed, rate, roundTrip } from '../ui/format.js';
import { table } from '../ui/table.js';
import { badge, blank, card, code, columns, facts, heading, link, notice, ownFindings, tabs, tiles, twoLines } from '../ui/widgets.js';

/** How many connections each server is asked for at first. */
const LIMIT = 256;
/** The order in which the servers pick them, by the column that sorts. @type {Record<string, string>} */
const ORDERS = { Subscriptions: 'subs', Pending: 'pending', In: 'msgs_from', Out: 'msgs_to', Closed: 'stop' };
/** @type {Record<string, string>} */
const PROTOCOLS = { nats: 'NATS', websocket: 'WebSocket', mqtt: 'MQTT' };

/** @param {Connection} row */
const protocol = ({ type, kind }) => (kind === 'Leafnode' ? 'Leaf node' : PROTOCOLS[type] ?? 'NATS');

/** @param {Connection} row */
const reasonBadge = (row) => badge(adviceFor(row) ? 'warning' : 'plain', row.reason);

/** @param {Connection} row */
const inRate = (row) => (row.slowed >= SLOWED ? h('span.badge.warning', { title: rateLimitsOf(row) }, `Throttled, ${rate(row.inRate)}`) : rate(row.inRate));

/** @type {Column<Connection>[]} */
const SHARED = [
  { title: 'Client', sort: nameOf, cell: (row) => twoLines(link(connectionPath(row), nameOf(row)), row.ip && `${row.ip}:${row.port}`) },
  { title: 'User', kind: 'minor', sort: (row) => row.authorized_user ?? '', cell: (row) => twoLines(row.authorized_user ?? NONE, row.account) },
  { title: 'Server', kind: 'minor', sort: (row) => row.server, cell: (row) => row.server },
  { title: 'Protocol', kind: 'minor', sort: protocol, cell: (row) => twoLines(protocol(row), [row.lang, row.version].join(' ').trim()) },
];

/** @type {Column<Connection>[]} */
const OPEN = [
  ...SHARED,
  { title: 'Subscriptions', kind: 'number minor', sort: (row) => row.subscriptions, cell: (row) => number(row.subscriptions) },
  { title: 'Pending', kind: 'number', sort: (row) => row.pending_bytes,
    cell: (row) => (row.pending_bytes >= SLOW ? badge('warning', bytes(row.pending_bytes)) : bytes(row.pending_bytes)) },
  { title: 'In', kind: 'number', sort: (row) => row.inRate ?? 0, cell: (row) => twoLines(inRate(row), number(row.in_msgs)) },
  { title: 'Out', kind: 'number', sort: (row) => row.outRate ?? 0, cell: (row) => twoLines(rate(row.outRate), number(row.out_msgs)) },
  { title: 'Connected', kind: 'number minor', sort: (row) => Date.parse(row.start), cell: (row) => ago(row.start) },
];

/** @type {Column<Connection>[]} */
const CLOSED = [
  ...SHARED,
  { title: 'Reason', sort: (row) => row.reason, cell: reasonBadge },
  { title: 'Closed', kind: 'number', sort: (row) => Date.parse(row.stop), cell: (row) => ago(row.stop) },
];

/** @param {View} view */
export async function connections(view) {
  const { session, params } = view;
  const [bar, tab] = tabs(view, ['Open', 'Closed']);
  const closed = tab === 'closed';
  const limit = Math.max(LIMIT, Math.floor(Number(params.limit)) || 0);
  const sort = params.sort ?? (closed ? 'Closed' : 'Client');
  const { rows, total } = await load(session, { state: Number(closed), limit, sort: Object.hasOwn(ORDERS, sort) ? ORDERS[sort] : 'start' });
  const list = await table(view, {
    rows,
    sort,
    columns: closed ? CLOSED : OPEN,
    search: (row) => [nameOf(row), row.ip, row.authorized_user, row.account, row.server, protocol(row), row.lang, row.reason, row.slowed >= SLOWED ? 'throttled' : ''],
    empty: blank('connections', `No ${tab} connections`, closed ? 'Each server remembers its last ones, with the reason.' : 'Clients appear here when they connect.'),
    note: rows.length < total && [`The filter searches these ${number(rows.length)} of ${number(total)}. `,
      h('a', { href: view.link({ limit: String(limit * 4) }) }, 'Load more')],
  });
  const where = session.mode === 'monitor' ? ` on ${homeName(session.home)}` : '';
  return [heading('Connections', count(total, `${tab} connection`) + where), bar, h('section.card', list)];
}

/** @param {View} view */
export async function connection(view) {
  const { session, path: [, server, cid] } = view;
  const inState = async (/** @type {number} */ state) =>
    (await load(session, { cid: Number(cid), state, subscriptions: true })).rows.find((row) => row.server === server && `${row.cid}` === cid);
  const row = (await Promise.all([inState(0), inState(1)])).find(Boolean);
  if (!row) throw new Error(`${server} has no connection ${cid} that this user can see.`);
  const trend = (/** @type {string} */ counter) => rates(session.trends.points([counter, row.serverId, row.cid]));
  /** @type {string[]} */
  const subjects = row.subscriptions_list ?? [];
  const isMqtt = row.type === 'mqtt';
  return [
    heading([nameOf(row), row.stop ? reasonBadge(row) : badge('good', 'Open')], `${protocol(row)} client on ${server}`, !row.stop && kick(view, row)),
    row.stop ? adviceFor(row) && notice('warning', adviceFor(row)) : ownFindings([...slowFindings([row]), ...slowedFindings([row])]),
    tiles([
      ['Messages in', number(row.in_msgs), bytes(row.in_bytes)], ['Messages out', number(row.out_msgs), bytes(row.out_bytes)],
      ['Pending', bytes(row.pending_bytes)], ['Round trip', roundTrip(row.rtt)],
    ]),
    columns(
      card('Connection', facts([
        ['User', row.authorized_user], ['Account', row.account], ['MQTT client id', row.mqtt_client && link(['mqtt'], row.mqtt_client, { client: row.mqtt_client })],
        ['Address', row.ip && `${row.ip}:${row.port}`], ['Library', [row.lang, row.version].join(' ').trim()],
        ['TLS', row.tls_version ? `${row.tls_version}, ${row.tls_cipher_suite}` : 'none'],
        ['Rate limit', rateLimitsOf(row)], ['Paused by it', row.publish_rate && duration(parseElapsed(row.publish_rate.paused))],
        ['Connected', moment(row.start)], ['Last active', ago(row.last_activity)], ['Closed', row.stop && moment(row.stop)],
      ])),
      !row.stop && chart('Messages', [{ name: 'In', points: trend('in_msgs') }, { name: 'Out', points: trend('out_msgs') }], rate)),
    card('Subscriptions', await table(view, {
      rows: isMqtt ? filtersIn(subjects).map(({ topic }) => topic) : subjects,
      search: (subject) => [subject],
      columns: [{ title: isMqtt ? 'Topic' : 'Subject', sort: (subject) => subject, cell: (subject) => code(subject) }],
      empty: blank('live', 'No subscriptions'),
    })),
  ];
}

/** @param {View} view @param {Connection} row */
function kick(view, row) {
  const subject = `$SYS.REQ.SERVER.${token(row.serverId)}.KICK`;
  return actionButton(view, 'Kick', ['system', subject], () => ({
    title: `Kick ${nameOf(row)}`,
    about: 'The server closes the connection. Most clients connect again at once.',
    // A client chooses its name, which may be impossible to type.
    confirm: /^[!-~]{1,40}$/.test(nameOf(row)) ? nameOf(row) : String(row.cid),
    request: () => ({ subject, body: { cid: row.cid } }),
    done: 'The connection is closed.',
  }), 'risky');
}
