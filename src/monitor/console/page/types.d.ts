// The types that the modules' JSDoc comments share. Browsers do not load this file.

/** A JSON document of the server, with upstream's field names. */
// biome-ignore lint/suspicious/noExplicitAny: the server defines these documents
type Doc = Record<string, any>;
/** An integer of a document. It is a bigint where a number would not be exact. */
type Int = number | bigint;
type Bytes = Uint8Array<ArrayBuffer>;
type Header = [name: string, value: string];
/** Milliseconds since the Unix epoch, and a value. */
type Point = [time: number, value: number];
/** What an element can hold. Strings are always text. */
type Child = Node | string | number | false | null | undefined | Child[];
type Tone = 'critical' | 'warning' | 'info' | 'good' | 'plain';
type Session = import('./data/session.js').Session;
type Trends = import('./data/trends.js').Trends;
type View = import('./ui/view.js').View;

interface Message {
  subject: string;
  headers: Header[];
  data: Bytes;
  reply?: string;
  /** The status of a message from the server, such as 503. */
  status?: number;
  seq?: bigint;
  time?: number;
}

/** A message to send. A `body` that is neither text nor bytes is sent as JSON. */
interface Outgoing {
  subject: string;
  body?: Doc | string | Bytes;
  headers?: Header[];
}

interface Credentials {
  user?: string;
  pass?: string;
  token?: string;
  /** The text of a credentials file, or an nkey's seed. */
  file?: string;
  inbox?: string;
  /** Whether the login survives a reload of the page. */
  lasts?: boolean;
}

interface Server {
  name: string;
  cluster: string;
  /** `unasked`: another server names it, but only the system account could ask it. */
  state: 'up' | 'silent' | 'unasked';
  /** Its last VARZ, also if it is silent now. */
  varz?: Doc;
  routes: Doc[];
  /** When it last answered, or was named by another. */
  heard?: number;
  /** Whether its start time changed while this tab was open. */
  restarted?: boolean;
  /** Whether it is `unasked`, and the server that serves the page lacks its route to it. */
  unrouted?: boolean;
}

/** A stream or a consumer. */
interface Asset {
  account: string;
  name: string;
  /** The stream's name, also for a stream. */
  stream: string;
  /** Its info. Only `config` and, for a stream, `state` are sure to be there. */
  info: Doc;
  /** `follower`: the leader could not be asked, so some figures are missing. */
  source: 'leader' | 'follower' | 'leaderless';
}

interface Account {
  id: string;
  name: string;
  usage: { what: string; used: number; limit: number }[];
}

/** An entry of CONNZ, with its server, its rates in messages a second, and the share of the time that rate limits pause it. */
type Connection = Doc & { server: string; serverId: string; account?: string; inRate?: number; outRate?: number; slowed: number };

interface Finding {
  kind: string;
  severity: 'critical' | 'warning' | 'info';
  /** One sentence, with the figures. */
  text: string;
  advice: string;
  /** The id of the account that it concerns. */
  account?: string;
  /** The path of the screen that shows more, and its parameters. */
  path: string[];
  params?: Record<string, string>;
  /** The troubles that it reports, such as `server n3`. */
  reports?: string[];
  /** The troubles that would explain it, the likeliest first. */
  causes?: string[];
  /** The findings that it explains. */
  effects?: Finding[];
}

interface Field {
  name: string;
  label: string;
  type?: 'text' | 'password' | 'textarea' | 'file';
  options?: [value: string, label: string][];
  value?: string;
  hint?: string;
  required?: boolean;
}

/** The field of a setting, how its text is read, and how its value is shown. */
// biome-ignore lint/suspicious/noExplicitAny: each setting has a type of its own
type Setting = [field: Field, read: (text: string) => unknown, show: (value: any) => string];

/** A change that the user confirms in a dialog. */
interface Action {
  title: string;
  about: string;
  fields?: Field[];
  /** The name that the user must type, for a change that cannot be undone. */
  confirm?: string;
  /** Builds the request from the fields. What it throws is shown as their problem. */
  request(values: Doc): Outgoing;
  /** Replaces sending the request to an API. What it returns stays in the dialog. */
  // biome-ignore lint/suspicious/noConfusingVoidType: it may be a function without a result
  send?(request: Outgoing, values: Doc): Promise<Node | void>;
  /** What has happened, perhaps from the API's answer. */
  done: string | ((answer: Doc) => string);
  /** The path of the screen to open afterwards. */
  next?(values: Doc): string[];
}

interface Column<Row> {
  title: string;
  cell(row: Row): Child;
  sort?(row: Row): Int | string;
  /** `number` aligns right and sorts downwards; narrow windows leave out `minor`. */
  kind?: string;
}
