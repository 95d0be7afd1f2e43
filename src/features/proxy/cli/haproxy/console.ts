/** HAProxy's runtime API. After a reload, former workers keep their sessions, and only the master can reach them. */
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { bracketed } from "../../../../control/diagnosis/view.js";
import type { AdmissionVerdict } from "../../state/admission.js";
import {
  confirmedForMs,
  digest,
  haproxyPaths,
  type Listener,
  listeners,
  type Routing,
  refusingServer,
  relayServer,
  waitingFrontend,
  waitingServers,
} from "../directory/haproxy-files.js";

const answerTimeoutMs = 2000;
/** A request must fit into HAProxy's buffer of 16 kB. */
const commandsAtOnce = 50;
/** How "show sess" marks a session whose connection to the server is established. */
const establishedBackend = " scb=[8,";
const ownServers = [refusingServer, ...waitingServers];

/** A line of "show sess". */
interface Session {
  readonly id: string;
  readonly backend: string;
  readonly server: string;
  readonly isWaiting: boolean;
  readonly isEstablished: boolean;
}

export interface EstablishedSession {
  /** The local port of its connection to the server. */
  readonly port: number;
  end(): Promise<unknown>;
}

interface LoadedServer {
  readonly id: number;
  readonly ip: string;
  readonly port: number;
}

export class HaproxyConsole {
  readonly #paths: ReturnType<typeof haproxyPaths>;

  constructor(directory: string) {
    this.#paths = haproxyPaths(directory);
  }

