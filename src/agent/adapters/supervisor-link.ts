/**
 * The agent's side of fd 3 (JSON lines to and from the supervisor) and fd 4 (the postmaster-death pipe).
 * The messages are described in docs/internals/supervisor-protocol.md.
 */

import { Socket } from "node:net";
import { StringDecoder } from "node:string_decoder";
import * as v from "valibot";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { mapHooks } from "../../control/config/hooks.js";
import type { Mode } from "../../control/durability/mode.js";
import type { LogicalStreams, Successors } from "../../control/server/successors.js";
import { effectiveTags } from "../../control/state/queries.js";
import { knownTags, tagsSchema } from "../../control/state/tags.js";
import type { Token } from "../../control/values/token.js";
import { formatToken, parseToken } from "../../control/values/token.js";
import type { SharedStatus } from "../../postgres/access/worker-access.js";
import type { ReplayEnd } from "../../postgres/server/startup-process.js";
import { AgentError } from "../errors.js";
import type { Link, SharedLease } from "../link.js";
import { DrainingSocket } from "./draining-socket.js";

export interface SupervisorEvents {
  onConfig(config: AgentConfig): void;
  /** The server has begun a clean shutdown. */
  onShutdown(): void;
  /**
   * The postmaster died, and the supervisor expired the lease. `gone` is true if no backend can run
   * again.
   */
  onReleased(message: { readonly gone: boolean; readonly backends: number }): void;
  /** fd 3 closed: the worker is gone. */
  onSupervisorGone(): void;
  /** fd 4 closed: the postmaster is gone. */
  onPostmasterGone(): void;
  /** The supervisor sent an unrecognized message, which indicates a version mismatch. */
  onProtocolError(text: string): void;
}

export const configSchema = v.object({
  nodeId: v.string(),
  peers: v.array(v.object({ name: v.string(), host: v.string(), port: v.number() })),
  raftPort: v.number(),
  listenAddresses: v.string(),
  httpPort: v.number(),
  bootstrap: v.boolean(),
  synchronous: v.picklist(["async", "quorum"]),
  isModeSet: v.exactOptional(v.boolean()),
  failoverTimeoutMs: v.number(),
  advertiseDsn: v.string(),
  replicationUser: v.string(),
  connectionWaitMs: v.number(),
  /** Only the agent of 0.9.0 acts on this. */
  takesSuccessors: v.exactOptional(v.boolean()),
  drainTimeoutMs: v.number(),
  prePromoteTimeoutMs: v.exactOptional(v.number()),
  unresponsiveTimeoutMs: v.number(),
  failoverDelayMs: v.number(),
  leaseWaitMs: v.number(),
  restartAfterUpdate: v.picklist(["auto", "on", "off"]),
  crashRecoveryTimeoutMs: v.number(),
  stateDir: v.string(),
  tags: v.pipe(v.looseObject({}), v.transform(knownTags), tagsSchema, v.transform(effectiveTags)),
  secretFile: v.string(),
  tlsCertFile: v.string(),
  tlsKeyFile: v.string(),
  tlsCaFile: v.string(),
  httpTokenFile: v.string(),
  httpConfigTokenFile: v.exactOptional(v.string()),
  httpTlsCertFile: v.string(),
  httpTlsKeyFile: v.string(),
  httpTlsCaFile: v.string(),
  httpProtectReads: v.boolean(),
  logLevel: v.picklist(["debug", "info", "warning", "error"]),
  maximumLagOnFailover: v.number(),
  hasDefaultLagSize: v.boolean(),
  maximumLagTimeMs: v.exactOptional(v.number()),
  walSpaceReserve: v.number(),
  ...mapHooks(() => v.string()),
  server: v.object({
    pgdata: v.string(),
    bindir: v.string(),
    port: v.number(),
    socketDirectory: v.string(),
    versionNum: v.number(),
    systemIdentifier: v.string(),
    postmasterPid: v.number(),
    dataChecksums: v.boolean(),
    configFile: v.string(),
    lastStop: v.exactOptional(v.picklist(["shutdown", "crash", "recovery"])),
    wasShutDown: v.exactOptional(v.boolean()),
    guardsPools: v.exactOptional(v.boolean()),
    workers: v.exactOptional(v.object({ control: v.string(), sql: v.string() })),
  }),
  markerKey: v.string(),
});

interface StampMessage {
  readonly type: "stamp";
  readonly id: number;
  readonly boottimeNs: string;
}

