/** Every data node judges its own access rules for every proxy, because it may serve reads or become the primary. */

import type { NodeContext } from "../../../agent/context.js";
import { sleep } from "../../../agent/runtime/clock.js";
import { abbreviate } from "../../../control/config/diff.js";
import type { HbaRule } from "../../../control/config/hba.js";
import { type Finding, skipped, warning } from "../../../control/values/findings.js";
import { Queue } from "../../../storage/queue.js";
import type { RouteSources } from "../process/route-sources.js";
import { describeLockouts, type KnownProxy, type Lockout, newLockouts, standingLockouts } from "../state/lockouts.js";

export interface LockoutsOptions extends Pick<NodeContext, "clock"> {
  readonly sources: Pick<RouteSources, "rulesInFile" | "rulesInForce" | "resolve">;
  readonly proxies: () => readonly KnownProxy[];
  readonly isServerUp: () => boolean;
}

const everyMs = 60_000;

export class Lockouts {
  readonly #options: LockoutsOptions;
  #findings: readonly Finding[] = [];
  #dueMs = 0;
  #revision = "";
  readonly #checks = new Queue();
  #next: Promise<void> | null = null;

  constructor(options: LockoutsOptions) {
    this.#options = options;
  }

  get findings(): readonly Finding[] {
    return this.#findings;
  }

  /** @param revision changes with the rules in force and with the proxies */
  poll(revision: string): void {
    if (revision !== this.#revision || this.#options.clock.now() >= this.#dueMs) void this.check();
    this.#revision = revision;
  }

  /** Resolves after a check that starts after this call, and so covers a file that was edited but not reloaded. Never rejects. */
  check(): Promise<void> {
    const { clock, proxies, isServerUp } = this.#options;
    this.#dueMs = clock.now() + everyMs;
    this.#next ??= this.#checks.run(async () => {
      this.#next = null;
      const isNeeded = proxies().length > 0 && isServerUp();
      this.#findings = isNeeded ? await this.#read().catch((error: unknown) => [skipped("pooler", error)]) : [];
    });
    return this.#next;
  }

  /** Warnings for a change of the cluster configuration. */
  async review(before: readonly HbaRule[], after: readonly HbaRule[]): Promise<string[]> {
    if (this.#options.proxies().length === 0) return [];
    const [old, proposed] = [await this.#resolve(before), await this.#resolve(after)];
    const found = await this.#forEachProxy((proxy) => newLockouts(old, proposed, proxy));
    return describeLockouts(found, ({ written }) => `the rule "${written?.text}"`).map(
      ({ problem, fix }) => `with this change, ${problem}. ${fix}`,
    );
  }

  async #read(): Promise<Finding[]> {
    const { sources } = this.#options;
    const inForce = (await sources.rulesInForce()) ?? [];
    const inFile = (await sources.rulesInFile()) ?? inForce;
    const present = await this.#judge(inForce, "");
    if (present.length > 0 || JSON.stringify(inFile) === JSON.stringify(inForce)) return present;
    return this.#judge(inFile, "after the next reload, ");
  }

  /** A finding names a rule by its line. It still has the clients' networks, which HTTP clients may not see. */
  async #judge(rules: readonly HbaRule[], when: string): Promise<Finding[]> {
    const resolved = await this.#resolve(rules);
    const found = await this.#forEachProxy((proxy) => standingLockouts(resolved, proxy));
    return describeLockouts(found, ({ line }) => `line ${line} of pg_hba.conf`).map(({ proxies, problem, fix }) => ({
      ...warning("pooler", proxies[0] ?? "", when + problem, fix),
      publicProblem: `${when}the access rules may keep some clients from using ${abbreviate(proxies)}`,
    }));
  }

  #resolve(rules: readonly HbaRule[]) {
    const { sources, proxies } = this.#options;
    return sources.resolve(
      rules,
      proxies().map(({ source }) => source),
    );
  }

  async #forEachProxy(judge: (proxy: KnownProxy) => Lockout[]) {
    const found: Array<{ proxy: KnownProxy; lockout: Lockout }> = [];
    for (const proxy of this.#options.proxies()) {
      found.push(...judge(proxy).map((lockout) => ({ proxy, lockout })));
      // Many proxies and rules must not delay the renewal of the lease.
      await sleep(this.#options.clock, 1);
    }
    return found;
  }
}
