// Where does this subject go? The servers report the way of a message that they do not deliver.

import { toText } from '../nats/bytes.js';
import { parse } from '../nats/json.js';
import { literal } from '../nats/subjects.js';
import { messageOf } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { count } from '../ui/format.js';
import { badge, blank, code, notice, paramForm } from '../ui/widgets.js';

/** By the number of a connection's kind. */
const KINDS = ['client', 'route', 'gateway', 'system', 'leaf node', 'JetStream', 'account'];
const [ROUTE, GATEWAY, LEAF] = [1, 2, 4];

/** @param {Session} session @param {string} subject */
async function reportsOf(session, subject) {
  const client = await session.client();
  const inbox = client.newInbox();
  /** @type {Doc[]} */
  const reports = [];
  /** @type {Header[]} */
  const headers = [['Nats-Trace-Dest', inbox], ['Nats-Trace-Only', 'true']];
  // Each server says how many others it passed the message to. Their reports come in any order.
  const complete = await client.gather({ subject: literal(subject), headers }, ({ data }) => {
    reports.push(parse(toText(data)));
    return reports.some((report) => !hopOf(report)) && reports.length > reports.reduce((sum, { hops = 0 }) => sum + hops, 0);
  }, 4000, inbox);
  return { reports: reports.sort((a, b) => hopOf(a).localeCompare(hopOf(b))), complete };
}

/** A server's place on the way, such as 1.2; empty for the first. @param {Doc} report @returns {string} */
const hopOf = (report) => report.request?.header?.['Nats-Trace-Hop']?.[0] ?? '';

/** @param {Doc} event @returns {[string, Child] | undefined} */
function step({ type, kind, name, cid, acc, subj, sub, queue, to, from, stream, subject, nointerest }) {
  const who = `${KINDS[kind]} ${name || `cid ${cid}`}`;
  if (type === 'in') return ['Arrives', [`from ${who} in ${acc}, on `, code(subj)]];
  if (type === 'sm') return ['Mapped', ['to ', code(to)]];
  if (type === 'se') return ['Exported', [`to ${acc}, as `, code(to)]];
  if (type === 'si') return ['Imported', [code(from), ` is a service of ${acc}, on `, code(to)]];
  if (type === 'js') return ['Stream', [stream, subject && [', as ', code(subject)], nointerest && ', where no consumer wants it']];
  if (type === 'eg') return [sub ? 'Delivered' : 'Forwarded', [`to ${who}`, sub && [', subscribed to ', code(sub)], queue && ` in the queue group ${queue}`]];
  return undefined;
}

/** @param {Doc[]} reports @param {string} subject */
function verdict(reports, subject) {
  const all = reports.flatMap((report) => report.events ?? []);
  const refusal = all.find(({ type, error }) => error && (type === 'js' || type === 'in'));
  if (refusal) return notice('critical', `${refusal.stream ?? 'A server'} would refuse it: ${refusal.error}.`);
  const events = all.filter(({ error }) => !error);
  const streams = [...new Set(events.filter(({ type }) => type === 'js').map(({ stream }) => stream))];
  const clients = events.filter(({ type, kind }) => type === 'eg' && ![ROUTE, GATEWAY, LEAF].includes(kind)).length;
  if (streams.length) return notice('good', `${streams.join(' and ')} would store it, and ${count(clients, 'subscriber')} would get it.`);
  return notice(clients ? 'info' : 'warning', `No stream takes ${subject}, and ${count(clients, 'subscriber')} would get it. `
    + 'A publish that waits for a stream’s acknowledgement fails: add the subject to a stream.');
}

/** @param {View} view */
export async function trace(view) {
  const { subject } = view.params;
  const form = paramForm(view, [['subject', 'Subject, such as orders.new']], 'Trace');
  const shell = (/** @type {Child} */ content) => h('section.card', { 'data-key': 'trace' }, form, content);
  // A link alone publishes nothing: servers before 2.11 would deliver the message.
  if (!subject || view.state.submitted?.subject !== subject) {
    return shell(blank('live', 'Where does a subject go?', 'A trace shows its mappings, imports, streams and subscribers on all servers. Nobody gets a message.'));
  }
  const { reports, complete, error } = await view.once(['trace', subject], () =>
    reportsOf(view.session, subject).then((found) => ({ ...found, error: '' }), (error) => ({ reports: [], complete: false, error: messageOf(error) })));
  if (error) return shell(blank('critical', 'This subject could not be traced', error));
  return shell(h('div.trace',
    complete ? verdict(reports, subject) : notice('warning', 'Not all servers have reported, so this may be incomplete.'),
    reports.map(({ server, events = [] }) => [h('h3', server?.name), h('ol', events.map((/** @type {Doc} */ event) => {
      const [title, text] = step(event) ?? [`${event.type}`, ''];
      return h('li', badge(event.error ? 'critical' : 'plain', title), h('span', text, event.error && `: ${event.error}`));
    }))]),
    view.session.home.mqtt?.port && h('p.muted', 'A trace does not show MQTT subscribers.')));
}
