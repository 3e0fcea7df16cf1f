// Starts the console, and draws the screen that the address names, again every few seconds.

import { hearLetters } from './data/letters.js';
import { leaveLogins, takeLogins } from './data/reload.js';
import { http, Session } from './data/session.js';
import { bucket, buckets } from './screens/buckets.js';
import { connection, connections } from './screens/connections.js';
import { consumer } from './screens/consumer.js';
import { consumers } from './screens/consumers.js';
import { live } from './screens/live.js';
import { mqtt } from './screens/mqtt.js';
import { overview } from './screens/overview.js';
import { server } from './screens/server.js';
import { servers } from './screens/servers.js';
import { stream } from './screens/stream.js';
import { streams } from './screens/streams.js';
import { messageOf, toast } from './ui/dialog.js';
import { byId, h, update } from './ui/dom.js';
import { setClock } from './ui/format.js';
import { openLogin } from './ui/login.js';
import { drawShell, onKey, restoreTheme } from './ui/shell.js';
import { addressed, href, View } from './ui/view.js';
import { blank, link, loading, notice } from './ui/widgets.js';

/** By the first part of the path, and the number of names after it. @type {Record<string, (view: View) => Promise<Child>>} */
const SCREENS = {
  'overview 0': overview, 'servers 0': servers, 'servers 1': server, 'connections 0': connections, 'connections 2': connection,
  'streams 0': streams, 'streams 2': stream, 'consumers 0': consumers, 'consumers 3': consumer,
  'buckets 0': buckets, 'buckets 2': bucket, 'live 0': live, 'mqtt 0': mqtt,
};
/** The pauses between drawings. The first are short, since a rate needs two figures. */
const PAUSES = [2200, 2500, 5000];

const screen = byId('screen');
const app = { draw, logIn, standby: () => standby };
/** The login of the other kind, system or account, that the user can switch to. @type {Session | undefined} */
let standby;
/** @type {View} */
let view;
/** Drawings that have begun, the last one that was shown, and the pauses on this screen. */
let [begun, shown, pauses] = [0, 0, 0];
/** The address whose content is on the screen. */
let drawn = '';
let timer = 0;

/** @param {Session} session */
function use(session) {
  const before = [view?.session, standby].filter((one) => one && one !== session);
  standby = before.find((one) => session.mode !== 'monitor' && one?.mode !== 'monitor' && one?.mode !== session.mode);
  for (const one of before) if (one !== standby) one?.logOut();
  session.cache.onlate = draw;
  open(session);
}

/** Switches to the other login if it is of the kind that is needed, and else asks for one. @param {string} needs */
function logIn(needs) {
  if (standby?.mode === needs) use(standby);
  else openLogin(async (credentials) => use(await view.session.logIn(credentials)));
}

function logOut() {
  use(view.session.logOut());
}

/** Follows the address. @param {Session} session */
function open(session) {
  const { path, params } = addressed();
  if (session !== view?.session || href(path) !== href(view.path)) {
    view?.onleave();
    view = new View(session, path, app);
    screen.replaceChildren(loading());
    screen.focus({ preventScroll: true });
    scrollTo(0, 0);
    [drawn, pauses] = ['', 0];
  }
  Object.assign(view, { params, rest: 0 });
  // What is being drawn belongs to the previous address.
  shown = begun;
  screen.ariaBusy = 'true';
  drawShell(view, logOut);
  draw();
}

async function draw() {
  clearTimeout(timer);
  if (document.hidden) return;
  const [turn, { session, path }, address] = [++begun, view, location.hash || '#'];
  const build = SCREENS[`${path[0]} ${path.length - 1}`] ?? unknown;
  session.cache.oldest = Infinity;
  // The screen itself reports a lost connection.
  hearLetters(session).catch(() => {});
  const outcome = await build(view).then((content) => ({ content }), (error) => ({ error }));
  if (turn <= shown) return;
  if (session.refused) {
    toast('critical', `You were logged out. ${session.refused.message}`);
    return logOut();
  }
  shown = turn;
  if ('content' in outcome) update(screen, outcome.content);
  else fail(outcome.error, drawn === address);
  if ('content' in outcome) drawn = address;
  screen.ariaBusy = null;
  drawShell(view, logOut);
  clearTimeout(timer);
  timer = setTimeout(() => (pauses++, draw()), Math.max(view.rest, PAUSES[Math.min(pauses, PAUSES.length - 1)]));
}

/** @param {unknown} error @param {boolean} keep Whether the screen has older figures that are worth keeping. */
function fail(error, keep) {
  if (keep) {
    screen.querySelector(':scope > .notice.critical')?.remove();
    screen.prepend(notice('critical', `${messageOf(error)} What you see is from before; the console keeps trying.`));
    return;
  }
  const again = h('button', { onclick: () => (view ? view.refresh() : location.reload()) }, 'Try again');
  const back = location.hash.includes('?') && h('a.button', { href: href(addressed().path) }, 'Clear the filters');
  update(screen, h('section.card', blank('critical', 'This could not be loaded', messageOf(error), h('div.actions', again, back))));
}

async function unknown() {
  return h('section.card', blank('info', 'There is no such screen', link(['overview'], 'Go to the overview')));
}

async function start() {
  const logins = takeLogins();
  // A page that is reloaded while it still connects passes them on.
  addEventListener('pagehide', () => leaveLogins(view ? [view.session, standby].flatMap((one) => (one?.credentials.lasts ? [one.credentials] : [])) : logins));
  // The browser may bring the page back with its memory.
  addEventListener('pageshow', takeLogins);
  restoreTheme();
  screen.append(loading());
  const [home, { login }] = await Promise.all([http('../varz'), http('settings')]);
  setClock(Date.parse(home.now));
  const session = new Session(home, login);
  const again = await Promise.all((login ? logins : []).map((credentials) =>
    session.logIn(credentials).catch((error) => void toast('critical', `You were logged out. ${messageOf(error)}`))));
  const [first, second] = again.filter((one) => one !== undefined);
  standby = second;
  use(first ?? (login && !home.auth_required ? await session.logIn({}).catch(() => session) : session));
  addEventListener('hashchange', () => open(view.session));
  addEventListener('keydown', (event) => onKey(event, view));
  document.addEventListener('visibilitychange', draw);
}

start().catch((error) => fail(error, false));
