// The list of consumers, with the largest backlog first.

import { consumer, consumers as load, streams, trendKey } from '../data/jetstream.js';
import { consumerFindings, LABELS } from '../findings/consumers.js';
import { consumerPath } from '../findings/finding.js';
import { filtersOf } from '../nats/subjects.js';
import { sparkline } from '../ui/chart.js';
import { h } from '../ui/dom.js';
import { count, NONE, now, number, rate } from '../ui/format.js';
import { table } from '../ui/table.js';
import { badge, heading, link, loading, twoLines } from '../ui/widgets.js';
import { accountColumn, noneYet, scopeOf } from './streams.js';

/** Above this many consumers the whole list is read so rarely that a page's rows are asked for singly. */
const MANY = 500;

/** The findings of each list that was read. A long list stays the same over many drawings. @type {WeakMap<Asset[], Map<Asset, Finding[]>>} */
const judged = new WeakMap();

/** @param {Session} session @param {Asset[]} rows */
export async function findingsByConsumer(session, rows) {
  const byName = new Map((await streams(session)).rows.map((row) => [`${row.account} ${row.name}`, row]));
  const found = judged.get(rows)
    ?? new Map(rows.map((row) => [row, consumerFindings(row, byName.get(`${row.account} ${row.stream}`), now())]));
  judged.set(rows, found);
  return found;
}

/** The most important finding about a consumer. @param {Asset} row @param {Finding[]} findings @returns {[Tone, string]} */
export function stateOf({ source, info }, findings) {
  const first = findings.find(({ kind }) => kind in LABELS);
  if (first) return [first.severity, LABELS[first.kind]];
  if (source === 'follower') return ['plain', `Led by ${info.cluster.leader}`];
  return ['good', info.num_pending || info.num_ack_pending ? 'Working' : 'Caught up'];
}

/** The consumers of one stream, or all. @param {View} view @param {Asset} [stream] */
export async function consumerTable(view, stream) {
  const { session } = view;
  // A link may name the user's own account as "-".
  const scope = stream && { account: session.mode === 'account' ? session.account : stream.account, stream: stream.name };
  const [all, { accounts }] = await Promise.all([load(session, scope), streams(session)]);
  const { rows } = all;
  const findings = await findingsByConsumer(session, rows);
  view.rest = all.complete ? Math.min(20_000, 2 * rows.length) : 0;
  /** @type {Map<Asset, Finding[]>} */
  let newer = new Map();
  const state = (/** @type {Asset} */ row) => stateOf(row, newer.get(row) ?? findings.get(row) ?? []);
  const complete = async (/** @type {Asset[]} */ page) => {
    if (session.mode !== 'account' || all.total <= MANY || !all.complete) return page;
    const fresh = await Promise.all(page.map(async (row) =>
      (row.source === 'leader' && await consumer(session, row.account, row.stream, row.name).catch(() => row)) || row));
    newer = await findingsByConsumer(session, fresh);
    return fresh;
  };
  /** Only a consumer's leader knows its figures. @param {string} title @param {string} name @returns {Column<Asset>} */
  const figure = (title, name, kind = 'number minor') =>
    ({ title, kind, sort: ({ info }) => info[name] ?? 0, cell: ({ info, source }) => (source === 'leader' ? number(info[name]) : NONE) });
  const reading = !all.complete && `Read ${number(rows.length)} of ${count(all.total, 'consumer')}…`;
  const list = await table(view, {
    rows,
    complete,
    sort: 'Waiting',
    note: reading,
    search: (row) => [row.name, row.stream, row.account, state(row)[1], ...filtersOf(row.info.config)],
    empty: reading ? loading(reading) : noneYet(session, accounts, 'consumers', 'Clients create consumers to read streams.'),
    columns: [
      { title: 'Consumer', sort: ({ name }) => name, cell: (row) => twoLines(link(consumerPath(row), row.name), filtersOf(row.info.config).join(', ')) },
      ...(stream ? [] : [
        { title: 'Stream', kind: 'minor', sort: (/** @type {Asset} */ row) => row.stream, cell: (/** @type {Asset} */ row) => row.stream },
        ...accountColumn(session, accounts),
      ]),
      { title: 'State', sort: (row) => state(row)[1], cell: (row) => badge(...state(row)) },
      figure('Waiting', 'num_pending', 'number'),
      figure('Unacknowledged', 'num_ack_pending'),
      { title: 'Backlog trend', kind: 'minor', cell: (row) => sparkline(session.trends.points(trendKey('backlog', row))) },
      { title: 'Delivers', kind: 'number minor', cell: (row) => rate(session.trends.rate(trendKey('delivered', row))) },
    ],
  });
  return { list, total: all.total };
}

/** @param {View} view */
export async function consumers(view) {
  const { list, total } = await consumerTable(view);
  return [heading('Consumers', count(total, 'consumer') + scopeOf(view.session)), h('section.card', list)];
}
