// A consumer's dead letters, and sending them again.

import { js } from '../data/jetstream.js';
import { ADVISORIES, KEPT_READ, keptLetters, replayAll, storedLetters, whyOf } from '../data/letters.js';
import { stored } from '../data/messages.js';
import { streamPath } from '../findings/finding.js';
import { overlap } from '../nats/subjects.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { ago, count, number, parseBytes, parseWhole } from '../ui/format.js';
import { messageView, preview } from '../ui/message.js';
import { grid, PAGE, table } from '../ui/table.js';
import { badge, blank, card, code, link, twoLines } from '../ui/widgets.js';
import { deleteButton, split, turns } from './messages.js';
import { REPLICAS } from './streams.js';

/** @param {View} view @param {Asset} consumer */
export async function deadLetters(view, consumer) {
  const { session, params } = view;
  /** @type {string} */
  const causes = consumer.info.config.metadata?.['ext.dead_letter'] ?? '';
  const [letters, kept] = await Promise.all([
    storedLetters(session, consumer, PAGE + 1, params.keeper, params.from ? parseWhole(params.from) + 1n : undefined)
      // A user who may not read the stream of other consumers' letters still has the advisories.
      .catch((error) => (causes ? Promise.reject(error) : undefined)),
    view.once(['letters'], () => keptLetters(session, consumer)),
  ]);
  const heard = session.letters.filter((letter) => letter.stream === consumer.stream && letter.consumer === consumer.name);
  // The advisory of a message that has a letter would list it twice, and stay when the letter is sent again.
  const named = [...new Map([...kept.letters, ...heard].map((one) => [one.id, one])).values()].filter(({ cause }) => !causes.includes(cause));
  const stores = letters && (Boolean(causes) || letters.total > 0);
  return [stores && storedList(view, consumer, letters), (!stores || named.length > 0) && await advisories(view, consumer, named, kept.keepers)];
}

/** @param {Message} letter @param {string} name */
const header = ({ headers }, name) => headers.find(([key]) => key === `Dlq-${name}`)?.[1] ?? '';

/** @param {View} view @param {Asset} consumer @param {Awaited<ReturnType<typeof storedLetters>>} letters */
function storedList(view, consumer, { keepers, keeper, total, page }) {
  if (!keeper) {
    const store = keep(view, 'Store them', 'DLQ', ['$DLQ.>'], 'It stores the dead letters of all consumers of this account, and refuses further ones when it is full.', { discard: 'new' }, '1 GiB');
    return h('section.card', blank('info', 'No stream stores the letters', `None takes $DLQ.${consumer.stream}.${consumer.name}.>, so their messages stay unacknowledged.`, store));
  }
  const chosen = page.find(({ seq }) => String(seq) === view.params.seq);
  /** @type {Column<Message>[]} */
  const columns = [
    { title: 'Letter', kind: 'tight', cell: ({ seq }) => h('a', { href: view.link({ seq: String(seq) }) }, String(seq)) },
    { title: 'Message', cell: (letter) => twoLines(code(header(letter, 'Subject')), whyOf(header(letter, 'Reason'), header(letter, 'Text'))) },
    { title: 'Payload', kind: 'minor clip', cell: ({ data }) => preview(data) },
    { title: 'Deliveries', kind: 'number minor', cell: (letter) => header(letter, 'Deliveries') },
    { title: 'Given up', kind: 'number minor', cell: ({ time }) => ago(time) },
    { title: '', kind: 'number', cell: ({ seq }) => replay(view, consumer, seq) },
  ];
  const others = keepers.filter((one) => one !== keeper).map((one) => [' More may be in ', h('a', { href: view.link({ keeper: one, from: '', seq: '' }) }, one), '.']);
  return split([
    h('header', h('span', `${count(total, 'letter')} in `, link(['streams', consumer.account, keeper], keeper), '.', others), total > 0 && replay(view, consumer)),
    page.length ? grid(columns, page.slice(0, PAGE), { current: (letter) => letter === chosen, key: ({ seq }) => seq }) : blank('good', 'No dead letters'),
    (view.params.from || page[PAGE]) && h('footer', h('span.muted', 'Newest first.'), turns(view, 'Older', page[PAGE]?.seq)),
  ], chosen && card('Letter', messageView(chosen), [deleteButton(view, keeper, chosen.seq), h('a', { href: view.link({ seq: '' }) }, 'Close')]));
}

