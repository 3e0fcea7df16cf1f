// The list of streams, and the forms that create and edit one.

import { js, orderOf, streams as load, trendKey } from '../data/jetstream.js';
import { streamPath } from '../findings/finding.js';
import { limitsOf } from '../findings/streams.js';
import { parse, stringify } from '../nats/json.js';
import { checked } from '../nats/subjects.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { bytes, count, homeName, number, parseBytes, parsePeriod, parseWhole, period, rate } from '../ui/format.js';
import { table } from '../ui/table.js';
import { blank, heading, link, meter, muted, replicas, twoLines } from '../ui/widgets.js';

/** @type {Record<string, string>} */
export const RETENTIONS = { limits: 'Limits', interest: 'Interest', workqueue: 'Work queue' };

/** Says whose streams or consumers a list has. @param {Session} session */
export function scopeOf({ mode, home, servers }) {
  if (mode !== 'system') return mode === 'monitor' ? ` on ${homeName(home)}` : '';
  const silent = [...servers.values()].filter(({ state }) => state === 'silent').map(({ name }) => name)
    .sort((a, b) => a.localeCompare(b, 'en', { numeric: true }));
  return ` in all accounts${silent.length ? `; those that are only on ${silent.join(' or ')} may be missing` : ''}`;
}

/** Says why a list is empty. @param {Session} session @param {Account[]} accounts @param {string} what @param {string} about */
export const noneYet = ({ mode }, accounts, what, about) => (accounts.length || mode !== 'account' ? blank(what, `No ${what} yet`, about)
  : blank(what, 'JetStream is off', 'It is not enabled for this server or for this account.'));

/** The column of accounts, for those who see several. @param {Session} session @param {Account[]} accounts @returns {Column<Asset>[]} */
export function accountColumn(session, accounts) {
  const names = new Map(accounts.map(({ id, name }) => [id, name]));
  const nameOf = (/** @type {Asset} */ { account }) => names.get(account) ?? account;
  return session.mode === 'account' ? [] : [{ title: 'Account', kind: 'minor', sort: nameOf, cell: nameOf }];
}

/** A column with a figure of a stream's state. @param {string} title @param {string} figure @param {(value: Int) => string} show @returns {Column<Asset>} */
export const stateColumn = (title, figure, show, kind = 'number') =>
  ({ title, kind, sort: ({ info }) => info.state[figure] ?? 0, cell: ({ info }) => show(info.state[figure]) });

/** @param {Doc} config */
const intake = ({ subjects, mirror, sources }) =>
  subjects?.join(', ') ?? (mirror ? `mirror of ${mirror.name}` : sources && count(sources.length, 'source'));

/** @param {View} view */
export async function streams(view) {
  const { session } = view;
  const { rows, accounts } = await load(session);
  const stored = (/** @type {Asset} */ row) => session.trends.rate(trendKey('stored', row));
  const list = await table(view, {
    rows,
    search: ({ name, account, info }) => [name, account, intake(info.config)],
    empty: noneYet(session, accounts, 'streams', 'A stream stores the messages of its subjects.'),
    columns: [
      { title: 'Stream', sort: orderOf, cell: (row) => twoLines(link(streamPath(row), row.name), intake(row.info.config)) },
      ...accountColumn(session, accounts),
      { title: 'Retention', kind: 'minor', cell: ({ info: { config } }) => twoLines(RETENTIONS[config.retention], config.storage) },
      stateColumn('Messages', 'messages', number),
      stateColumn('Size', 'bytes', bytes),
      { title: 'Rate', kind: 'number minor', sort: (row) => stored(row) ?? 0, cell: (row) => rate(stored(row)) },
      stateColumn('Consumers', 'consumer_count', number, 'number minor'),
      { title: 'Limit', kind: 'minor', sort: ({ info }) => -(limitsOf(info)[0]?.share ?? -1), cell: ({ info }) =>
        limitsOf(info).slice(0, 1).map(({ share }) => meter(share, undefined, refuses(info.config)))[0] ?? muted('none') },
      { title: 'Replicas', kind: 'minor', cell: replicas },
    ],
  });
  return [heading('Streams', count(rows.length, 'stream') + scopeOf(session), create(view)), h('section.card', list)];
}

/** Whether a full stream is a problem. @param {Doc} config */
export const refuses = (config) => config.discard === 'new' || config.retention !== 'limits';

