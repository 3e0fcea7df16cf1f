// The list of consumers, with the largest backlog first, and the forms that create and edit one.

import { consumer, consumers as load, isMqtt, js, streams, trendKey } from '../data/jetstream.js';
import { consumerFindings, LABELS } from '../findings/consumers.js';
import { consumerPath } from '../findings/finding.js';
import { filtersOf } from '../nats/subjects.js';
import { sparkline } from '../ui/chart.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { count, NONE, now, number, rate } from '../ui/format.js';
import { checkCommas, choice, DESCRIPTION, fieldsOf, limitSetting, periodSetting, settingsIn, subjectsSetting } from '../ui/settings.js';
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
    ?? new Map(rows.map((row) => [row, consumerFindings(row, byName.get(`${row.account} ${row.stream}`), session.trends, now())]));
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
  const findings = await findingsByConsumer(session, all.rows);
  const rows = stream ? all.rows : all.rows.filter((row) => !isMqtt(row));
  const ofMqtt = all.rows.length - rows.length;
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
  return { list, total: all.total - ofMqtt, ofMqtt };
}

/** @param {View} view */
export async function consumers(view) {
  const { list, total, ofMqtt } = await consumerTable(view);
  const about = [count(total, 'consumer'), scopeOf(view.session), ofMqtt > 0 && ['. ', link(['mqtt'], 'MQTT'), ` has ${number(ofMqtt)} more.`]];
  return [heading('Consumers', about, create(view, 'Create')), h('section.card', list)];
}

/** @type {Setting[]} */
const SETTINGS = [
  subjectsSetting('filter_subjects', 'Filters', 'Separated by spaces; empty for all'),
  DESCRIPTION,
  limitSetting('max_ack_pending', 'Max unacknowledged'),
  periodSetting('ack_wait', 'Ack wait', 'Such as 30s. With a backoff, its first value counts instead'),
  limitSetting('max_deliver', 'Max deliveries'),
];
const EXTENSIONS = 'Extensions are keys in "metadata", such as "ext.dead_letter": "max_deliver,term". The value "off" removes one.';

/** A configuration with its filters as one list. @param {Doc} config @returns {Doc} */
const listed = ({ filter_subject, ...config }) => ({ ...config, filter_subjects: filtersOf({ filter_subject, ...config }) });

/** @param {string} action @param {string} stream @param {Doc} fixed What no field holds. @param {Doc} values @param {Doc} old */
function request(action, stream, fixed, values, old) {
  const { filter_subjects: filters, ...settings } = settingsIn(SETTINGS, values, old);
  checkCommas(filters, old.filter_subjects);
  const filter = filters.length > 1 ? { filter_subjects: filters } : { filter_subject: filters[0] };
  return js('CONSUMER.CREATE', [stream, fixed.name], { stream_name: stream, action, config: { ...fixed, ...filter, ...settings } });
}

/** The button that creates a consumer of this stream, or of one that the user chooses. @param {View} view @param {string} verb @param {string} [stream] */
export function create(view, verb, stream) {
  return actionButton(view, verb, ['account', `$JS.API.CONSUMER.CREATE.${stream ?? '*'}.*`], async () => {
    const names = stream ? [stream] : (await streams(view.session)).rows.filter((row) => !isMqtt(row)).map(({ name }) => name);
    if (!names.length) throw new Error('A consumer reads a stream. Create one first.');
    const usual = { max_ack_pending: 1000, ack_wait: 30e9, ack_policy: 'explicit' };
    return {
      title: 'Create a consumer',
      about: 'It is durable, and clients pull from it. Its name and its start cannot be changed later.',
      fields: [
        { name: 'name', label: 'Name', required: true },
        { name: 'stream', label: 'Stream', options: names.map((name) => /** @type {Header} */ ([name, name])) },
        choice('deliver_policy', 'Start with', { all: 'The first message', new: 'New messages', last: 'The last message' }),
        ...fieldsOf(SETTINGS, usual, EXTENSIONS),
      ],
      request: ({ name, stream, deliver_policy, ...values }) => request('create', stream, { name, durable_name: name, deliver_policy }, values, usual),
      done: 'The consumer is created.',
      next: ({ name, stream }) => ['consumers', view.session.account, stream, name],
    };
  }, stream ? '' : 'primary');
}

/** @param {View} view @param {Asset} consumer @param {Asset | undefined} parent Its stream. */
export function edit(view, { stream, name }, parent) {
  return actionButton(view, 'Edit', ['account', js('CONSUMER.CREATE', [stream, name]).subject], async () => {
    // What the screen shows may be seconds old, and would undo somebody's change.
    const old = listed((await view.session.api(js('CONSUMER.INFO', [stream, name]))).config);
    const removes = (parent?.info.config.retention ?? 'interest') === 'interest';
    return {
      title: `Edit ${name}`,
      about: `It keeps its place in the stream.${removes ? ' A stream with interest retention drops the messages that no filter matches any more.' : ''}`,
      confirm: removes ? name : undefined,
      fields: fieldsOf(SETTINGS, old, EXTENSIONS),
      request: (values) => request('update', stream, { name }, values, old),
      done: `${name} is updated.`,
    };
  });
}
