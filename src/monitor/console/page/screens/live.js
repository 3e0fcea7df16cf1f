// Messages and advisories as they pass, and publishing. Nothing here answers or acknowledges.

import { toText } from '../nats/bytes.js';
import { parse } from '../nats/json.js';
import { checked, literal } from '../nats/subjects.js';
import { actionButton, messageOf } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { count, now, number } from '../ui/format.js';
import { messageView, preview } from '../ui/message.js';
import { grid } from '../ui/table.js';
import { badge, blank, card, code, heading, loading, locked, notice, tabs } from '../ui/widgets.js';
import { messageColumns, split } from './messages.js';
import { trace } from './trace.js';

const LIMITS = [100, 1000, 10_000];
/** The newest messages that are listed. */
const KEPT = 100;

/** All advisories begin alike, in their subjects and in their payloads. @type {Column<Message>[]} */
const ADVISORY_COLUMNS = [
  { title: 'Event', cell: ({ subject }) => code(subject.replace(/^\$(JS\.EVENT\.ADVISORY|SYS)\./, '')) },
  { title: 'Details', kind: 'minor clip', cell: ({ data }) => detailsOf(data) },
];

/** @param {Bytes} data */
function detailsOf(data) {
  try {
    const { type, id, timestamp, server, client, ...details } = parse(toText(data));
    const all = Object.entries({ server: server?.name, client: client?.name, user: client?.user, ...details });
    return all.filter(([, value]) => value && typeof value !== 'object').map((pair) => pair.join(': ')).join(', ').slice(0, 300);
  } catch {
    return preview(data);
  }
}

/** A subscription with a limit, and its newest messages. */
class Tap {
  /** @type {Message[]} */
  messages = [];
  /** The message that is shown; it stays when it leaves the list. @type {Message | undefined} */
  chosen;
  received = 0;
  running = true;
  problem = '';
  /** @type {(() => void)[]} */
  #stops = [];
  // biome-ignore lint/correctness/noUnusedPrivateClassMembers: `||=` reads it
  #drawing = 0;

  /** @param {View} view @param {string[]} subjects @param {number} limit */
  constructor(view, subjects, limit) {
    this.view = view;
    this.limit = limit;
    view.session.client().then((client) => {
      const take = (/** @type {Message} */ message) => {
        if (!message.subject.startsWith(client.inbox)) {
          this.messages = [{ ...message, seq: BigInt(this.received + 1), time: now() }, ...this.messages.slice(0, KEPT - 1)];
        }
        if (++this.received >= limit) this.stop();
        this.#draw();
      };
      const fail = (/** @type {Error} */ error) => this.stop(error);
      if (this.running) this.#stops = subjects.map(checked).map((subject) => client.subscribe({ subject, take, fail }, limit));
    }).catch((error) => this.stop(error));
  }

  /** @param {unknown} [error] */
  stop(error) {
    this.#stops.splice(0).forEach((stop) => stop());
    this.running = false;
    if (error) this.problem = messageOf(error);
    this.#draw();
  }

  #draw() {
    this.#drawing ||= setTimeout(() => {
      this.#drawing = 0;
      this.view.app.draw();
    }, 250);
  }
}

/** @param {View} view */
export async function live(view) {
  const [bar, tab] = tabs(view, ['Messages', 'Advisories', 'Trace']);
  if (view.state.tab !== tab) {
    view.state.tap?.stop();
    view.state = { tab };
    view.onleave = () => view.state.tap?.stop();
  }
  return [
    heading('Live', 'Watch messages as they pass, or ask where a subject leads.', [send(view, 'Request'), send(view, 'Publish')]),
    bar,
    locked(view, 'any', 'Messages are for users who have logged in') || (tab === 'trace' ? await trace(view) : watch(view, tab === 'advisories')),
  ];
}

