// One visit to a screen. All that decides what it shows is in the address, so links can be shared.

/** @typedef {Record<string, string | undefined>} Params */

/** The address of a screen. @param {string[]} path @param {Params} [params] */
export function href(path, params = {}) {
  const query = new URLSearchParams(/** @type {string[][]} */ (Object.entries(params).filter(([, value]) => value)));
  return `#/${path.map(encodeURIComponent).join('/')}${query.size ? `?${query}` : ''}`;
}

/** The screen that the address names. */
export function addressed() {
  const [path, query] = location.hash.replace(/^#\/?/, '').split(/\?(.*)/);
  const decode = (/** @type {string} */ part) => new URLSearchParams(`x=${part.replace(/[+&]/g, encodeURIComponent)}`).get('x') ?? '';
  return { path: (path || 'overview').split('/').map(decode), params: Object.fromEntries(new URLSearchParams(query)) };
}

export class View {
  /** @type {Params} */
  params = {};
  /** What the screen keeps from one drawing to the next. @type {Doc} */
  state = {};
  /** The least pause between drawings, for a screen that is costly to draw. */
  rest = 0;
  /** Called when the user leaves the screen. */
  onleave = () => {};
  /** @type {Map<string, Promise<any>>} */
  #loaded = new Map();

  /**
   * @param {Session} session @param {string[]} path
   * @param {{draw(): void, logIn(needs: string): void, standby(): Session | undefined}} app
   */
  constructor(session, path, app) {
    this.session = session;
    this.path = path;
    this.app = app;
  }

  /** The address of this screen with other parameters. @param {Params} changes */
  link(changes) {
    return href(this.path, { ...this.params, ...changes });
  }

  /** Changes parameters without a new entry in the browser's history. @param {Params} changes */
  set(changes) {
    this.params = { ...this.params, ...changes };
    location.replace(this.link({}));
  }

  /**
   * Loads something once, until the user refreshes. For what should not move while it is read.
   * @template T @param {unknown[]} key @param {() => Promise<T>} load @returns {Promise<T>}
   */
  once(key, load) {
    const name = key.join(' ');
    const loading = this.#loaded.get(name) ?? load();
    this.#loaded.set(name, loading);
    loading.catch(() => this.#loaded.delete(name));
    if (this.#loaded.size > 100) this.#loaded.delete(this.#loaded.keys().next().value ?? '');
    return loading;
  }

  /** Asks for everything again. */
  refresh() {
    this.#loaded.clear();
    this.session.cache.expire();
    this.app.draw();
  }
}
