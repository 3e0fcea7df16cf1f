// The list of streams, and the forms that create and edit one.

import { js, orderOf, streams as load, trendKey } from '../data/jetstream.js';
import { streamPath } from '../findings/finding.js';
import { limitsOf } from '../findings/streams.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { ago, bytes, count, homeName, number, parseBytes, rate, rateLimit } from '../ui/format.js';
import { checkCommas, choice, DESCRIPTION, fieldsOf, limitSetting, periodSetting, settingsIn, subjectsSetting } from '../ui/settings.js';
import { table } from '../ui/table.js';
import { blank, heading, link, meter, muted, replicas, twoLines } from '../ui/widgets.js';
import { restore } from './restore.js';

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

/** @type {Column<Asset>} */
const BACKUP = {
  title: 'Backup',
  kind: 'minor',
  sort: ({ info }) => info.backup?.time ?? '',
  cell: ({ info }) => (info.backup?.time ? ago(info.backup.time) : muted('none')),
};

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
      { title: 'Limit', kind: 'minor', sort: ({ info }) => -(limitsOf(info)[0]?.share ?? -1), cell: limitCell },
      { title: 'Replicas', kind: 'minor', cell: replicas },
      ...(rows.some(({ info }) => info.backup) ? [BACKUP] : []),
    ],
  });
  return [heading('Streams', count(rows.length, 'stream') + scopeOf(session), [restore(view), create(view)]), h('section.card', list)];
}

/** The fullest limit of a stream, and its rate limit. @param {Asset} stream */
function limitCell({ info }) {
  const [fullest] = limitsOf(info);
  const rated = info.ext?.rate && rateLimit(info.ext.rate);
  return fullest ? twoLines(meter(fullest.share, undefined, refuses(info.config)), rated) : rated || muted('none');
}

/** Whether a full stream is a problem. @param {Doc} config */
export const refuses = (config) => config.discard === 'new' || config.retention !== 'limits';

export const REPLICAS = choice('num_replicas', 'Replicas', { 1: '1', 2: '2', 3: '3', 4: '4', 5: '5' });

/** @type {Setting[]} */
const SETTINGS = [
  subjectsSetting('subjects', 'Subjects', 'Separated by spaces, such as orders.>'),
  DESCRIPTION,
  [REPLICAS, Number, String],
  [choice('discard', 'When full', { old: 'Drop the oldest', new: 'Refuse new messages' }), String, String],
  limitSetting('max_msgs', 'Max messages'),
  [{ name: 'max_bytes', label: 'Max bytes', hint: 'Such as 10 GiB' }, (text) => (text ? parseBytes(text) : -1),
    (n) => (n <= 0 ? '' : parseBytes(bytes(n)) === BigInt(n) ? bytes(n) : `${n}`)],
  periodSetting('max_age', 'Max age', 'Such as 7d'),
];

/** @param {string} name @param {Doc} values @param {Doc} old */
function configOf(name, values, old = {}) {
  const settings = settingsIn(SETTINGS, values, old);
  checkCommas(settings.subjects ?? [], old.subjects);
  return { name, ...settings };
}

/** @param {View} view */
function create(view) {
  return actionButton(view, 'Create', ['account', '$JS.API.STREAM.CREATE.*'], () => ({
    title: 'Create a stream',
    about: 'Its name, storage and retention cannot be changed later.',
    fields: [
      { name: 'name', label: 'Name', required: true },
      ...fieldsOf(SETTINGS, {}).toSpliced(2, 0, choice('storage', 'Storage', { file: 'File', memory: 'Memory' }), choice('retention', 'Retention', RETENTIONS)),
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
      fields: fieldsOf(SETTINGS, config),
      request: (values) => js('STREAM.UPDATE', [name], configOf(name, values, config)),
      done: 'The stream is updated.',
    };
  });
}
