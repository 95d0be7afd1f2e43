/** Compares a route with a direct connection to the same primary. The two sides take short turns, as in bench/throughput. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { Pgbench } from "../../test/clients/pgbench.js";
import { waitFor } from "../../test/harness/wait.js";
import { round } from "../lib/statistics.js";
import { nodeNamed } from "../lib/trio.js";
import type { Login } from "./application.js";
import type { Options } from "./options.js";
import type { Throughput } from "./result.js";
import type { System } from "./systems.js";

const workloads = {
  /** The worst case for a proxy, because single reads give the server the least work for each round trip. */
  reads: ["-S", "-M", "prepared", "-c", "4", "-j", "2"],
  oneClient: ["-S", "-M", "prepared"],
};
const turnMs = 50;
const turnsOfPair = 20;

export async function measureThroughput(
  system: System,
  { bindir, pairs, cost }: Options,
): Promise<Omit<Throughput, "route">> {
  const { config } = nodeNamed(system, (await system.steady()).name);
  await Pgbench.initialize(bindir, config, 1);
  await system.steady();
  const direct = { ...system.login, url: `postgresql://${config.user}@${config.host}:${config.port}/postgres` };
  const reachesPrimary = async () => {
    const { url, password } = system.login;
    const psql = spawn(join(bindir, "psql"), ["-XAtc", "SHOW transaction_read_only", url], {
      env: { PGPASSWORD: password },
    });
    return (await text(psql.stdout)) === "off\n" || text(psql.stderr);
  };
  await waitFor("the route to lead to the primary", reachesPrimary);
  const measure = (workload: readonly string[], compare = ratio) =>
    compareInTurns({ bindir, pairs }, workload, [system.login, direct], compare);
  const ratios = await measure(workloads.reads);
  if (!cost) return { ratios };
  const addedMicros = await measure(workloads.oneClient, (routed, plain) => 1000 / routed - 1000 / plain);
  return { ratios, cost: { addedMicros } };
}

const ratio = (routed: number, plain: number) => routed / plain;

/** @returns for each pair of runs, the comparison of the first login's throughput with the second's */
export async function compareInTurns(
  { bindir, pairs }: Pick<Options, "bindir" | "pairs">,
  workload: readonly string[],
  logins: readonly [Login, Login],
  compare = ratio,
): Promise<number[]> {
  const results: number[] = [];
  while (results.length < pairs) {
    const [first, second] = [new Side(bindir, workload, logins[0]), new Side(bindir, workload, logins[1])];
    await runInTurns(results.length % 2 === 0 ? [first, second] : [second, first]);
    results.push(round(compare(await first.finish(), await second.finish()), 3));
  }
  return results;
}

async function runInTurns(sides: readonly Side[]): Promise<void> {
  for (let turn = 0; turn < turnsOfPair; turn++) for (const side of sides) await side.takeTurn(turnMs);
  await Promise.all(sides.map((side) => side.finish()));
}

/** A pgbench that runs only in its turns. */
class Side {
  readonly #child;
  readonly #output: Promise<[string, string, unknown]>;
  #turnsMs = 0;

  constructor(bindir: string, workload: readonly string[], { url, password }: Login) {
    this.#child = spawn(join(bindir, "pgbench"), ["-n", ...workload, "-T", "3600", url], {
      env: { PGPASSWORD: password },
    });
    this.#child.kill("SIGSTOP");
    this.#output = Promise.all([text(this.#child.stdout), text(this.#child.stderr), once(this.#child, "close")]);
  }

  async takeTurn(ms: number): Promise<void> {
    const startMs = performance.now();
    this.#child.kill("SIGCONT");
    await sleep(ms);
    this.#child.kill("SIGSTOP");
    this.#turnsMs += performance.now() - startMs;
  }

  /** May be called again. @returns the transactions for each millisecond of its turns */
  async finish(): Promise<number> {
    // This is how pgbench learns that its time is up.
    this.#child.kill("SIGALRM");
    this.#child.kill("SIGCONT");
    const [out, err] = await this.#output;
    const transactions = Number(/actually processed: (\d+)/.exec(out)?.[1]);
    if (this.#child.exitCode !== 0 || !(transactions > 0)) throw new Error(`pgbench failed: ${err}`);
    return transactions / this.#turnsMs;
  }
}
