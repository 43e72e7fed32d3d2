// Rebuilds the state of a simulated cluster from the events of its trace, one at a time.

/**
 * @import { Entry, Log, Message, Operator, Region, State, TraceEvent } from "./types"
 * @typedef {Pick<Region, "id" | "slots" | "epoch">
 *   & { peers: Omit<Region["peers"][0], "status">[] }} Descriptor
 * @typedef {{ role: string, term: number, led: number, purged: number, applied: number,
 *   committed: number, last: number, cause: string, entries: Map<number, Entry> }} Replica
 * @typedef {{ ip: string, store: number | null, isRunning: boolean, faults: string[],
 *   replicas: Map<number, Replica> }} Machine
 */

/** Most messages that are kept of a Region. */
const MESSAGES = 400;

/** The faults that last, by the simulator's names. @type {Map<string, string>} */
const FAULTS = new Map(
  Object.entries({
    Kill: "killed",
    PowerLoss: "no power",
    Shutdown: "shut down",
    Pause: "paused",
    Partition: "partitioned",
    Mute: "cannot send",
    Deafen: "cannot receive",
    PartitionFromMeta: "cut off from meta",
    SlowNetwork: "slow network",
    SlowDisk: "slow disk",
    FullDisk: "full disk",
    Stall: "stalled",
    ClockOffset: "wrong clock",
    Drain: "draining",
    EvictLeaders: "evicting leaders",
  }),
);

/** @type {Map<string, string>} */
const ROLES = new Map(
  Object.entries({
    CAMPAIGNS: "candidate",
    VOTES: "follower",
    FOLLOWS: "follower",
    LEADS: "leader",
  }),
);

/** @template K, V @param {Map<K, V>} map @param {K} key @param {() => V} make */
function entryOf(map, key, make) {
  const value = map.get(key) ?? make();
  map.set(key, value);
  return value;
}

/**
 * Removes the entries outside of a range.
 * @param {Replica} replica @param {number} purged @param {number} last
 */
function keep(replica, purged, last) {
  Object.assign(replica, { purged, last: Math.max(purged, last) });
  for (const index of replica.entries.keys()) {
    if (index <= purged || index > last) replica.entries.delete(index);
  }
}

/**
 * What a message asks for, in the words of `neoctl raft messages`.
 * @param {TraceEvent["fields"]} fields
 */
export function request({ request = "", after, last }) {
  // A leader's confirmation for reads has no name in the protocol.
  const kind = request.replace("REQUEST_", "").replace("UNKNOWN", "confirm").toLowerCase();
  const first = Number(after) + 1;
  const entries =
    first > Number(last) ? `after ${after}` : first < Number(last) ? `${first} to ${last}` : last;
  const what = {
    pre_vote: `pre-vote request, last index ${last}`,
    vote: `vote request, last index ${last}`,
    append: `append ${entries}`,
    transfer_leader: "leader transfer",
    confirm: "confirm leadership",
  }[kind];
  return { kind, what: what ?? kind };
}

export class Simulated {
  at_ms = 0;
  /** By host. @type {Map<string, Machine>} */ machines = new Map();
  /** The host of each store that has ever joined. @type {Map<number, string>} */ hosts = new Map();
  /** The newest that any replica has applied. @type {Map<number, Descriptor>} */ descriptors =
    new Map();
  /** @type {Set<number>} */ merged = new Set();
  /** The store of each peer. @type {Map<number, number>} */ peers = new Map();
  /** By Region. @type {Map<number, Message[]>} */ messages = new Map();
  /** @type {Operator[]} */ operators = [];

