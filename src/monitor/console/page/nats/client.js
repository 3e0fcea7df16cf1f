// A NATS client over WebSocket. It never answers or acknowledges a message.

import { uniqueName } from './bytes.js';
import { prove } from './credentials.js';
import { parse, stringify } from './json.js';
import { checked, literal } from './subjects.js';
import { encode, Parser } from './wire.js';

/** Longer than the servers wait for each other when they list streams. */
const TIMEOUT = 8000;

/** The server refused the login, so trying again is useless. */
export class LoginRefused extends Error {}

/** @typedef {{subject: string, take(message: Message): void, fail(error: Error): void}} Listener */

export class Client {
  /** The server's INFO. @type {Doc} */
  info = {};
  /** Why the connection ended. @type {Error | undefined} */
  closed;
  #socket;
  #parser = new Parser();
  #next = 1;
  /** By subscription id. @type {Map<string, Listener>} */
  #subscriptions = new Map();
  /** By reply subject. @type {Map<string, Listener>} */
  #requests = new Map();
  /** Those who wait for a PONG. @type {{resolve(value?: unknown): void, reject(error: Error): void}[]} */
  #flushes = [];
  /** @type {Error | undefined} */
  #lastError;

  /** @param {Credentials} credentials */
  static async connect(credentials) {
    const client = new Client(literal(credentials.inbox || '_INBOX'));
    const timer = setTimeout(() => client.close(new Error('The server does not answer.')), 30_000);
    try {
      // INFO ends this first wait.
      await new Promise((resolve, reject) => client.#flushes.push({ resolve, reject }));
      const proof = await prove(credentials, client.info.nonce ?? '');
      const headers = client.info.headers;
      const options = { name: 'NATS console', lang: 'browser', protocol: 1, verbose: false };
      client.#send(`CONNECT ${stringify({ ...options, headers, no_responders: headers, ...proof })}\r\n`);
      await client.flush();
      await client.#openInbox();
      return client;
    } catch (error) {
      client.close();
      throw error;
    } finally {
      clearTimeout(timer);
    }
  }

  /** @param {string} prefix */
  constructor(prefix) {
    this.inbox = `${prefix}.${uniqueName()}`;
    this.#socket = new WebSocket(new URL('ws', location.href).href.replace(/^http/, 'ws'));
    this.#socket.binaryType = 'arraybuffer';
    this.#socket.onmessage = ({ data }) => {
      for (const { verb, rest, message } of this.#parser.push(new Uint8Array(data))) {
        if (message) this.#subscriptions.get(rest)?.take(message);
        else this.#control(verb, rest);
      }
    };
    this.#socket.onclose = () => this.close(this.#lastError ?? new Error(this.info.server_id
      ? 'The connection to the server is lost.'
      : 'The server takes no connection from this page. If it runs, its log says why.'));
  }

  async #openInbox() {
    this.subscribe({
      subject: `${this.inbox}.*`,
      take: (message) => this.#requests.get(message.subject)?.take(message),
      fail: (error) => this.close(
        new LoginRefused(`${error.message} Set an inbox prefix that this user may subscribe to.`)),
    });
    await this.flush();
  }

  /** @param {string} verb @param {string} rest */
  #control(verb, rest) {
    const greeting = verb === 'INFO' && !this.info.server_id;
    if (verb === 'INFO') this.info = parse(rest);
    if (verb === 'PONG' || greeting) this.#flushes.shift()?.resolve();
    if (verb === 'PING') this.#send('PONG\r\n');
    if (verb === '-ERR') this.#refused(rest.slice(1, -1));
  }

  /** @param {string} text */
  #refused(text) {
    const [, what, subject] = text.match(/^Permissions Violation for (\w+) .*?"(.*?)"/) ?? [];
    if (!what) {
      const Kind = /authoriz|authentic/i.test(text) ? LoginRefused : Error;
      this.#lastError = new Kind(`The server says: ${text}.`);
      return;
    }
    const publishing = what === 'Publish';
    const error = new Error(`This user may not ${publishing ? 'publish' : 'subscribe'} to ${subject}.`);
    const listeners = [...(publishing ? this.#requests : this.#subscriptions).values()];
    listeners.filter((listener) => listener.subject === subject).forEach(({ fail }) => fail(error));
  }

  /** @param {string | Bytes} output */
  #send(output) {
    if (this.closed) throw this.closed;
    this.#socket.send(output);
  }

  close(reason = new Error('The connection is closed.')) {
    if (this.closed) return;
    this.closed = reason;
    this.#socket.close();
    this.#flushes.splice(0).forEach(({ reject }) => reject(reason));
    [...this.#requests.values(), ...this.#subscriptions.values()].forEach(({ fail }) => fail(reason));
  }

  /** Waits until the server has handled all that was sent. */
  flush() {
    this.#send('PING\r\n');
    return new Promise((resolve, reject) => this.#flushes.push({ resolve, reject }));
  }

  /**
   * Subscribes, and returns the function that ends the subscription.
   * @param {Listener} listener
   * @param {number} [limit] The server ends the subscription after this many messages.
   */
  subscribe(listener, limit) {
    const sid = String(this.#next++);
    this.#send(`SUB ${checked(listener.subject)} ${sid}\r\n${limit ? `UNSUB ${sid} ${limit}\r\n` : ''}`);
    this.#subscriptions.set(sid, listener);
    return () => {
      if (this.#subscriptions.delete(sid) && !this.closed) this.#send(`UNSUB ${sid}\r\n`);
    };
  }

  /** Publishes, and waits until the server has taken or refused the message. @param {Outgoing} message */
  publish(message) {
    const id = this.newInbox();
    return new Promise((resolve, reject) => {
      this.#requests.set(id, { subject: message.subject, take() {}, fail: reject });
      this.#send(encode(message, '', this.info.max_payload));
      this.flush().then(resolve, reject);
    }).finally(() => this.#requests.delete(id));
  }

  newInbox() {
    return `${this.inbox}.${this.#next++}`;
  }

  /**
   * Collects answers until there are `enough` or the time is over.
   * @param {Outgoing} message
   * @param {(answer: Message) => boolean} enough Sees each answer.
   * @param {number} timeout
   * @param {string} [inbox] For answers that a header asks for. The message then has no reply subject.
   * @returns {Promise<boolean>} Whether there were enough.
   */
  gather(message, enough, timeout, inbox) {
    const id = inbox ?? this.newInbox();
    let timer = 0;
    return new Promise((resolve, reject) => {
      const take = (/** @type {Message} */ answer) => {
        try {
          if (answer.status === 503) throw new Error(`Nobody listens on ${message.subject}.`);
          if (enough(answer)) resolve(true);
        } catch (error) {
          reject(error);
        }
      };
      this.#requests.set(id, { subject: message.subject, take, fail: reject });
      this.#send(encode(message, inbox ? '' : id, this.info.max_payload));
      timer = setTimeout(resolve, timeout, false);
    }).finally(() => {
      clearTimeout(timer);
      this.#requests.delete(id);
    });
  }

  /** @param {Outgoing} message */
  async request(message, timeout = TIMEOUT) {
    /** @type {Message[]} */
    const answers = [];
    if (await this.gather(message, (answer) => answers.push(answer) > 0, timeout)) return answers[0];
    throw new Error(`No answer to ${message.subject} came within ${timeout / 1000} s.`);
  }
}
