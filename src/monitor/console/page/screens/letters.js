// A consumer's dead letters, and sending one again.

import { js } from '../data/jetstream.js';
import { ADVISORIES, KEPT_READ, keptLetters } from '../data/letters.js';
import { stored } from '../data/messages.js';
import { streamPath } from '../findings/finding.js';
import { overlap } from '../nats/subjects.js';
import { actionButton } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { ago, number, parseBytes } from '../ui/format.js';
import { table } from '../ui/table.js';
import { badge, blank, link } from '../ui/widgets.js';
import { REPLICAS } from './streams.js';

/** @param {View} view @param {Asset} consumer */
export async function deadLetters(view, consumer) {
  const { session } = view;
  const { keepers, letters } = await view.once(['letters'], () => keptLetters(session, consumer));
  const heard = session.letters.filter((letter) => letter.stream === consumer.stream && letter.consumer === consumer.name);
  const rows = [...new Map([...letters, ...heard].map((letter) => [letter.id, letter])).values()];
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
    : [h('span.muted', 'No stream keeps these advisories, so only those since you logged in are here.'), keep(view)]));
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

/** @param {View} view */
function keep(view) {
  const name = 'DEAD_LETTERS';
  const config = { name, subjects: ADVISORIES.map((prefix) => `${prefix}.>`), max_age: 14 * 864e11 };
  return actionButton(view, 'Keep them', ['account', `$JS.API.STREAM.CREATE.${name}`], () => ({
    title: 'Keep dead letters in a stream',
    about: 'It stores the advisories of all consumers of this account for 14 days. They name the messages, and do not hold them.',
    fields: [REPLICAS, { name: 'max_bytes', label: 'Max bytes', value: '16 MiB', required: true }],
    request: ({ num_replicas, max_bytes }) => js('STREAM.CREATE', [name], { ...config, max_bytes: parseBytes(max_bytes), num_replicas: Number(num_replicas) }),
    done: `${name} keeps them from now on.`,
  }));
}
