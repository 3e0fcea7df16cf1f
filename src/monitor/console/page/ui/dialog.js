// Dialogs, and the actions that change something. Each action shows its request before it is sent.

import { toText } from '../nats/bytes.js';
import { stringify } from '../nats/json.js';
import { payloadOf } from '../nats/wire.js';
import { byId, h, update } from './dom.js';
import { href } from './view.js';
import { icon } from './widgets.js';

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** Shows a message for a few seconds. @param {Tone} tone @param {string} text */
export function toast(tone, text) {
  const element = byId('toasts').appendChild(h(`div.toast.${tone}`, icon(tone), text));
  setTimeout(() => element.remove(), 6000);
}

/** @param {string} title @param {Child} content @returns {HTMLDialogElement} */
export function openDialog(title, content) {
  const dialog = h('dialog', { 'aria-label': title, onclose: () => dialog.remove() }, h('h2', title), content);
  document.body.appendChild(dialog).showModal();
  return dialog;
}

/** Closes the dialog that it is in. */
export const closeButton = (text = 'Cancel') =>
  h('button', { type: 'button', onclick: (/** @type {any} */ event) => event.target.closest('dialog').close() }, text);

/** @param {Field} field */
export function input({ name, label, type = 'text', options, value = '', hint, required }) {
  const shared = { name, required, spellcheck: 'false', autocomplete: 'off' };
  const control = options ? h('select', shared, options.map(([id, text]) => h('option', { value: id, selected: id === value }, text)))
    : type === 'textarea' ? h('textarea', { ...shared, rows: Math.min(12, Math.max(3, value.split('\n').length)) }, value)
    : h('input', { ...shared, type, value });
  return h(`label.field.${type}`, h('span', label), control, hint && h('small', hint));
}

/**
 * A dialog with a form. It stays open with the problem if `submit` fails, or with what `submit` returns.
 * @param {string} title @param {Child} content @param {Node} button @param {(values: Doc) => Promise<Node | void>} submit
 * @param {Child} [last] A field that stays in sight beside the buttons.
 * @returns {HTMLFormElement}
 */
export function openForm(title, content, button, submit, last) {
  const outcome = h('div.outcome', { role: 'alert' });
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (form.ariaBusy) return;
    form.ariaBusy = 'true';
    outcome.replaceChildren();
    try {
      const result = await submit(Object.fromEntries(new FormData(form)));
      if (result) outcome.replaceChildren(result);
      else dialog.close();
    } catch (error) {
      outcome.replaceChildren(h('div.notice.critical', icon('critical'), messageOf(error)));
    }
    form.ariaBusy = null;
    outcome.scrollIntoView({ block: 'nearest' });
  };
  const form = h('form', { onsubmit }, content, outcome, h('footer.actions', last, closeButton(), button));
  const dialog = openDialog(title, form);
  return form;
}

/** @param {Outgoing} request */
function shown({ subject, headers = [], body }) {
  const text = body?.constructor === Object ? stringify(body, 2) : toText(payloadOf(body).subarray(0, 4096));
  return [subject, ...headers.map(([name, value]) => `${name}: ${value}`), text].join('\n').trim();
}

/** @param {View} view @param {string} verb @param {Action} action */
export function openAction(view, verb, action) {
  const { title, about, fields = [], confirm } = action;
  const preview = h('pre.request');
  const button = h(`button.${confirm === undefined ? 'primary' : 'danger'}`, verb);
  const form = openForm(title, [
    h('p.muted', about),
    h('div.fields', fields.map(input)),
    h('div.field', h('span', 'Request'), preview),
  ], button, async (values) => {
    const request = action.request(values);
    const answer = action.send ? {} : await view.session.api(request);
    const result = await action.send?.(request, values);
    if (!result) toast('good', typeof action.done === 'string' ? action.done : action.done(answer));
    view.refresh();
    if (action.next) location.hash = href(action.next(values));
    return result;
  }, confirm !== undefined && input({ name: 'confirm', label: `Type ${confirm} to confirm` }));
  form.oninput = () => {
    const values = Object.fromEntries(new FormData(form));
    const lacking = fields.find(({ name, required }) => required && !(values[name] instanceof File ? values[name].name : values[name]));
    let problem = lacking && `Fill in “${lacking.label}”.`;
    try {
      if (!problem) update(preview, shown(action.request(values)));
    } catch (error) {
      problem = messageOf(error);
    }
    if (problem) update(preview, h('span.muted', problem));
    button.disabled = Boolean(problem) || (confirm !== undefined && values.confirm !== confirm);
  };
  form.dispatchEvent(new Event('input'));
  /** @type {HTMLElement} */ (form.querySelector('input, select, textarea') ?? button).focus();
}

/**
 * A button that opens an action, or says why this user cannot take it.
 * @param {View} view @param {string} verb
 * @param {['account' | 'system' | 'any', string?]} needs The kind of user, and the subject that the action publishes to.
 * @param {() => Action | Promise<Action>} prepare
 * @param {string} [style]
 */
export function actionButton(view, verb, needs, prepare, style = '') {
  const obstacle = view.session.obstacle(...needs);
  const needsOtherUser = view.session.offersLogin && view.session.obstacle(needs[0]);
  const onclick = async () => {
    try {
      if (!obstacle) openAction(view, verb, await prepare());
      else if (needsOtherUser) view.app.logIn(needs[0]);
      else toast('info', obstacle);
    } catch (error) {
      toast('critical', messageOf(error));
    }
  };
  return h(`button.${style}`, { onclick, 'aria-disabled': Boolean(obstacle) && 'true', title: obstacle || undefined }, verb);
}
