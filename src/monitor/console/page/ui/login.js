// The login dialog.

import { h } from './dom.js';
import { input, openForm } from './dialog.js';
import { notice } from './widgets.js';

/** @type {Record<string, Field[]>} */
const METHODS = {
  Password: [{ name: 'user', label: 'User' }, { name: 'pass', label: 'Password', type: 'password' }],
  Token: [{ name: 'token', label: 'Token', type: 'password' }],
  'Credentials file': [
    { name: 'file', label: 'File', type: 'file', required: true, hint: 'A .creds file or an nkey’s seed. The seed signs in this tab, and is not sent.' },
  ],
};

/** @param {(credentials: Credentials) => Promise<void>} logIn */
export function openLogin(logIn) {
  const fields = h('div', METHODS.Password.map(input));
  const method = input({ name: 'method', label: 'Log in with', options: Object.keys(METHODS).map((name) => [name, name]) });
  method.onchange = (/** @type {any} */ event) => fields.replaceChildren(...METHODS[event.target.value].map(input));
  openForm('Log in', [
    h('p.muted', 'Log in as any NATS user. A user of an account works with its streams and messages; '
      + 'one of the system account sees and operates all servers. A tab can hold one of each.'),
    !isSecureContext && notice('warning', 'This page came without TLS, so a password or token crosses the network in clear text.'),
    method,
    fields,
    input({
      name: 'reload', label: 'When the page is reloaded', options: [['stay', 'Stay logged in'], ['leave', 'Log out']],
      hint: 'To stay, the secret passes through this tab’s storage, which the browser may write to its disk.',
    }),
    h('details', h('summary', 'Inbox prefix'),
      input({ name: 'inbox', label: 'Prefix', value: '_INBOX', hint: 'For a user who may subscribe only to an inbox of their own.' })),
  ], h('button.primary', 'Log in'), async ({ user, pass, token, file, inbox, reload }) => {
    const text = await file?.slice(0, 1 << 20).text();
    if (text === '') throw new Error('This file is empty.');
    await logIn({ user, pass, token, file: text, inbox: inbox.trim(), lasts: reload === 'stay' });
  });
  fields.querySelector('input').focus();
}