/** The button that sends one letter again, or all. @param {View} view @param {Asset} consumer @param {bigint} [seq] */
function replay(view, { stream, name }, seq) {
  const request = js('CONSUMER.REPLAY', [stream, name], seq ? { seq } : undefined);
  let sent = 0;
  return actionButton(view, seq ? 'Send again' : 'Send all again', ['account', request.subject], () => ({
    title: seq ? `Send letter ${seq} again` : `Send all letters of ${name} again`,
    about: `The server publishes the message of ${seq ? 'the' : 'each'} letter on its subject, and deletes the letter once ${stream} has stored it. `
      + `Only ${name} gets it. Upstream’s servers do not answer this request.`,
    request: () => request,
    async send() {
      const { replayed, remaining } = await (seq ? view.session.api(request) : replayAll(view.session, request)).finally(() => view.refresh());
      sent = replayed;
      if (seq ? !replayed : remaining > 0) throw new Error(`Sent ${count(replayed, 'letter')} again, and ${number(remaining)} remain: ${stream} did not take them, or they failed again.`);
    },
    done: () => `Sent ${count(sent, 'letter')} again.`,
  }), seq ? 'small' : '');
}

/** The messages that only advisories name. @param {View} view @param {Asset} consumer @param {Doc[]} rows @param {string[]} keepers */
async function advisories(view, consumer, rows, keepers) {
  const list = await table(view, {
    rows,
    sort: 'Given up',
    empty: blank(keepers.length ? 'good' : 'info', keepers.length ? 'No dead letters' : 'No dead letters since you logged in',
      'Messages appear here when they reach max_deliver, or when a client terminates them.'),
    columns: [
      { title: 'Message', sort: ({ seq }) => seq, cell: ({ seq }) => link(streamPath(consumer), String(seq), { tab: 'messages', seq: String(seq), from: String(seq) }) },
      { title: 'Reason', cell: ({ why }) => badge('warning', why) },
      { title: 'Deliveries', kind: 'number minor', cell: ({ deliveries }) => number(deliveries) },
      { title: 'Given up', kind: 'number minor', sort: ({ time }) => time, cell: ({ time }) => ago(time) },
      { title: '', kind: 'number', cell: ({ seq }) => sendAgain(view, consumer.stream, seq) },
    ],
  });
  return h('section.card', list, h('footer', keepers.length
    ? h('span.muted', `The newest ${KEPT_READ} of each kind in ${keepers.join(' and ')}, and those that came since you logged in.`)
    : [h('span.muted', 'No stream keeps these advisories, so only those since you logged in are here.'),
      keep(view, 'Keep them', 'DEAD_LETTERS', ADVISORIES.map((prefix) => `${prefix}.>`),
        'It stores the advisories of all consumers of this account for 14 days. They name the messages, and do not hold them.', { max_age: 14 * 864e11 }, '16 MiB')]));
}

/** @param {View} view @param {string} stream @param {bigint} seq */
function sendAgain(view, stream, seq) {
  return actionButton(view, 'Send again', ['account', `$JS.API.STREAM.MSG.GET.${stream}`], async () => {
    const message = await stored(view.session, stream, { seq });
    if (!message) throw new Error(`${stream} no longer has message ${seq}. A work queue drops a message that is terminated.`);
    const { streams } = await view.session.api(js('STREAM.NAMES', [], { subject: message.subject }));
    if (!streams?.includes(stream)) throw new Error(`${stream} takes no publishes on ${message.subject}. Send it again where it came from.`);
    const { subject_transform: transform } = (await view.session.api(js('STREAM.INFO', [stream]))).config;
    if (transform && overlap(transform.src || '>', message.subject)) {
      throw new Error(`${stream} would transform ${message.subject} once more. Send it again where it came from.`);
    }
    // The old message's id would make the copy a duplicate, and its rollup would purge the stream.
    const headers = message.headers.filter(([name]) => !/^nats-/i.test(name));
    return {
      title: `Send message ${seq} again`,
      about: 'A copy is published on its subject, without its Nats- headers. Every consumer and subscriber of that subject gets it.',
      request: () => ({ subject: message.subject, headers: [...headers, ['Nats-Expected-Stream', stream]], body: message.data }),
      done: 'The copy is stored.',
    };
  }, 'small');
}

/**
 * The button that creates a stream for letters or advisories.
 * @param {View} view @param {string} verb @param {string} name @param {string[]} subjects @param {string} about @param {Doc} settings @param {string} size
 */
function keep(view, verb, name, subjects, about, settings, size) {
  return actionButton(view, verb, ['account', `$JS.API.STREAM.CREATE.${name}`], () => ({
    title: 'Keep dead letters in a stream',
    about,
    fields: [REPLICAS, { name: 'max_bytes', label: 'Max bytes', value: size, required: true }],
    request: ({ num_replicas, max_bytes }) =>
      js('STREAM.CREATE', [name], { name, subjects, ...settings, max_bytes: parseBytes(max_bytes), num_replicas: Number(num_replicas) }),
    done: `${name} keeps them from now on.`,
  }));
}