  /** @param {string} host */
  #machine(host) {
    /** @returns {Machine} */
    const make = () => ({ ip: "", store: null, isRunning: false, faults: [], replicas: new Map() });
    return entryOf(this.machines, host, make);
  }

  /** @param {string} host @param {number} store */
  #join(host, store) {
    const machine = this.#machine(host);
    // A host whose directory was wiped joins as a new store.
    if (machine.store !== null && machine.store !== store) machine.replicas.clear();
    machine.store = store;
    this.hosts.set(store, host);
  }

  /** @param {TraceEvent} event */
  apply(event) {
    const { at_ms, host, message, fields } = event;
    this.at_ms = at_ms;
    if (fields["step"] === "MACHINE") {
      const names = (fields["faults"] ?? "").match(/[A-Za-z]+/g) ?? [];
      const faults = [...new Set(names.flatMap((it) => FAULTS.get(it) ?? []))];
      const state = { ip: fields["ip"], isRunning: fields["running"] === "true", faults };
      const machine = Object.assign(this.#machine(fields["machine"] ?? ""), state);
      if (!machine.isRunning) machine.replicas.forEach((it) => (it.role = "follower"));
    } else if (message === "store joined") {
      for (const [name, { ip }] of this.machines) {
        if (fields["address"]?.startsWith(`${ip}:`)) this.#join(name, Number(fields["store"]));
      }
    } else if (message === "operator started") {
      const reason = fields["reason"] ?? "";
      const region = Number(/\d+/.exec(reason)?.[0]);
      this.#endOperator(region);
      this.operators.push({ region, steps: [], reason, seen_ms: at_ms, ended_ms: null });
    } else if (message === "operator ended" || message === "Region merged") {
      this.#endOperator(Number(fields["region"]));
    } else if (message === "replica removed") {
      this.#machine(host).replicas.delete(Number(fields["region"]));
    } else if (host.startsWith("node-") && ["replica event", "replica step"].includes(message)) {
      this.#applyToReplica(event);
    }
  }

  /** @param {number} region */
  #endOperator(region) {
    this.operators = this.operators
      .slice(-100)
      .map((it) =>
        it.region === region && it.ended_ms === null ? { ...it, ended_ms: this.at_ms } : it,
      );
  }

  /** @param {TraceEvent} event */
  #applyToReplica({ host, fields }) {
    /** @param {string} name */
    const number = (name) => Number(fields[name]);
    const [region, position, index] = [number("region"), number("position"), number("index")];
    const positions = { term: 0, led: 0, purged: 0, applied: 0, committed: 0, last: 0 };
    /** @returns {Replica} */
    const make = () => ({ role: "follower", cause: "", entries: new Map(), ...positions });
    const replica = entryOf(this.#machine(host).replicas, region, make);
    const kind = fields["step"] ?? fields["kind"] ?? "";
    const role = ROLES.get(kind);
    if (role) Object.assign(replica, { role, term: position });
    switch (kind) {
      case "STARTED":
        Object.assign(replica, { role: "follower", cause: "" });
        return Object.assign(replica, { applied: position, committed: position });
      case "LEADS":
        return (replica.led = position);
      case "FOLLOWS":
        return (replica.cause = "");
      case "LEADER_GONE":
        return (replica.cause = `the process of store ${this.peers.get(number("peer"))} exited`);
      case "ASKED_TO_LEAD":
        return (replica.cause = `store ${this.peers.get(number("peer"))} transferred leadership`);
      case "OPENED":
        return keep(replica, number("purged"), number("last"));
      case "PURGED":
        return keep(replica, Math.max(replica.purged, index), replica.last);
      case "TRUNCATED":
        return keep(replica, replica.purged, position - 1);
      case "SNAPSHOT_INSTALLED":
        return Object.assign(replica, { applied: position, committed: position });
      case "APPENDED":
        replica.last = index;
        return replica.entries.set(index, {
          index,
          term: number("term"),
          commands: 0,
          summary: fields["entry"] ?? "",
        });
      case "COMMITTED":
        return (replica.committed = index);
      case "APPLIED":
        return (replica.applied = index);
      case "MERGED":
        return this.merged.add(number("peer"));
      case "DESCRIPTOR":
        return this.#describe(host, region, fields);
      case "MESSAGE":
        return this.#send(host, replica, fields);
      default:
        return null;
    }
  }

  /** @param {string} host @param {number} id @param {TraceEvent["fields"]} fields */
  #describe(host, id, fields) {
    const listed = [...(fields["peers"] ?? "").matchAll(/(\d+)@(\d+):(\w+)/g)];
    const peers = listed.map(([, id, store, role = ""]) => ({
      id: Number(id),
      store: Number(store),
      role,
    }));
    for (const { id, store } of peers) {
      this.peers.set(id, store);
      if (id === Number(fields["peer"])) this.#join(host, store);
    }
    const slots = { start: Number(fields["start"]), end: Number(fields["end"]) };
    const epoch = { version: Number(fields["version"]), conf_ver: Number(fields["conf_ver"]) };
    const known = this.descriptors.get(id)?.epoch ?? { version: 0, conf_ver: 0 };
    // A replica that waits for its first snapshot has no slots.
    if (
      slots.start < slots.end &&
      epoch.version >= known.version &&
      epoch.conf_ver >= known.conf_ver
    ) {
      this.descriptors.set(id, { id, slots, epoch, peers });
    }
  }

  /** @param {string} host @param {Replica} replica @param {TraceEvent["fields"]} fields */
  #send(host, replica, fields) {
    const [term, microseconds] = [Number(fields["term"]), Number(fields["took_us"])];
    const { kind, what } = request(fields);
    // A leader that restarts goes on in its term, without an election.
    if (["append", "heartbeat"].includes(kind) && replica.led === term && replica.term === term) {
      replica.role = "leader";
    }
    const sent = entryOf(this.messages, Number(fields["region"]), () => []);
    sent.push({
      time: { ms: Math.max(0, this.at_ms - microseconds / 1000) },
      from_store: this.#machine(host).store ?? 0,
      to_store: this.peers.get(Number(fields["to"])) ?? null,
      outcome: (fields["outcome"] ?? "").replace("OUTCOME_", "").toLowerCase(),
      ...{ term, kind, what, microseconds, count: 1 },
    });
    if (sent.length > 2 * MESSAGES) sent.splice(0, MESSAGES);
  }

  /** The machine of a store, unless it holds a newer store now. @param {number} store */
  #machineOf(store) {
    const machine = this.machines.get(this.hosts.get(store) ?? "");
    return machine?.store === store ? machine : undefined;
  }

  /** A replica whose process is running. @param {number} region @param {number} store */
  #replica(region, store) {
    const machine = this.#machineOf(store);
    return machine?.isRunning ? machine.replicas.get(region) : undefined;
  }

  /** @param {Descriptor} descriptor @returns {Region} */
  #region(descriptor) {
    const peers = descriptor.peers.map((peer) => {
      const replica = this.#replica(descriptor.id, peer.store);
      if (!replica) return { ...peer, status: null };
      const { role, term, purged, applied, committed, last } = replica;
      return { ...peer, status: { role, term, purged, applied, committed, last } };
    });
    const leaders = peers.filter((it) => it.status?.role === "leader");
    const leader = leaders
      .sort((one, other) => (one.status?.term ?? 0) - (other.status?.term ?? 0))
      .at(-1);
    const term = leader?.status?.term ?? null;
    const cause =
      leader && (this.#replica(descriptor.id, leader.store)?.cause || "no leader was heard");
    const why = leader
      ? `${cause} → store ${leader.store} requested votes in term ${term} → elected`
      : null;
    const unknown = { waiting: null, bytes: null, keys: null, reads: null, writes: null };
    return { ...descriptor, ...unknown, peers, leader: leader?.store ?? null, term, why };
  }

  /** @returns {State} */
  state() {
    const stores = [...this.hosts].map(([id, address]) => {
      const { isRunning = false, faults = ["wiped"] } = this.#machineOf(id) ?? {};
      return { id, reachable: isRunning, state: null, address, labels: {}, faults };
    });
    const regions = [...this.descriptors.values()].filter((it) => !this.merged.has(it.id));
    const metas = [...this.machines].filter(
      ([name, it]) => name.startsWith("meta-") && it.faults.length > 0,
    );
    return {
      ...{
        at_ms: this.at_ms,
        source: "",
        kind: "replay",
        writable: false,
        load: null,
        playground: null,
      },
      problems: metas.map(([name, { faults }]) => `${name}: ${faults.join(", ")}`),
      stores: stores.sort((one, other) => one.id - other.id),
      regions: regions
        .map((it) => this.#region(it))
        .sort((one, other) => one.slots.start - other.slots.start),
      operators: [...this.operators],
    };
  }

  /**
   * The last entries up to an index.
   * @param {number} region @param {number | null} to @returns {Log[]}
   */
  logs(region, to) {
    return (this.descriptors.get(region)?.peers ?? []).map(({ store }) => {
      const entries = [...(this.#replica(region, store)?.entries.values() ?? [])];
      return { store, entries: entries.filter((it) => it.index <= (to ?? Infinity)).slice(-30) };
    });
  }
}
