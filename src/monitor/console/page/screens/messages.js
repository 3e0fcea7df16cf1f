// The messages of a stream: by subject, sequence, time or content.

import { js } from '../data/jetstream.js';
import { firstFrom, newest, stored } from '../data/messages.js';
import { Search } from '../data/search.js';
import { checked } from '../nats/subjects.js';
import { actionButton, messageOf } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { ago, count, moment, parseMoment, parseWhole } from '../ui/format.js';
import { messageView, preview } from '../ui/message.js';
import { grid, PAGE, pageLink } from '../ui/table.js';
import { blank, card, code, loading, paramForm } from '../ui/widgets.js';

/** The columns of a list of stored messages. @param {(message: Message) => string} address @returns {Column<Message>[]} */
export const messageColumns = (address, first = 'Sequence') => [
  { title: first, kind: 'tight', cell: (message) => h('a', { href: address(message) }, String(message.seq)) },
  { title: 'Subject', cell: ({ subject }) => code(subject) },
  { title: 'Payload', kind: 'minor clip', cell: ({ data }) => preview(data) },
  { title: 'Time', kind: 'number minor', cell: ({ time = 0 }) => h('span', { title: moment(time) }, ago(time)) },
];

/** A list, with the chosen message beside it. @param {Child} list @param {Child} detail */
export const split = (list, detail) => h(`div.split.${detail ? 'open' : ''}`, h('section.card', list), detail);

/** @param {View} view @param {string} stream */
export async function messages(view, stream) {
  const { session, params: { seq } } = view;
  const [list, chosen] = await Promise.all([
    // A mistake in a field must leave the fields there.
    listed(view, stream).catch((error) => blank('critical', 'This could not be loaded', messageOf(error))),
    seq ? view.once(['message', seq], () => stored(session, stream, { seq: parseWhole(seq) })) : undefined,
  ]);
  return split(
    [paramForm(view, [['subject', 'Subject filter'], ['from', 'Sequence or time'], ['text', 'Containing text']], 'Show'), list],
    seq && card('Message', chosen ? messageView(chosen) : blank('info', `The stream has no message ${seq}`),
      [chosen && deleteButton(view, stream, chosen.seq), h('a', { href: view.link({ seq: '' }) }, 'Close')]));
}

/** @param {View} view @param {string} stream */
async function listed(view, stream) {
  const { session, params: { subject, from, text } } = view;
  if (!text) endSearch(view);
  const filter = checked(subject || '>');
  const below = !from ? undefined : /^[\d,]+$/.test(from) ? parseWhole(from) + 1n
    : await view.once(['time', from], async () => firstFrom(session, stream, parseMoment(from)));
  if (text) return searched(view, (onchange) => new Search(session, stream, filter, text, below, onchange));
  const page = await view.once(['page', filter, below], () => newest(session, stream, filter, PAGE + 1, below));
  return [
    page.length ? rows(view, page.slice(0, PAGE)) : blank('streams', 'No messages', subject || from ? 'None match here.' : 'This stream is empty.'),
    h('footer', h('span.muted', 'Newest first, back from the sequence or time. Reading here takes nothing from the stream.'), turns(view, 'Older', page[PAGE]?.seq)),
  ];
}

/** @param {View} view @param {Message[]} page */
const rows = (view, page) =>
  grid(messageColumns((message) => view.link({ seq: String(message.seq) })), page, { current: ({ seq }) => String(seq) === view.params.seq });

/** The links to the first page, and to the one that begins at `next`. @param {View} view @param {string} text @param {bigint | undefined} next */
export const turns = (view, text, next) =>
  h('div.actions', pageLink('Newest', view.params.from && view.link({ from: '' })), pageLink(text, next ? view.link({ from: String(next) }) : undefined));

/** @param {View} view */
export function endSearch(view) {
  view.state.search?.stop();
  view.state.search = undefined;
}

/** A search begins when the fields are submitted or the address changes them. @param {View} view @param {(onchange: () => void) => Search} begin */
function searched(view, begin) {
  const { state, params: { subject, from, text } } = view;
  const asked = [state.submitted, subject, from, text].map((part) => part || undefined);
  if (!state.search || asked.some((part, at) => part !== state.asked[at])) {
    endSearch(view);
    Object.assign(state, { asked, search: begin(view.app.draw) });
    view.onleave = () => endSearch(view);
  }
  /** @type {Search} */
  const search = state.search;
  const { found, read, running, complete, below, error } = search;
  const reach = running ? '…' : complete ? ', back to the first.' : below ? `, back to sequence ${below}.` : '.';
  return [
    found.length ? rows(view, found) : running ? loading('Searching…') : blank('streams', `No message that was read has “${text}”`),
    h('footer', h('span.muted', `${found.length} found in ${count(read, 'message')}${reach} ${error ? messageOf(error) : ''}`),
      running ? h('button', { onclick: () => (search.stop(), view.app.draw()) }, 'Stop')
        : turns(view, 'Search on', complete || !below ? undefined : below - 1n)),
  ];
}

/** @param {View} view @param {string} stream @param {bigint} seq */
export function deleteButton(view, stream, seq) {
  const request = js('STREAM.MSG.DELETE', [stream], { seq });
  return actionButton(view, 'Delete message', ['account', request.subject], () => ({
    title: `Delete message ${seq} of ${stream}`,
    about: 'It is removed for good, for all consumers. Those that wait for it go on without it.',
    confirm: String(seq),
    request: () => request,
    async send() {
      await view.session.api(request);
      // A search would still list it.
      if (view.state.search) view.state.search.found = view.state.search.found.filter((/** @type {Message} */ one) => one.seq !== seq);
    },
    done: `Message ${seq} is deleted.`,
  }), 'small.risky');
}
