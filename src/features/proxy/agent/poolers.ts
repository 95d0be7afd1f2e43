/** Answers the long polls of `pg_replica proxy follow`, and knows which poolers have drained. */

import type { NodeContext } from "../../../agent/context.js";
import type { Network } from "../../../agent/environment.js";
import { CommandError } from "../../../agent/errors.js";
import type { FeatureMember } from "../../../agent/features.js";
import { sleep } from "../../../agent/runtime/clock.js";
import type { OptionalPart } from "../../../agent/runtime/containment.js";
import { splitAddress } from "../../../control/diagnosis/view.js";
import { outageOf } from "../../../control/diagnosis/way-out.js";
import type { Member } from "../../../control/state/member.js";
import { currentHolder, isElectable, isReleased, memberById } from "../../../control/state/queries.js";
import { type Finding, warning } from "../../../control/values/findings.js";
import { tokensEqual } from "../../../control/values/token.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { parseConninfo } from "../../../postgres/client/conninfo.js";
import type { NodeId } from "../../../raft/types.js";
import { Queue } from "../../../storage/queue.js";
import { poolerKeyId } from "../state/keys.js";
import { type Outlook, outlookOf } from "../state/outage.js";
import { plannedPause } from "../state/pause.js";
import {
  type CheckRequest,
  maxProblems,
  neededLeaseWaitMs,
  type Route,
  routePollMs,
  type ServerAddress,
} from "../state/route.js";
import { mergeByCause } from "../state/same-cause.js";
import { PoolerCheck, type PoolerCheckOptions } from "./check.js";
import { revokedKey } from "./commands.js";
import type { OwnNode } from "./own-node.js";
import type { PoolerPoll } from "./report.js";
import { poolerId, Roster, type RosterEntry, tooOld } from "./roster.js";
import { PoolerSweep, type PoolerSweepOptions } from "./sweep.js";
import { TrustOffer } from "./trust-offer.js";

type Components = Pick<FeatureMember, "readBarrier" | "lease" | "driver" | "serverStatus" | "switchoverProgress">;

export interface PoolersOptions extends NodeContext, Components {
  readonly server: PoolerSweepOptions["server"] & PoolerCheckOptions["server"];
  /** The agent's start, if that was earlier. */
  readonly startedAtMs?: number;
  readonly network?: Pick<Network, "peerCa" | "servesOtherCertificate">;
  readonly view?: () => NodeView;
  readonly ownNode?: OwnNode | undefined;
  /** Contains the errors of `ownNode`, without which the route to the primary still works. */
  readonly ownNodePart?: Pick<OptionalPart, "run" | "isFailing">;
}

/** How long poolers need to find an agent that has just started. */
const reconnectMs = 1000;
/** Each one's poll occupies one of a node's 256 HTTP connections, which health checks and metrics need too. */
const mostPoolers = 200;
/** An answer and the next request cost about a millisecond. Beyond this number in `routePollMs`, the polls are kept open for longer. */
const answersPerRound = 10;

export class Poolers {
  readonly roster: Roster;
  readonly offer: TrustOffer;
  readonly #options: PoolersOptions;
  readonly #startedAtMs: number;
  readonly #sweep: PoolerSweep;
  readonly #check: PoolerCheck;
  /** Resumes each open poll. They all have `#polledRevision` already. */
  readonly #polls: Array<(isUnchanged: boolean) => void> = [];
  #polledRevision = "";
  #stopPollTimer = () => {};
  readonly #answers = new Queue();

  constructor(options: PoolersOptions) {
    this.#options = options;
    this.#startedAtMs = options.startedAtMs ?? options.clock.now();
    this.roster = new Roster(options);
    this.offer = new TrustOffer(options);
    this.#sweep = new PoolerSweep(options);
    this.#check = new PoolerCheck(options, () => this.#wake());
  }

  /** False while running poolers may not have reconnected to this agent yet. */
  get areKnown(): boolean {
    const { state, clock } = this.#options;
    return state().poolerKeys === undefined || clock.now() - this.#startedAtMs >= reconnectMs;
  }

  connected(): string[] {
    return this.roster.connected().map(({ name }) => name);
  }