interface LeaseMessage {
  readonly type: "lease";
  readonly id: number;
  readonly token: string;
  readonly deadlineNs: string;
  readonly open: boolean;
  readonly remainingMs: number;
}

/** These two messages arrive with every renewal, and schema validation would cost more than the rest of the renewal. */
function isOfRenewal(message: Partial<StampMessage | LeaseMessage>): message is StampMessage | LeaseMessage {
  if (typeof message.id !== "number") return false;
  if (message.type === "stamp") return typeof message.boottimeNs === "string";
  return (
    message.type === "lease" &&
    typeof message.token === "string" &&
    typeof message.deadlineNs === "string" &&
    typeof message.open === "boolean" &&
    typeof message.remainingMs === "number"
  );
}

const messageSchema = v.variant("type", [
  v.object({ type: v.literal("status"), id: v.number(), status: v.unknown() }),
  v.object({
    type: v.literal("streams"),
    id: v.number(),
    isUsed: v.boolean(),
    refused: v.array(v.object({ slot: v.string(), requestedLsn: v.string(), switchLsn: v.string() })),
  }),
  v.object({ type: v.literal("config"), config: configSchema }),
  v.object({ type: v.literal("shutdown"), mode: v.optional(v.string()) }),
  v.object({ type: v.literal("released"), token: v.string(), backends: v.number(), gone: v.boolean() }),
  v.object({
    type: v.literal("replay"),
    id: v.number(),
    lsn: v.string(),
    timeline: v.number(),
    atEnd: v.boolean(),
  }),
]);

type Waiter = { readonly resolve: (value: never) => void; readonly reject: (error: Error) => void };

/** The supervisor's output buffer. A status grows with the number of walsenders. */
const maxLineBytes = 1024 * 1024;
/** A worker that does not answer within this time is frozen or gone. The lease then expires by itself. */
const requestTimeoutMs = 2000;

export class SupervisorLink implements Link {
  readonly #socket: Socket;
  readonly #postmaster: Socket;
  readonly #waiters = new Map<number, Waiter & { readonly timer: NodeJS.Timeout }>();
  /** The log lines that the supervisor may not have read yet, by the ID of their receipt. */
  readonly #unconfirmedLines = new Map<number, string>();
  /** Takes the log of an agent that serves `prepare`. */
  logTo: ((line: string) => void) | null = null;
  #nextId = 1;
  #buffer = "";

  constructor(readonly events: SupervisorEvents) {
    this.#socket = new DrainingSocket(3);
    const decoder = new StringDecoder("utf8");
    this.#socket.on("data", (bytes: Buffer) => this.#receive(decoder.write(bytes)));
    // A "close" event follows, and the error adds nothing to it.
    this.#socket.on("error", () => this.#socket.destroy());
    this.#socket.on("close", () => this.#closed());
    this.#postmaster = new Socket({ fd: 4, readable: true, writable: false });
    this.#postmaster.on("error", () => this.#postmaster.destroy());
    this.#postmaster.on("close", () => this.events.onPostmasterGone());
    this.#postmaster.resume();
  }