/** @param {View} view @param {boolean} advisories */
function watch(view, advisories) {
  /** @type {Tap | undefined} */
  const tap = view.state.tap;
  const events = view.session.mode === 'system'
    ? '$JS.EVENT.ADVISORY.> $SYS.ACCOUNT.*.CONNECT $SYS.ACCOUNT.*.DISCONNECT $SYS.SERVER.*.SHUTDOWN $SYS.SERVER.*.LAMEDUCK $SYS.SERVER.*.CLIENT.AUTH.ERR'
    : '$JS.EVENT.ADVISORY.STREAM.> $JS.EVENT.ADVISORY.CONSUMER.>';
  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    const subject = event.target.elements.subject.value.trim();
    if (tap?.running) tap.stop();
    else view.state.tap = new Tap(view, subject.split(/\s+/), Number(event.target.elements.limit.value));
    view.set({ subject, seq: '' });
    view.app.draw();
  };
  const { seq, subject = advisories ? events : '' } = view.params;
  if (tap && String(tap.chosen?.seq) !== seq) tap.chosen = tap.messages.find((message) => String(message.seq) === seq);
  const status = tap && (tap.running ? badge('good', `Listening, ${number(tap.received)} of ${number(tap.limit)}`)
    : badge('plain', `Stopped after ${count(tap.received, 'message')}`));
  const shown = messageColumns((message) => view.link({ seq: String(message.seq) }), 'No.');
  if (advisories) shown.splice(1, 2, ...ADVISORY_COLUMNS);
  return [
    !advisories && notice('info', 'While you listen, requests to these subjects wait for their timeout instead of failing with “no responders”, '
      + 'and a push consumer whose deliver subject you name starts to deliver. The console never answers or acknowledges.'),
    tap?.problem && notice('warning', tap.problem),
    split([
      h('form.toolbar', { onsubmit },
        h('input.wide', { name: 'subject', required: true, placeholder: 'Subjects, such as orders.>', 'aria-label': 'Subjects', value: subject, spellcheck: 'false' }),
        h('select', { name: 'limit', 'aria-label': 'Limit' }, LIMITS.map((limit) => h('option', { value: limit }, `Up to ${number(limit)}`))),
        h('button.primary', tap?.running ? 'Stop' : 'Listen'), status),
      tap?.messages.length ? grid(shown, tap.messages, { current: (message) => message === tap.chosen, key: (message) => message.seq })
        : tap?.running ? loading('Waiting for messages…')
        : blank('live', 'Not listening', advisories ? 'Advisories tell of elections, changes and messages that were given up.' : 'Name a subject to see its messages.'),
    ], tap?.chosen && card('Message', messageView(tap.chosen, false), h('a', { href: view.link({ seq: '' }) }, 'Close'))),
  ];
}

/** @param {string} text @returns {Header[]} */
function headersIn(text) {
  return text.split('\n').filter((line) => line.trim()).map((line) => {
    const [name, value] = line.split(/:(.*)/);
    if (value === undefined) throw new Error(`“${line}” is no header: write Name: value.`);
    return [name.trim(), value.trim()];
  });
}

/** @param {View} view @param {'Publish' | 'Request'} verb */
function send(view, verb) {
  const { subject = '' } = view.params;
  return actionButton(view, verb, ['any'], () => ({
    title: verb === 'Publish' ? 'Publish a message' : 'Send a request',
    about: verb === 'Publish' ? 'Subscribers and streams of the subject get it.' : 'The first answer is shown here.',
    fields: [
      { name: 'subject', label: 'Subject', required: true, value: /[*> ]/.test(subject) ? '' : subject },
      { name: 'payload', label: 'Payload', type: 'textarea' },
      { name: 'headers', label: 'Headers', type: 'textarea', hint: 'One on each line, as Name: value' },
    ],
    request: (values) => ({ subject: literal(values.subject.trim()), body: values.payload, headers: headersIn(values.headers) }),
    async send(request) {
      const client = await view.session.client();
      if (verb === 'Request') return card('Answer', messageView(await client.request(request)));
      await client.publish(request);
    },
    done: 'The message is published.',
  }), verb === 'Publish' ? 'primary' : '');
}