  /** The connected poolers, by the ID of each registered key. */
  byKey(): Record<string, string[]> {
    const connected = this.roster.connected();
    const usersOf = (digest: string) => connected.flatMap(({ name, report }) => (report.digest === digest ? name : []));
    return Object.fromEntries((this.#options.state().poolerKeys ?? []).map((one) => [poolerKeyId(one), usersOf(one)]));
  }

  /** Every node hears the same poolers, so only the primary reports them. */
  get findings(): Finding[] {
    const { state, selfId, lease, config } = this.#options;
    const self = memberById(state(), selfId);
    if (self === undefined || currentHolder(state()) !== selfId) return [];
    const connected = this.roster.connected();
    const withCopies = connected.flatMap(({ name, report }) => (report.usesLookup ? [] : hasCopies(name)));
    const mayBeCutOff = !lease.live || this.#hasLostAddress(selfId);
    const missed = mayBeCutOff ? [] : this.roster.findings(splitAddress(self.address).host);
    const crowded = connected.length > mostPoolers ? [tooMany(this.byKey())] : [];
    const fencedEarly =
      connected.length > 0 && state().durability.inForce !== null ? checkWait(config().leaseWaitMs) : [];
    const ofPoolers = mergeByCause([...withCopies, ...this.#check.findings(connected), ...missed]);
    return [...mostUrgent(ofPoolers), ...crowded, ...fencedEarly];
  }

  /** On the primary, renews the findings about new connections of the poolers. */
  async check(): Promise<void> {
    const { gossip, clock, selfId, state, leaseMs } = this.#options;
    if (!this.#isAuthoritative) return;
    const nodes = state()
      .members.toSorted((a, b) => Number(b.id === selfId) - Number(a.id === selfId))
      .flatMap((member) => {
        const heard = gossip.get(member.id);
        const isSelf = member.id === selfId;
        if (!isSelf && (heard === undefined || clock.now() - heard.receivedAtMs > leaseMs())) return [];
        if (!isSelf && this.#hasLostAddress(member.id)) return [];
        const mayServe = isSelf || (isElectable(member) && heard?.gossip.role === "standby");
        return { name: member.name, agent: agentUrl(member), server: mayServe ? serverAddress(member) : null };
      });
    await this.#check.run(this.roster.connected(), nodes);
  }

  /** That node's own finding has the remedy, and those of the poolers would blame a firewall. */
  #hasLostAddress(id: NodeId): boolean {
    return this.#options.gossip.get(id)?.gossip.facts?.hasLostAddress === true;
  }

  /** The connected poolers that may still send a transaction to this server. */
  undrained(): string[] {
    const progress = this.#options.switchoverProgress();
    return this.roster.connected().flatMap(({ name, drainedFor }) => (drainedFor === progress ? [] : name));
  }

  /** Resolves when there is something new for the pooler. */
  async poll(report: PoolerPoll): Promise<Route> {
    const { digest, revision, state: reported, canCheck, checked } = report;
    const id = poolerId(report);
    this.#requireKey(digest);
    if (report.isTooOld) {
      // Its own log shows only the HTTP status, so the roster reports it too.
      if (!report.isTrial) this.roster.heard({ ...report, state: "down" }, null);
      throw new CommandError("old-member", `proxy ${report.name} ${tooOld.problem}`, tooOld.fix);
    }
    // A controller gets the rules in its other polls.
    if (report.isTrial && canCheck) return this.#answer(id, this.#revision());
    if (report.isTrial) return { ...(await this.#answer(id, revision)), ...whyNoWrites(this.#options.view?.()) };
    this.#refreshOwnNode();
    const status = this.#status();
    const isCurrent = revision === this.#revision(status);
    const isDraining = status === "drain";
    // A report that predates this drain says nothing about it: the pooler may be about to resume.
    const drainedFor = isCurrent && isDraining && reported === "drained" ? this.#options.switchoverProgress() : null;
    const entry = this.roster.heard(report, drainedFor);
    if (checked !== undefined) this.#check.answered(entry, checked);
    // A pooler has one request open at a time, so one that is still draining or checking must be free to report again.
    if (isCurrent && !(isDraining && reported === "serving") && this.#checkFor(id, status) === null) {
      this.#wake(revision);
      await this.#hold(entry, status === "open" && reported === "serving" ? report.sayUnchanged : undefined);
      this.#requireKey(digest);
    }
    return this.#answer(id, revision);
  }

  /** Resolves at a change, or when the pooler is due to report again. Until then, its open connection counts as a sign of life. */
  async #hold(entry: RosterEntry, sayUnchanged: PoolerPoll["sayUnchanged"]): Promise<void> {
    for (let rounds = 1; await this.#nextRound(); rounds++) {
      if (rounds * answersPerRound >= this.roster.size || !sayUnchanged?.()) return;
      entry.heardAtMs = this.#options.clock.now();
    }
  }

  /** Resolves with false at a change. All open polls share one timer, because waking up for each would cost more than the work. */
  #nextRound(): Promise<boolean> {
    const end = () => this.#endRound(this.#revision() === this.#polledRevision);
    if (this.#polls.length === 0) this.#stopPollTimer = this.#options.clock.after(routePollMs, end);
    return new Promise((resume) => this.#polls.push(resume));
  }

  #endRound(isUnchanged: boolean): void {
    this.#stopPollTimer();
    for (const resume of this.#polls.splice(0)) resume(isUnchanged);
  }

  /** Answers one pooler in each turn of the event loop, because their polls end all at once. */
  async #answer(pooler: string, knownRevision: string | undefined): Promise<Route> {
    if (this.roster.size > 1) await this.#answers.run(() => sleep(this.#options.clock, 0));
    return this.#route(pooler, knownRevision);
  }

  /** Answers the open polls if the route has changed. */
  wake(): void {
    this.#wake();
  }

  /** Does the periodic work, on which the route to the primary does not depend. */
  notify(): void {
    if (this.#isAuthoritative) void this.#sweep.poll();
    if (this.roster.size > 0 && this.#check.isDue && this.#options.state().handover === null) void this.check();
    if (this.#options.state().poolerKeys !== undefined) this.#refreshOwnNode();
    this.#wake();
  }

  #refreshOwnNode(): void {
    const { ownNode, ownNodePart } = this.#options;
    const refresh = async () => ownNode?.refresh().then(() => this.#wake());
    void (ownNodePart ? ownNodePart.run(refresh) : refresh());
  }

  #wake(current = this.#revision()): void {
    if (current === this.#polledRevision) return;
    this.#polledRevision = current;
    this.#endRound(false);
  }

  /** True on the serving primary. Keys are registered through it, whereas another node may not know a new key yet. */
  get #isAuthoritative(): boolean {
    const { state, selfId, readBarrier } = this.#options;
    return currentHolder(state()) === selfId && readBarrier.caughtUp && this.#status() !== "hold";
  }

  /** True on a primary that is neither draining nor stopping. */
  get isServing(): boolean {
    return this.#isAuthoritative && this.#status() === "open";
  }

  /** A controller closes its pooler when it is told "revoked-key". */
  #requireKey(digest: unknown): void {
    if (this.#options.state().poolerKeys?.includes(String(digest))) return;
    if (this.#isAuthoritative) throw revokedKey(String(digest));
    throw new CommandError(
      "not-authenticated",
      "the proxy key is not registered",
      'Run "pg_replica proxy setup" again.',
    );
  }

  /** A check must not delay a pause. */
  #checkFor(pooler: string, status: Route["status"]): CheckRequest | null {
    return status === "open" ? this.#check.requestFor(pooler) : null;
  }

  #revision(status = this.#status()): string {
    const { driver, ownNode } = this.#options;
    return `${driver.status().applied} ${status} ${this.#outlook()} ${this.#check.id} ${this.offer.revision} ${ownNode?.revision ?? 0} ${ownNode?.rulesId ?? ""}`;
  }

  #outlook(): Outlook {
    const { state, gossip, clock } = this.#options;
    return outlookOf({ state: state(), gossip, now: clock.now() });
  }

  #status(): Route["status"] {
    const { selfId, lease, serverStatus, switchoverProgress, gossip } = this.#options;
    const state = this.#options.state();
    const holder = currentHolder(state);
    // Only the primary knows when it stops and when it is back.
    const pause = plannedPause(state);
    if (pause !== null && (pause.outlastsOpening || holder !== selfId)) return "hold";
    if (holder === selfId) {
      const isWritable = lease.open && lease.live && tokensEqual(lease.token, state.current);
      if (!isWritable || serverStatus.leaving || serverStatus.serverGone) return "hold";
      return switchoverProgress()?.draining ? "drain" : "open";
    }
    if (holder === null || state.phase.kind !== "steady" || isReleased(state)) return "hold";
    const latest = gossip.get(holder)?.gossip;
    if (latest?.restartWaitMs !== undefined) return "hold";
    const isLeaving = latest?.switchover?.draining || latest?.state === "stopping" || latest?.state === "stopped";
    return state.handover !== null && isLeaving ? "hold" : "open";
  }

  /** @param knownRevision that of the last route which the pooler has from this agent; it keeps the rules that it had then */
  #route(pooler: string, knownRevision = ""): Route {
    const state = this.#options.state();
    const holder = memberById(state, currentHolder(state) ?? 0);
    const pause = plannedPause(state);
    const fromHolder = holder?.id === this.#options.selfId;
    const status = this.#status();
    const { trust } = this.offer;
    const check = this.#checkFor(pooler, status);
    const { ownNode, ownNodePart, selfId } = this.#options;
    const self = memberById(state, selfId);
    const hasRules = knownRevision.endsWith(` ${ownNode?.rulesId}`);
    const unvouched = ownNodePart?.isFailing && { isReadable: false, wasKeepingUp: undefined, lagging: undefined };
    return {
      revision: this.#revision(status),
      token: state.current ?? { term: 0, index: 0 },
      applied: this.#options.driver.status().applied,
      fromHolder,
      status,
      outlook: this.#outlook(),
      ...(state.durability.inForce !== null && { isQuorum: true }),
      ...((state.protocol ?? 0) >= 7 && { isUpgraded: true }),
      ...(pause && { holdMs: pause.holdMs }),
      primary: holder === undefined ? null : serverAddress(holder),
      agents: state.members.flatMap((member) => agentUrl(member) ?? []),
      ...(trust && { trust }),
      ...(check && { check }),
      servers: state.members.filter(({ kind }) => kind === "data").map(serverAddress),
      ...(ownNode &&
        self && {
          node: {
            name: self.name,
            ...(this.#options.config().server.guardsPools && { guardsPools: true }),
            ...ownNode.condition,
            ...unvouched,
            ...(hasRules && { rules: undefined }),
          },
        }),
    };
  }
}

/** Keeps the order. A node publishes only so many findings, and those of the poolers must not crowd out its own. */
function mostUrgent(findings: readonly Finding[]): Finding[] {
  const urgency = ({ blocks, level }: Finding) =>
    blocks.length > 0 ? 3 : ["unknown", "warning", "error"].indexOf(level);
  const kept = findings.toSorted((a, b) => urgency(b) - urgency(a)).slice(0, maxProblems);
  return findings.filter((finding) => kept.includes(finding));
}

function whyNoWrites(view: NodeView | undefined): Pick<Route, "whyNoWrites"> {
  const outage = view && outageOf(view);
  if (!outage) return {};
  if (outage === "no-majority") return { whyNoWrites: "a majority of its nodes cannot be reached" };
  return { whyNoWrites: (outage === "commits-wait" && view.waitingFor) || "it has no writable primary" };
}

function agentUrl({ httpAddress }: Member): string | null {
  return httpAddress === null || httpAddress.startsWith("https://") ? httpAddress : `http://${httpAddress}`;
}

function tooMany(byKey: Readonly<Record<string, readonly string[]>>): Finding {
  const count = Object.values(byKey).flat().length;
  const [key, users] = Object.entries(byKey).reduce((a, b) => (b[1].length > a[1].length ? b : a));
  const problem = `${count} proxies follow the cluster, and its nodes can serve little more than ${mostPoolers}`;
  const fix = `Let several applications on one host share a proxy. Proxy key ${key} has ${users.length}; if they are not yours, run "pg_replica proxy revoke ${key}".`;
  return warning("pooler", "proxies", problem, fix);
}

/** In quorum mode, warns if the primary can be fenced while the proxies still trust it. */
function checkWait(leaseWaitMs: number): Finding[] {
  if (leaseWaitMs >= neededLeaseWaitMs) return [];
  const problem = `pg_replica.lease_wait (${leaseWaitMs} ms) is shorter than ${neededLeaseWaitMs} ms, so a proxy can send new sessions to a fenced server, where their reads can be stale`;
  const fix = `Run "pg_replica config set pg_replica.lease_wait=${neededLeaseWaitMs / 1000}s".`;
  return [warning("pooler", "pg_replica.lease_wait", problem, fix)];
}

function hasCopies(name: string): Finding {
  const problem = `proxy ${name} uses copies of the passwords, and ignores changes to the roles`;
  return warning("pooler", name, problem, 'Run "pg_replica proxy setup --directory DIRECTORY" on its host.');
}

/** Every answer lists them all. */
const serverAddresses = new WeakMap<Member, ServerAddress>();

function serverAddress(member: Member): ServerAddress {
  const known = serverAddresses.get(member);
  if (known !== undefined) return known;
  const parameters = parseConninfo(member.dsn);
  const host = parameters.get("host") ?? splitAddress(member.address).host;
  const address = { name: member.name, host, port: Number(parameters.get("port") ?? 5432) };
  serverAddresses.set(member, address);
  return address;
}
