/**
 * Has the poolers try what a change of primary would require of them. Their open connections prove nothing, because those were
 * made with earlier certificates, passwords and access rules. The primary asks in its route, and they answer in their next poll.
 */

import type { NodeContext } from "../../../agent/context.js";
import { waitUntil, withTimeout } from "../../../agent/runtime/clock.js";
import { type Finding, findingOf, isProblem, skipped, warning } from "../../../control/values/findings.js";
import type { LoginLimits, PoolerRoles } from "../adapters/roles.js";
import { poolerRoleName } from "../state/keys.js";
import { anySuccessor, type CheckAnswer, type CheckRequest } from "../state/route.js";
import type { RosterEntry } from "./roster.js";

export interface PoolerCheckOptions extends Pick<NodeContext, "clock" | "state"> {
  readonly server: { readonly poolerRoles?: Pick<PoolerRoles, "loginLimits"> };
}

const answerTimeoutMs = 5000;
const limitsTimeoutMs = 500;
const spacingMs = 5;
const checkedReplicas = 4;
/** Each login may be written to a server's log. */
const everyMs = 300_000;
const retryMs = 60_000;

export class PoolerCheck {
  readonly #options: PoolerCheckOptions;
  /** Sends the requests. */
  readonly #wake: () => void;
  /** This and the results are by `poolerId`. */
  readonly #awaited = new Map<string, CheckRequest>();
  #results = new Map<string, { readonly findings: readonly Finding[]; readonly poolLimit?: number | undefined }>();
  #limits: LoginLimits | undefined;
  #id = 0;
  #running: Promise<void> | null = null;
  #dueMs: number;

  constructor(options: PoolerCheckOptions, wake: () => void) {
    this.#options = options;
    this.#wake = wake;
    this.#dueMs = options.clock.now() + retryMs;
  }

  get isDue(): boolean {
    return this.#running === null && this.#options.clock.now() >= this.#dueMs;
  }

  /** Changes with each run. */
  get id(): number {
    return this.#id;
  }

  /** Null unless the pooler has yet to answer. */
  requestFor(poolerId: string): CheckRequest | null {
    return this.#awaited.get(poolerId) ?? null;
  }

  findings(connected: readonly RosterEntry[]): Finding[] {
    return [...connected.flatMap(({ id }) => this.#findingsOf(id)), ...this.#ofPools(connected)];
  }

  /** Joins a run that is in progress. */
  async run(connected: readonly RosterEntry[], nodes: CheckRequest["nodes"]): Promise<void> {
    const poolers = sampleOf(connected);
    if (poolers.length === 0) return;
    this.#running ??= this.#run(poolers, nodes).finally(() => {
      this.#running = null;
    });
    await this.#running;
  }

  answered({ id: poolerId, name: pooler }: RosterEntry, { id, problems, poolLimit }: CheckAnswer): void {
    if (id !== this.id || !this.#awaited.delete(poolerId)) return;
    const findings = problems.map(({ level, successor, problem, fix }): Finding => {
      const peer = this.#options.state().members.find(({ name }) => name === successor)?.id;
      const shown = {
        check: "pooler",
        level,
        subject: pooler,
        blocks: [],
        problem: `proxy ${pooler} ${problem}`,
        fix,
      };
      if (peer !== undefined) return findingOf({ wouldStrandPooler: true }, { ...shown, blocks: ["switchover"], peer });
      return successor === anySuccessor
        ? findingOf({ wouldStrandPooler: true, refusesSwitchover: true }, shown)
        : shown;
    });
    this.#results.set(poolerId, { findings, poolLimit });
  }

  #findingsOf(poolerId: string): readonly Finding[] {
    return this.#results.get(poolerId)?.findings ?? [];
  }

  #ofPools(connected: readonly RosterEntry[]): Finding[] {
    const limitOf = ({ id }: RosterEntry) => this.#results.get(id)?.poolLimit;
    // A container that was not checked is like the others with its key.
    const containers = connected.filter((entry) => entry.report.isReplaceable && limitOf(entry) !== undefined);
    const byKey = new Map(containers.map((entry) => [entry.report.digest, limitOf(entry)]));
    const limits = connected.map((entry) => limitOf(entry) ?? byKey.get(entry.report.digest) ?? 0).filter(Boolean);
    const sum = limits.reduce((total, limit) => total + limit, 0);
    if (this.#limits === undefined || sum < this.#limits.connections) return [];
    const proxies = limits.length === 1 ? "one proxy" : `${limits.length} proxies`;
    const problem = `the pools of ${proxies} can open ${sum} connections, and the primary accepts ${this.#limits.connections} from applications`;
    const fix = "Raise max_connections, or lower default_pool_size in each proxy's local.ini and reload PgBouncer.";
    return [warning("pools", "max_connections", problem, fix)];
  }

  async #run(poolers: readonly RosterEntry[], nodes: CheckRequest["nodes"]): Promise<void> {
    const { clock, server } = this.#options;
    const roles = poolers.map(({ report }) => poolerRoleName(String(report.digest)));
    // Other checks report a server that does not answer.
    const limits = server.poolerRoles?.loginLimits(roles).catch(() => undefined);
    if (limits !== undefined) this.#limits = (await withTimeout(clock, limitsTimeoutMs, limits)) ?? this.#limits;
    // A controller may have answered an earlier agent on this node.
    this.#id = Math.max(this.#id + 1, Math.floor(clock.wallMs()));
    this.#results = new Map([...this.#results].filter(([known]) => poolers.some(({ id }) => id === known)));
    for (const [at, { id }] of poolers.entries()) {
      const databases = this.#limits?.databases[roles[at] ?? ""] ?? [];
      this.#awaited.set(id, { id: this.#id, nodes, databases, delayMs: at * spacingMs });
    }
    this.#wake();
    await waitUntil(clock, () => this.#awaited.size === 0, answerTimeoutMs);
    for (const { id, name } of poolers.filter((pooler) => this.#awaited.has(pooler.id))) {
      // Silence does not show that a known problem has ended.
      const silent = { ...skipped("pooler", `proxy ${name} did not answer in time`), subject: name };
      this.#results.set(id, { findings: [...this.#findingsOf(id).filter(isProblem), silent] });
    }
    this.#awaited.clear();
    this.#dueMs = clock.now() + (poolers.some(({ id }) => this.#findingsOf(id).length > 0) ? retryMs : everyMs);
  }
}

/** Containers with one key are alike. */
function sampleOf(connected: readonly RosterEntry[]): RosterEntry[] {
  const counts = new Map<unknown, number>();
  return connected.filter(({ report: { isReplaceable, digest } }) => {
    if (!isReplaceable) return true;
    const count = (counts.get(digest) ?? 0) + 1;
    counts.set(digest, count);
    return count <= checkedReplicas;
  });
}
