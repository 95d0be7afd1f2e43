/**
 * What pg_replica costs a primary that holds a valid lease: two servers run side by side, one with the library and its real
 * agent, one without, and pgbench goes to one after the other, a few seconds each time. A machine whose speed drifts is
 * the same machine for both runs of a pair. In each round both start anew with their parts exchanged, so that the luck of
 * one start (memory layout, place on the disk) does not decide.
 */
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { describeError } from "../src/cli/errors.js";
import { evaluate, floor, type Kind, kindNames, kinds, type Pair } from "./overhead-result.js";
import { OverheadServer } from "./overhead-server.js";
import { inDirectory, note, unlessStopped } from "./run.js";
import { compareThroughput, readThroughputOptions, type ThroughputOptions } from "./throughput.js";
import { takeTurns } from "./turns.js";

const usage = `overhead.sh [--json] [--pairs N] [--rounds N] [--seconds N] [--clients N] [--scale N] [--fsync on|off]
  --json     one JSON object as the last line
  --pairs    runs of each kind on each of the two servers, in all (default 48)
  --rounds   starts of the servers among which the pairs are shared out (default 4)
  --seconds  length of a run (default 2)
  --clients  connections of pgbench (default: one for each processor)
  --scale    of pgbench's tables (default 20: 300 MB)
  --fsync    default off, so that the disk does not hide what the processor does`;

type Pairs = Map<Kind, Pair[]>;

async function measure(options: ThroughputOptions, directory: string): Promise<Pairs> {
  const servers = [
    await OverheadServer.create({ ...options, directory: join(directory, "1") }),
    await OverheadServer.create({ ...options, directory: join(directory, "2") }),
  ] as const;
  try {
    note(`making two servers with pgbench's tables (scale ${options.scale})`);
    for (const server of servers) await server.prepare();
    return await unlessStopped(runRounds(options, servers));
  } finally {
    await Promise.all(servers.map((server) => server.destroy()));
  }
}

async function runRounds(
  options: ThroughputOptions,
  servers: readonly [OverheadServer, OverheadServer],
): Promise<Pairs> {
  const pairs: Pairs = new Map();
  for (let number = 0; number < options.rounds; number++) {
    const [stock, managed] = number % 2 === 0 ? servers : [servers[1], servers[0]];
    await Promise.all([stock.start("stock"), managed.start("managed")]);
    const share = Math.ceil((options.pairs - number) / options.rounds);
    await takeTurns({ kinds, pairs: share, seconds: options.seconds, restMs: 0 }, stock, managed, pairs);
    note(`round ${number + 1} of ${options.rounds}: ${kinds.map((kind) => soFar(kind, pairs)).join(", ")}`);
    await Promise.all([stock.stop(), managed.stop()]);
  }
  return pairs;
}

function soFar(kind: Kind, pairs: Pairs): string {
  const { medianRatio, interval } = evaluate(pairs.get(kind) ?? [], 0);
  return `${kindNames[kind]} ${medianRatio} (${interval.join(" to ")})`;
}

async function main(): Promise<number> {
  const options = readThroughputOptions(usage, {
    pairs: 48,
    rounds: 4,
    seconds: 2,
    clients: availableParallelism(),
    scale: 20,
  });
  return compareThroughput(options, kindNames, floor, () =>
    inDirectory(false, (directory) => measure(options, directory)),
  );
}

main().then(
  (code) => process.exit(code),
  (error: unknown) => {
    console.error(`overhead: ${describeError(error)}`);
    process.exit(2);
  },
);