/** @param {string} name @param {string} label @param {Record<string, string>} options @returns {Field} */
export const choice = (name, label, options) => ({ name, label, options: Object.entries(options) });

export const REPLICAS = choice('num_replicas', 'Replicas', { 1: '1', 2: '2', 3: '3', 4: '4', 5: '5' });

/** The settings that have a field, and how its text is read. @type {[Field, (text: string) => unknown, (value: any) => string][]} */
const SETTINGS = [
  [{ name: 'subjects', label: 'Subjects', hint: 'Separated by spaces, such as orders.>' },
    (text) => text.split(/\s+/).filter(Boolean).map(checked), (all) => all.join(' ')],
  [{ name: 'description', label: 'Description' }, String, String],
  [REPLICAS, Number, String],
  [choice('discard', 'When full', { old: 'Drop the oldest', new: 'Refuse new messages' }), String, String],
  [{ name: 'max_msgs', label: 'Max messages', hint: 'Empty for no limit' }, (text) => (text ? parseWhole(text) : -1), (n) => (n > 0 ? `${n}` : '')],
  [{ name: 'max_bytes', label: 'Max bytes', hint: 'Such as 10 GiB' }, (text) => (text ? parseBytes(text) : -1),
    (n) => (n <= 0 ? '' : parseBytes(bytes(n)) === BigInt(n) ? bytes(n) : `${n}`)],
  [{ name: 'max_age', label: 'Max age', hint: 'Such as 7d' }, (text) => (text ? parsePeriod(text) : 0), (n) => (n ? period(n) : '')],
];

/** The fields for `config`, with its other settings as JSON. @param {Doc} config @returns {Field[]} */
function fieldsOf(config) {
  const others = Object.entries(config).filter(([name]) => name !== 'name' && !SETTINGS.some(([field]) => field.name === name));
  return [
    ...SETTINGS.map(([field, , show]) => ({ ...field, value: field.name in config ? show(config[field.name]) : '' })),
    { name: 'others', label: 'Other settings, as JSON', type: 'textarea', value: stringify(Object.fromEntries(others), 2) },
  ];
}

/** A field that is as it was keeps its `old` value, which its text may not hold exactly. @param {string} name @param {Doc} values @param {Doc} old @returns {Doc} */
function configOf(name, values, old = {}) {
  const settings = SETTINGS.map(([{ name: key }, read, show]) =>
    [key, key in old && values[key] === show(old[key]).replace(/[\r\n]/g, '') ? old[key] : read(values[key].trim())]);
  const config = { name, ...Object.fromEntries(settings) };
  const listed = config.subjects.slice(0, -1).find((/** @type {string} */ one) => one.endsWith(',') && !old.subjects?.includes(one));
  if (listed) throw new Error(`Separate subjects by spaces alone. The comma would be part of “${listed}”.`);
  return { ...config, ...parse(values.others.trim() || '{}') };
}

/** @param {View} view */
function create(view) {
  return actionButton(view, 'Create', ['account', '$JS.API.STREAM.CREATE.*'], () => ({
    title: 'Create a stream',
    about: 'Its name, storage and retention cannot be changed later.',
    fields: [
      { name: 'name', label: 'Name', required: true },
      ...fieldsOf({}).toSpliced(2, 0, choice('storage', 'Storage', { file: 'File', memory: 'Memory' }), choice('retention', 'Retention', RETENTIONS)),
    ],
    request: ({ name, storage, retention, ...values }) => js('STREAM.CREATE', [name], { storage, retention, ...configOf(name, values) }),
    done: 'The stream is created.',
    next: ({ name }) => ['streams', view.session.account, name],
  }), 'primary');
}

/** @param {View} view @param {string} name */
export function edit(view, name) {
  return actionButton(view, 'Edit', ['account', `$JS.API.STREAM.UPDATE.${name}`], async () => {
    // What the screen shows may be seconds old, and would undo somebody's change.
    const { config } = await view.session.api(js('STREAM.INFO', [name]));
    return {
      title: `Edit ${name}`,
      about: 'A lower limit removes messages at once.',
      confirm: name,
      fields: fieldsOf(config),
      request: (values) => js('STREAM.UPDATE', [name], configOf(name, values, config)),
      done: 'The stream is updated.',
    };
  });
}
