// A server with the extension, whose agent is fake-agent.ts. The test plays the agent's part.
import { once } from "node:events";
import {
  closeSync,
  cpSync,
  fstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  readSync,
  statSync,
  writeFileSync,
} from "node:fs";
import net from "node:net";
import { dirname, join } from "node:path";
import type pg from "pg";
import { own } from "../../harness/installation.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { signal } from "../../signal.js";

export type Message = Record<string, unknown> & { readonly type: string };

/** Polls more often than the default, because a file exchanges thousands of messages and some leases last only 30 ms. */
export function waitForMessage<T>(what: string, probe: () => T | Promise<T>) {
  return waitFor(what, probe, undefined, 3);
}

export function agentPid(server: FakeAgentServer): number {
  return server.messages("started").at(-1)?.pid as number;
}

/** The process that started the agent. */
export function workerOf(agent: number): number {
  return Number(/^PPid:\s+(\d+)/m.exec(readFileSync(`/proc/${agent}/status`, "utf8"))?.[1]);
}

export class FakeAgentServer extends Server {
  /** Does not start the server. A null setting removes one of the defaults below. */
  static async create(settings: Record<string, string | null> = {}): Promise<FakeAgentServer> {
    const server = new FakeAgentServer(await findPlace());
    const { directory } = server;
    cpSync(new URL("./fake-agent.js", import.meta.url), join(directory, "fake-agent.mjs"));
    const node = join(directory, "node");
    const command = `exec "${process.execPath}" "${directory}/fake-agent.mjs" "${directory}" "$@"`;
    writeFileSync(node, `#!/bin/sh\n${command}\n`, { mode: 0o755 });
    for (const name of ["fake-agent.mjs", "node"]) own(join(directory, name));
    const all = Object.entries<string | null>({
      shared_preload_libraries: "pg_replica",
      max_prepared_transactions: "5",
      // Sessions that have written are terminated a tenth of this after the lease ends.
      "pg_replica.failover_timeout_ms": "10min",
      "pg_replica.node_id": "a",
      "pg_replica.node_path": node,
      ...settings,
    });
    return server.init(Object.fromEntries(all.filter((entry): entry is [string, string] => entry[1] !== null)));
  }

  /** Also creates the file's directory. */
  override write(name: string, text: string): void {
    const parent = dirname(join(this.pgdata, name));
    mkdirSync(parent, { recursive: true });
    own(parent);
    super.write(name, text);
  }

  /** @param replication "true" for a physical replication connection, "database" for one that accepts SQL */
  walsender(user: string, name: string, replication: string): Promise<pg.Client> {
    return this.connect({ user, application_name: name, replication } as pg.ClientConfig);
  }

  private readonly allMessages: Message[] = [];
  private readonly messagesByType = new Map<string, Message[]>();
  private messagesLength = 0;

  /** The supervisor's messages to all agents so far, and the events that the agents recorded. */
  messages(type?: string): Message[] {
    this.readMessages();
    return [...(type === undefined ? this.allMessages : (this.messagesByType.get(type) ?? []))];
  }

  /** The file only grows; an incomplete line is left for the next call. */
  private readMessages(): void {
    const path = join(this.directory, "agent.jsonl");
    if ((statSync(path, { throwIfNoEntry: false })?.size ?? 0) === this.messagesLength) return;
    const news = readFrom(path, this.messagesLength);
    const whole = news.subarray(0, news.lastIndexOf("\n") + 1);
    this.messagesLength += whole.length;
    for (const line of whole.toString("utf8").split("\n")) {
      if (line === "") continue;
      const message = JSON.parse(line) as Message;
      this.allMessages.push(message);
      const ofType = this.messagesByType.get(message.type) ?? [];
      ofType.push(message);
      this.messagesByType.set(message.type, ofType);
    }
  }

  async message(type: string, matches: (message: Message) => boolean = () => true): Promise<Message> {
    return waitForMessage(`a message "${type}" to the agent`, () => this.messages(type).find(matches));
  }

  /** Sends lines to the supervisor, through the agent. */
  async say(...lines: readonly (object | string)[]): Promise<void> {
    await waitForMessage("the control socket of the newest fake agent", () => {
      const begun = this.messages("started").length;
      return begun > 0 && this.messages("serving").length === begun;
    });
    const socket = net.connect(join(this.directory, "control"));
    await once(socket, "connect");
    for (const line of lines) socket.write(`${typeof line === "string" ? line : JSON.stringify(line)}\n`);
    socket.end();
    await once(socket, "close");
  }

  private lastId = 0;

  /** Sends a request and returns the reply. */
  async ask(request: object): Promise<Message> {
    const id = ++this.lastId;
    const earlier = this.allMessages.length;
    await this.say({ ...request, id });
    const isReply = (message: Message) => (message.type === "lease" || message.type === "stamp") && message.id === id;
    return waitForMessage(`the answer to ${JSON.stringify(request)}`, () => {
      this.readMessages();
      return this.allMessages.slice(earlier).find(isReply);
    });
  }

  /** Ends recovery. The server stays fenced. */
  async promote(): Promise<this> {
    await this.value("SELECT pg_promote()");
    return this;
  }

  async renew(token: string, durationMs: number): Promise<Message> {
    const stamp = await this.ask({ type: "stamp" });
    return this.ask({ type: "renew", token, stampNs: stamp.boottimeNs, durationMs });
  }

  /** Promotes the server and opens the longest possible lease. */
  async makeWritable(token = "1.1"): Promise<this> {
    await this.promote();
    await this.ask({ type: "token", token });
    await this.renew(token, 600_000);
    await this.ask({ type: "open", token });
    return this;
  }

  async oldestCommitWaitMs(): Promise<number | undefined> {
    const id = 1_000_000 + this.messages("status").length;
    await this.say({ type: "status", id });
    const { status } = await this.message("status", (message) => message.id === id);
    return (status as { oldestCommitWaitMs?: number }).oldestCommitWaitMs;
  }

  async markerKey(): Promise<string> {
    const { config } = await this.message("config");
    return (config as { markerKey: string }).markerKey;
  }

  /** Also waits for the agents and for orphaned backends, which write into the directory until they exit. */
  override async terminate(): Promise<void> {
    await super.terminate();
    await waitFor(`the processes in ${this.directory} to exit`, () => {
      const pids = processesIn(this.directory);
      for (const pid of pids) signal(pid, "SIGCONT");
      return pids.length === 0 || `PIDs ${pids.join(", ")}`;
    });
  }
}

function readFrom(path: string, position: number): Buffer {
  const file = openSync(path, "r");
  try {
    const bytes = Buffer.alloc(fstatSync(file).size - position);
    return bytes.subarray(0, readSync(file, bytes, { position }));
  } finally {
    closeSync(file);
  }
}

/** The processes whose working directory is below `directory`. */
function processesIn(directory: string): number[] {
  return readdirSync("/proc")
    .map(Number)
    .filter((pid) => {
      try {
        return readlinkSync(`/proc/${pid}/cwd`).startsWith(`${directory}/`);
      } catch {
        return false;
      }
    });
}
