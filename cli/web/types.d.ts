// The JSON of `neoctl web`, as far as the console reads it, and what the views share.

/** Bytes: `escaped` is shown, and `hex` is sent back. */
export interface Bytes {
  hex: string;
  escaped: string;
}

export interface Envelope<T> {
  answer: T;
  problems: string[];
}

export interface Store {
  id: number;
  reachable: boolean;
  state: string | null;
  drain?: boolean;
  address: string;
  labels: Record<string, string>;
  timings?: { latency: Percentiles | null; fsync: Percentiles | null } | null;
  /** Only in a replay. */
  faults?: string[];
}

/** In nanoseconds. */
export interface Percentiles {
  p50: number;
  p99: number;
}

export interface Finding {
  what: string;
  next: string;
}

export interface Health {
  level: "healthy" | "degraded" | "unknown" | "offline" | "unavailable" | "unreachable";
  /** The worst first. */
  findings: Finding[];
  /** What limits the stores although nothing has failed. */
  notes?: Finding[];
  without_quorum: number[];
  without_leader: number[];
}

export interface Status {
  role: string;
  term: number;
  purged: number | null;
  applied: number | null;
  committed: number | null;
  last: number | null;
}

export interface Peer {
  id: number;
  store: number;
  role: string;
  /** Null if the store does not answer. */
  status: Status | null;
}

/** `end` is excluded. */
export interface Slots {
  start: number;
  end: number;
}

export interface Region {
  id: number;
  slots: Slots;
  epoch: { version: number; conf_ver: number };
  /** The leader's store. */
  leader: number | null;
  term: number | null;
  why: string | null;
  waiting: string | null;
  bytes: number | null;
  keys: number | null;
  reads: number | null;
  writes: number | null;
  peers: Peer[];
}

export interface Operator {
  region: number;
  steps: string[];
  reason: string;
  seen_ms: number;
  ended_ms: number | null;
}

/** Commands per second, in equal buckets of slots. */
export interface Load {
  reads: number[];
  writes: number[];
}

export interface Sample extends Load {
  at_ms: number;
}

export interface Playground {
  stores: { id: number; process: string; isolated: boolean }[];
  relayed: boolean;
  load: boolean;
}

export interface State {
  at_ms: number;
  source: string;
  kind: "cluster" | "server" | "directory" | "replay";
  writable: boolean;
  /** Only in a replay. */
  problems?: string[];
  /** Not in a replay. */
  health?: Health;
  /** Whether a server runs on the directory whose files are shown. */
  is_running?: boolean;
  stores: Store[];
  regions: Region[];
  operators: Operator[];
  load: Load | null;
  playground: Playground | null;
}

/** A line of the list of events. */
export interface Change {
  at_ms: number;
  kind: string;
  region: number | null;
  text: string;
  reason: string | null;
  /** Of an election. */
  term?: number | null;
}

export interface Entry {
  index: number;
  /** Null if the entry is corrupt. */
  term: number | null;
  /** Not in a replay, whose positions are exact. */
  state?: string;
  commands: number;
  summary: string;
}

export interface Log {
  store: number;
  entries: Entry[];
}

export interface Message {
  time: { ms: number };
  from_store: number;
  to_store: number | null;
  term: number;
  kind: string;
  outcome: string;
  microseconds: number;
  count: number;
  what: string;
}

/** What the Raft view shows of one Region. */
export interface Group {
  logs: Log[];
  messages: Message[];
  problems: string[];
}

/** What the Cluster and Raft views show: a live system, or one moment of a trace. */
export interface Source {
  state: State;
  /** The oldest first, as are the samples. */
  changes: Change[];
  samples: Sample[];
  /** The id of the Region that both views point at. */
  selected: number | null;
  /** Formats a time. */
  clock(ms: number): string;
  /** Reads the logs up to an index, or to their ends, and the messages. */
  group(region: number, to: number | null): Promise<Group>;
}

export interface View {
  root: HTMLElement;
  /** Called when the view is opened, so that it asks again for what no poll brings. */
  enter?(): void;
  render(): void;
}

/** A range of bytes, as `neoctl explain` describes it. */
export interface Field {
  field: string;
  range: [number, number];
  value: string;
  why: string;
  problem?: string;
  children?: Field[];
}

export interface Reading {
  fields: Field;
}

export interface Key {
  hex: string;
  name: string;
  namespace: number;
  type: string | null;
  state: string;
  size: number | null;
  unit: string | null;
  ttl_ms: number | null;
  /** Its beginning. */
  value: string | null;
}

export interface Dump {
  key: Bytes;
  hashed: Bytes;
  slot: number;
  region: number | null;
  type: string | null;
  state: string;
  expire: { utc: string } | null;
  groups: {
    family: string;
    role: string;
    rows: { key: Bytes; value: Bytes & { decoded: Field }; summary: string }[];
    more: boolean;
    packed?: boolean;
  }[];
  packed?: Packed;
}

/** The elements of a collection that are stored in its metadata record. */
export interface Packed {
  bytes: number;
  default_max_elements: number;
  default_max_bytes: number;
  elements: { subkey: Bytes; value: Bytes; score: string | null }[];
}

/** The rows that a command has changed. */
export interface Changed {
  rows: { change: string; family: string; key: Bytes; value: Bytes | null; summary: string }[];
  more: boolean;
  note?: string | null;
}

export interface Transaction extends Changed {
  id: string;
  entries: { region: number; index: number; name: string; what: string }[];
}

export interface Write extends Changed {
  index: number;
  entry: Bytes;
  commands: number;
  steps: { microseconds: number; kind: string; what: string }[];
}

export interface Traced {
  request: Bytes;
  is_write: boolean;
  is_read: boolean;
  key: Bytes;
  slot: number;
  region: number | null;
  store: number;
  redirects: string[];
  reply: { text: string; is_error: boolean; microseconds: number } | null;
  write: Write | null;
  transaction: Transaction | null;
}

/** The answer to each query of `/api/query`. */
export interface Answers {
  logs: { replicas: Log[] };
  messages: { messages: Message[] };
  events: Change[];
  entry: { bytes: Bytes; reading: Reading };
  keys: { keys: Key[]; cursor: string | null; slot: number; types: string[] };
  doctor: { findings: (Finding & { severity: string })[]; unchecked: string[] };
  "slow-log": {
    rows: {
      store: number;
      time: { ms: number };
      microseconds: number;
      command: string;
      client: string;
    }[];
  };
  "hot-keys": { rows: { key: Bytes; slot: number; commands_per_second: number }[] };
  "busy-clients": {
    rows: { store: number; address: string; name: string; commands_per_second: number }[];
  };
  tenants: {
    namespaces: {
      id: number;
      name: string;
      commands_per_second: number;
      bytes_per_second: number;
    }[];
  };
  "last-backup": number | null;
  "dump-key": Dump;
  explain: { readings: Reading[] };
}

/** A line of a simulator's trace. */
export interface TraceEvent {
  at_ms: number;
  host: string;
  level: string;
  message: string;
  fields: Record<string, string | undefined>;
}

/** The output of `simulate --json`. */
export interface Outcome {
  seed: number;
  scenario: string;
  violation: string | null;
  events: TraceEvent[];
}