  log(level: "debug" | "info" | "warning" | "error", message: string): void {
    const line = `pg_replica: ${level}: ${message}\n`;
    if (this.logTo !== null) this.logTo(line);
    else if (this.#socket.destroyed) process.stderr.write(line);
    else {
      // The supervisor exits without reading its input when the server stops, and the last lines say why it stopped. A
      // log message has no reply, so a request without side effects follows it as a receipt.
      const id = this.#nextId++;
      this.#unconfirmedLines.set(id, line);
      this.#send({ type: "log", level, message: message.slice(0, 8000) }, { type: "replay", id });
    }
  }

  stamp(): Promise<string> {
    return this.#request<string>((id) => ({ type: "stamp", id }));
  }

  token(token: Token): Promise<SharedLease> {
    return this.#request<SharedLease>((id) => ({ type: "token", id, token: formatToken(token) }));
  }

  renew(token: Token, stampNs: string, durationMs: number, mode: Mode): Promise<SharedLease> {
    const renewal = { token: formatToken(token), stampNs, durationMs, mode };
    return this.#request<SharedLease>((id) => ({ type: "renew", id, ...renewal }));
  }

  open(token: Token): Promise<SharedLease> {
    return this.#request<SharedLease>((id) => ({ type: "open", id, token: formatToken(token) }));
  }

  expire(): Promise<SharedLease> {
    return this.#request<SharedLease>((id) => ({ type: "expire", id }));
  }

  replay(): Promise<ReplayEnd> {
    return this.#request<ReplayEnd>((id) => ({ type: "replay", id }));
  }

  status(): Promise<SharedStatus> {
    return this.#request<SharedStatus>((id) => ({ type: "status", id }));
  }

  holdConnections(): void {
    this.#send({ type: "hold" });
  }

  allowRepair(): void {
    this.#send({ type: "repair" });
  }

  setSuccessors(successors: Successors): Promise<LogicalStreams> {
    return this.#request<LogicalStreams>((id) => ({ type: "successors", id, ...successors }));
  }

  admitConnections(): void {
    this.#send({ type: "admit" });
  }

  stopServer(mode: "fast" | "immediate"): void {
    this.#send({ type: "stop", mode });
  }

  #request<T>(message: (id: number) => object): Promise<T> {
    const id = this.#nextId++;
    return new Promise<T>((resolve, reject) => {
      if (this.#socket.destroyed) {
        reject(new AgentError("supervisor-gone", "the supervisor has exited"));
        return;
      }
      const timer = setTimeout(() => {
        this.#waiters.delete(id);
        reject(new AgentError("supervisor-silent", `the supervisor did not answer within ${requestTimeoutMs} ms`));
      }, requestTimeoutMs);
      this.#waiters.set(id, { resolve: resolve as (value: never) => void, reject, timer });
      this.#send(message(id));
    });
  }

  /** Uses one write, so that the supervisor reads the messages together. */
  #send(...messages: object[]): void {
    if (this.#socket.destroyed || !this.#socket.writable) return;
    this.#socket.write(messages.map((message) => `${JSON.stringify(message)}\n`).join(""));
  }

  #receive(text: string): void {
    this.#buffer += text;
    for (let end = this.#buffer.indexOf("\n"); end >= 0; end = this.#buffer.indexOf("\n")) {
      const line = this.#buffer.slice(0, end);
      this.#buffer = this.#buffer.slice(end + 1);
      this.#handle(line);
    }
    if (this.#buffer.length > maxLineBytes) {
      this.events.onProtocolError(`the supervisor sent a line of more than ${maxLineBytes} bytes`);
    }
  }

  #handle(line: string): void {
    const message = parseMessage(line);
    if (message === null) {
      this.events.onProtocolError(
        line.startsWith('{"type":"config"')
          ? "the server has loaded a library of pg_replica that this agent cannot work with"
          : `the supervisor sent a message that this agent does not understand: ${line.slice(0, 200)}`,
      );
      return;
    }
    switch (message.type) {
      case "config":
        this.events.onConfig(message.config);
        return;
      case "stamp":
        this.#answer(message.id, message.boottimeNs);
        return;
      case "lease": {
        const { id, token, deadlineNs, remainingMs, open } = message;
        this.#answer(id, { token: parseToken(token), deadlineNs, remainingMs, open });
        return;
      }
      case "streams":
        this.#answer(message.id, message);
        return;
      case "shutdown":
        this.events.onShutdown();
        return;
      case "released":
        this.events.onReleased(message);
        return;
      case "status":
        this.#answer(message.id, message.status);
        return;
      case "replay":
        this.#unconfirmedLines.delete(message.id);
        this.#answer(message.id, message);
        return;
    }
  }

  #answer(id: number, value: unknown): void {
    const waiter = this.#waiters.get(id);
    // The request has already timed out.
    if (waiter === undefined) return;
    this.#waiters.delete(id);
    clearTimeout(waiter.timer);
    waiter.resolve(value as never);
  }

  #closed(): void {
    for (const line of this.#unconfirmedLines.values()) process.stderr.write(line);
    this.#unconfirmedLines.clear();
    for (const waiter of this.#waiters.values()) {
      clearTimeout(waiter.timer);
      waiter.reject(new AgentError("supervisor-gone", "the supervisor has exited"));
    }
    this.#waiters.clear();
    this.events.onSupervisorGone();
  }
}

function parseMessage(line: string): v.InferOutput<typeof messageSchema> | StampMessage | LeaseMessage | null {
  let value: unknown;
  try {
    value = JSON.parse(line);
  } catch {
    return null;
  }
  if (typeof value === "object" && value !== null && isOfRenewal(value)) return value;
  const result = v.safeParse(messageSchema, value);
  return result.success ? result.output : null;
}