  async worker(): Promise<{ readonly pid: number; readonly revision: string }> {
    const info = await ask(this.#paths.worker, "show info");
    const pid = Number(/^Pid: (\d+)/m.exec(info)?.[1]);
    if (Number.isNaN(pid)) throw new Error("its console closed the connection");
    return { pid, revision: /^description: (\w+)/m.exec(info)?.[1] ?? "" };
  }

  /** Replaces all verdicts in one step. */
  async setVerdicts(listener: Listener, verdicts: readonly AdmissionVerdict[]): Promise<void> {
    const map = this.#paths.clients(listener);
    const version = /created: (\d+)/.exec(await ask(this.#paths.worker, `prepare map ${map}`))?.[1];
    if (version === undefined) throw new Error(`it has not loaded "${map}"`);
    await this.#run(verdicts.map(({ network, kind }) => `add map @${version} ${map} ${network} ${kind}`));
    await this.#run([`commit map @${version} ${map}`]);
  }

  /** Without targets, a listener's new sessions wait. */
  async setTargets(backend: string, servers: Routing["servers"], targets: readonly string[]): Promise<void> {
    const state = await this.#state(backend);
    // Until its reload, HAProxy may have the configuration of 0.9.0, which has no backends for cancel requests.
    if (state.startsWith("Can't find backend") && !listeners.some((one) => one === backend)) return;
    const loaded = nodeServers(state);
    for (const { name, ip, port } of servers.filter((server) => targets.includes(server.name))) {
      if (ip === null || !/^[\w.-]+$/.test(name)) throw new Error(`it cannot use node ${JSON.stringify(name)}`);
      const server = `${backend}/${name}`;
      // These two answer in prose, also when they succeed. The next command fails if the server is missing.
      if (loaded.has(name)) await ask(this.#paths.worker, `set server ${server} addr ${ip} port ${port}`);
      else await ask(this.#paths.worker, `add server ${server} ${bracketed(ip)}:${port} id ${newId(name, loaded)}`);
      await this.#run([`enable server ${server}`, `set weight ${server} 1`]);
    }
    const others = [...loaded.keys()].filter((name) => !targets.includes(name));
    await this.#run(others.map((name) => `set weight ${backend}/${name} 0`));
  }

  /** Tells HAProxy that its targets are current. The time is in the command, which a frozen HAProxy may read much later. */
  async confirmTargets(): Promise<void> {
    await this.#run([`experimental-mode on;set var proc.confirmed_until int(${Date.now() + confirmedForMs})`]);
  }

  /** Makes the primary address's waiting sessions try again now. Otherwise they do so when their attempts time out. */
  async wakeWaitingSessions(): Promise<void> {
    // The configuration of 0.9.0 lacks this server, and HAProxy answers with an error.
    await ask(this.#paths.worker, `shutdown sessions server ${relayServer}`);
  }

  /** Decides whether the sessions of a listener without targets get an error, including those that are waiting already. */
  async setRefusing(listener: Listener, refuses: boolean): Promise<void> {
    // The configuration of 0.9.0 lacks this server.
    if (!(await this.#state(listener)).includes(` ${refusingServer} `)) return;
    await this.#run([`${refuses ? "enable" : "disable"} server ${listener}/${refusingServer}`]);
  }

  async hasWaitingSessions(): Promise<boolean> {
    return parseSessions(await ask(this.#paths.worker, "show sess")).some(({ isWaiting }) => isWaiting);
  }

  /** True if the listener has had servers besides `kept`, and no client is still connecting to one of those. */
  async isReadyToClose(listener: Listener, kept: readonly string[]): Promise<boolean> {
    if ([...(await this.servers(listener)).keys()].every((name) => kept.includes(name))) return false;
    const sessions = parseSessions(await ask(this.#paths.worker, "show sess"));
    return sessions.filter(isElsewhere(listener, [...kept, ...ownServers])).every(({ isEstablished }) => isEstablished);
  }

  /**
   * Ends the listener's sessions on all servers but `kept`. Returns true if a former worker still had some.
   * @param endsWaiting whether a former worker's waiting sessions end too. They keep trying that worker's last target, which
   * may return as a standby.
   */
  async closeSessions(listener: Listener, kept: readonly string[], endsWaiting: boolean): Promise<boolean> {
    const others = [...(await this.servers(listener)).keys()].filter((name) => !kept.includes(name));
    await this.#run(others.map((name) => `shutdown sessions server ${listener}/${name}`));
    const isObsolete = isElsewhere(listener, [...kept, refusingServer]);
    let hadSessions = false;
    // A former worker refuses commands that name a server.
    for (const worker of await this.#formerWorkers())
      for (const { id, isWaiting } of parseSessions(await worker("show sess")).filter(isObsolete)) {
        hadSessions = true;
        if (endsWaiting || !isWaiting) await worker(`shutdown session ${id}`);
      }
    return hadSessions;
  }

  /** Spares the sessions that are still connecting, which would hang. Returns true if any worker had one to end. */
  async endEstablishedSessions(listener: Listener, name: string): Promise<boolean> {
    let hadSessions = false;
    for await (const { id, worker } of this.#established(listener, name)) {
      hadSessions = true;
      await worker(`shutdown session ${id}`);
    }
    return hadSessions;
  }

  /** Takes a request for each session. */
  async establishedSessions(listener: Listener, name: string): Promise<EstablishedSession[]> {
    const sessions: EstablishedSession[] = [];
    for await (const { id, worker } of this.#established(listener, name)) {
      const portNow = async () => /^ +backend=.* addr=\S+:(\d+)$/m.exec(await worker(`show sess ${id}`))?.[1];
      const port = await portNow();
      // HAProxy gives the ID of a closed session to a later one.
      const end = async () => ((await portNow()) === port ? worker(`shutdown session ${id}`) : "");
      if (port !== undefined) sessions.push({ port: Number(port), end });
    }
    return sessions;
  }

  async *#established(listener: Listener, name: string) {
    for (const worker of [(command: string) => ask(this.#paths.worker, command), ...(await this.#formerWorkers())])
      for (const { id, backend, server, isEstablished } of parseSessions(await worker("show sess")))
        if (backend === listener && server === name && isEstablished) yield { id, worker };
  }

  /** Much cheaper than `hasWaitingSessions`, but misses a session between two attempts. */
  async hasWaitingAttempts(): Promise<boolean> {
    return /^[^,]+,FRONTEND,[^,]*,[^,]*,[1-9]/m.test(
      await ask(this.#paths.worker, `show stat ${waitingFrontend} 1 -1`),
    );
  }

  /**
   * Lets the next attempts of these waiting clients succeed, so that their sessions end. "shutdown session" has no effect on a
   * session whose client has closed. Fails while HAProxy has the configuration of 0.10.0.
   * @param clients as "IP:PORT"
   */
  async dismiss(clients: readonly string[]): Promise<void> {
    await this.#run(clients.map((client) => `set table ${waitingFrontend} key ${client} data.gpt0 1`));
  }

  /** The nodes that have been targets of this listener in the current worker, by name. */
  async servers(listener: Listener): Promise<Map<string, LoadedServer>> {
    return nodeServers(await this.#state(listener));
  }

  /** The master executes the installed program again. Before 2.7, it drops this connection without an answer. */
  async reload(): Promise<void> {
    await ask(this.#paths.master, "reload").catch(() => undefined);
  }

  /** Returns a function for each, which sends it a command. */
  async #formerWorkers(): Promise<Array<(command: string) => Promise<string>>> {
    const [, former = ""] = (await ask(this.#paths.master, "show proc")).split("# old workers");
    const pids = [...former.matchAll(/^(\d+) +worker/gm)].map(([, pid]) => pid);
    return pids.map((pid) => (command) => ask(this.#paths.master, `@!${pid} ${command}`));
  }

  #state(backend: string): Promise<string> {
    return ask(this.#paths.worker, `show servers state ${backend}`);
  }

  /** For commands that print nothing unless they fail. */
  async #run(commands: readonly string[]): Promise<void> {
    for (let at = 0; at < commands.length; at += commandsAtOnce) {
      const answer = (await ask(this.#paths.worker, commands.slice(at, at + commandsAtOnce).join(";"))).trim();
      if (answer !== "") throw new Error(`it refused a command: ${answer.split("\n")[0]}`);
    }
  }
}

/** Picks the nodes' servers from the output of "show servers state", by name. */
function nodeServers(output: string): Map<string, LoadedServer> {
  const rows = [...output.matchAll(/^\d+ \S+ (\d+) (\S+) (\S+)(?: \S+){13} (\d+)/gm)];
  return new Map(
    rows
      .filter(([, , name = ""]) => !ownServers.includes(name))
      .map(([, id, name = "", ip = "", port]) => [name, { id: Number(id), ip, port: Number(port) }]),
  );
}

function parseSessions(output: string): Session[] {
  return [...output.matchAll(/^(0x\w+): .* be=(\S+) srv=(\S+)(.*)/gm)].map(
    ([, id = "", backend = "", server = "", details = ""]) => ({
      id,
      backend,
      server,
      isWaiting: waitingServers.includes(server),
      isEstablished: details.includes(establishedBackend),
    }),
  );
}

/** Matches the listener's sessions on all servers but `kept`. */
function isElsewhere(listener: Listener, kept: readonly string[]): (session: Session) => boolean {
  return ({ backend, server }) => backend === listener && !kept.includes(server);
}

/** A server's ID decides which clients it gets, so it must be the same in every worker. */
function newId(name: string, loaded: ReadonlyMap<string, LoadedServer>): number {
  // HAProxy multiplies the ID by 4096, and keeps 32 bits of that.
  let id = 2 + (digest(name).readUInt32BE() % 1_000_000);
  const taken = [...loaded.values()].map((server) => server.id);
  while (taken.includes(id)) id++;
  return id;
}

function ask(path: string, command: string): Promise<string> {
  const socket = connect({ path, timeout: answerTimeoutMs });
  socket.on("timeout", () =>
    socket.destroy(new Error(`its console did not answer within ${answerTimeoutMs / 1000} s`)),
  );
  return text(socket.end(`${command}\n`));
}
