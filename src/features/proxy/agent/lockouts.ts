/** Every data node judges its own access rules for every proxy, because it may serve reads or become the primary. */

import type { NodeContext } from "../../../agent/context.js";
import { withTimeout } from "../../../agent/runtime/clock.js";
import { abbreviate } from "../../../control/config/diff.js";
import { describeError } from "../../../control/errors.js";
import type { HbaRule } from "../../../control/hba/rules.js";
import { type Finding, isProblem, skipped, warning } from "../../../control/values/findings.js";
import { Queue } from "../../../storage/queue.js";
import type { RouteSources } from "../adapters/route-sources.js";
import type { KnownProxy, LockoutQuestion, Prediction } from "../state/lockouts.js";
import type { RouteRule } from "../state/route.js";

export interface LockoutsOptions extends Pick<NodeContext, "clock"> {
  readonly sources: Pick<RouteSources, "rulesInFile" | "rulesInForce" | "resolve">;
  /** Runs in a process of its own. */
  readonly predict: (question: LockoutQuestion, signal?: AbortSignal) => Promise<Prediction[]>;
  readonly proxies: () => readonly KnownProxy[];
  readonly isServerUp: () => boolean;
}

/** Proxies and roles may come and go all the time, and each new prediction starts a process. */
const everyMs = 10_000;
/** Shorter than the timeouts of the requests that wait for a prediction. */
const answerMs = 4000;
const unfinished = "the prediction of lock-outs has not finished";

export class Lockouts {
  readonly #options: LockoutsOptions;
  #findings: readonly Finding[] = [];
  #dueMs = 0;
  #rereadsFile = false;
  /** By the resolved rules, which remain the same object until they change. */
  readonly #predicted = new WeakMap<readonly RouteRule[], { proxies: string; predictions: Prediction[] }>();

  constructor(options: LockoutsOptions) {
    this.#options = options;
  }

  get findings(): readonly Finding[] {
    return this.#findings;
  }

  poll(): void {
    const nowMs = this.#options.clock.now();
    if (nowMs < this.#dueMs) return;
    this.#dueMs = nowMs + everyMs;
    void this.#refresh();
  }

  /** Resolves after a check that starts after this call, and so covers a file that was edited but not reloaded. Never rejects. */
  async check(): Promise<void> {
    this.#rereadsFile = true;
    const finished = this.#refresh().then(() => true);
    if (await withTimeout(this.#options.clock, answerMs, finished)) return;
    this.#findings = [...this.#findings.filter(isProblem), skipped("pooler", unfinished)];
  }

  readonly #refresh = new Queue().coalesce(async () => {
    const isNeeded = this.#options.proxies().length > 0 && this.#options.isServerUp();
    this.#findings = isNeeded ? await this.#read().catch((error: unknown) => [skipped("pooler", error)]) : [];
  });

  /** Warnings for a change of the cluster configuration. A prediction that fails does not prevent the change. */
  async review(before: readonly HbaRule[], after: readonly HbaRule[]): Promise<string[]> {
    const { clock, predict, proxies } = this.#options;
    if (proxies().length === 0) return [];
    const question = { before: await this.#resolve(before), rules: await this.#resolve(after), proxies: proxies() };
    const unwanted = new AbortController();
    const notChecked = (why: string) => [`the change was not checked for lock-outs: ${why}. Run "pg_replica doctor".`];
    const warnings = predict(question, unwanted.signal).then(
      (predictions) => predictions.map(({ problem, fix }) => `with this change, ${problem}. ${fix}`),
      (error: unknown) => notChecked(describeError(error)),
    );
    const answer = await withTimeout(clock, answerMs, warnings);
    unwanted.abort();
    return answer ?? notChecked("that takes too long");
  }

  async #read(): Promise<Finding[]> {
    const { sources } = this.#options;
    const rereadsFile = this.#rereadsFile;
    this.#rereadsFile = false;
    const inForce = (await sources.rulesInForce()) ?? [];
    const inFile = (await sources.rulesInFile(rereadsFile)) ?? inForce;
    const present = await this.#judge(inForce, "");
    if (present.length > 0 || inFile === inForce) return present;
    return this.#judge(inFile, "after the next reload, ");
  }

  /** A finding has the clients' networks, which HTTP clients may not see. */
  async #judge(rules: readonly HbaRule[], when: string): Promise<Finding[]> {
    return (await this.#predict(await this.#resolve(rules))).map(({ proxies, problem, fix }) => ({
      ...warning("pooler", proxies[0] ?? "", when + problem, fix),
      publicProblem: `${when}the access rules may keep some clients from using ${abbreviate(proxies)}`,
    }));
  }

  async #predict(rules: readonly RouteRule[]): Promise<Prediction[]> {
    const proxies = this.#options.proxies();
    const key = JSON.stringify(proxies);
    const known = this.#predicted.get(rules);
    if (known?.proxies === key) return known.predictions;
    const predictions = await this.#options.predict({ rules, proxies });
    this.#predicted.set(rules, { proxies: key, predictions });
    return predictions;
  }

  #resolve(rules: readonly HbaRule[]): Promise<readonly RouteRule[]> {
    const { sources, proxies } = this.#options;
    return sources.resolve(rules, () => proxies().map(({ source }) => source));
  }
}
