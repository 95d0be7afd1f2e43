/**
 * Measures `prepare` on real servers without agents: the speed of a re-clone, alternating with plain pg_basebackup, and
 * the fraction of the database that a rewind of a small divergence transfers. `many-files.ts` has the rest.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { loadavg, tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { own } from "../../test/harness/installation.js";
import { waitFor } from "../../test/harness/wait.js";
import { caughtUp, diverge, makeStandby, RejoinServer } from "../../test/integration/prepare/servers.js";
import { round, summarize } from "../lib/statistics.js";
import { ByteCounter } from "./byte-counter.js";
import { fill, numberFrom, plainCopy, timed } from "./copies.js";
import { measureManyFiles } from "./many-files.js";

const floors = { rebuildSpeed: 0.9, rewindShare: 0.05, rewindCpu: 1.3, deletionMemory: 1.2 };

const usage = `rejoin.sh [--json] [--only size|files] [--files N] [--gigabytes N] [--rounds N] [--max-wal-size SIZE] [--wal-keep-size SIZE] [--dir DIR]
  --json            one JSON object as the last line
  --only            measure only the large cluster, or only the one with many files
  --files           of that one (default 80000)
  --gigabytes       size of the cluster (default 5; needs four times as much disk)
  --rounds          copies of each kind (default 3)
  --max-wal-size    of the servers (default 1GB, PostgreSQL's own)
  --wal-keep-size   of the servers (default 512MB, as pg_replica init sets it)
  --dir             where the servers' folder is made (default: the system's temporary one)`;

interface Options {
  readonly json: boolean;
  readonly only: string | undefined;
  readonly files: number;
  readonly gigabytes: number;
  readonly rounds: number;
  readonly maxWalSize: string;
  readonly walKeepSize: string;
  readonly dir: string;
}

function readOptions(): Options {
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      only: { type: "string" },
      files: { type: "string", default: "80000" },
      gigabytes: { type: "string", default: "5" },
      rounds: { type: "string", default: "3" },
      "max-wal-size": { type: "string", default: "1GB" },
      "wal-keep-size": { type: "string", default: "512MB" },
      dir: { type: "string", default: tmpdir() },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) {
    console.log(usage);
    process.exit(0);
  }
  if (![undefined, "size", "files"].includes(values.only))
    throw new Error(`--only takes size or files, not "${values.only}"`);
  const number = (name: "files" | "gigabytes" | "rounds", least: number) =>
    numberFrom(least, `--${name}`, values[name]);
  return {
    json: values.json,
    only: values.only,
    files: number("files", 1000),
    gigabytes: number("gigabytes", 0.1),
    rounds: Math.floor(number("rounds", 1)),
    maxWalSize: values["max-wal-size"],
    walKeepSize: values["wal-keep-size"],
    dir: values.dir,
  };
}

/** Gives the standby as much WAL as a long-running server has. Plain pg_rewind would copy all of it. */
async function writePast(primary: RejoinServer, standby: RejoinServer, gigabytes: number): Promise<void> {
  const rows = Math.ceil((gigabytes * 2 ** 30) / 1024);
  await primary.query(`CREATE TABLE past AS SELECT n, repeat(md5(n::text), 30) FROM generate_series(1, ${rows}) n`);
  await primary.query("DROP TABLE past");
  await primary.query("CHECKPOINT");
  await caughtUp(primary, standby);
  await standby.query("CHECKPOINT");
}

async function rebuild(node: RejoinServer, source: RejoinServer): Promise<void> {
  await node.ask(source, { method: "rebuild" });
  const result = await node.prepare();
  if (result.action !== "rebuilt") throw new Error(`not rebuilt: ${result.text}`);
}

interface Rewound {
  readonly movedBytes: number;
  readonly seconds: number;
  readonly walBytes: number;
}

/** All traffic from the source passes through the counter until the node streams. */
async function rewind(node: RejoinServer, source: RejoinServer, counter: ByteCounter): Promise<Rewound> {
  await node.ask(source, { source: { node: source.name, dsn: dsnThrough(counter) } });
  const walBytes = Number(await source.value("SELECT sum(size)::bigint FROM pg_ls_waldir()"));
  const seconds = await timed(async () => {
    const result = await node.prepare();
    if (result.action !== "rewound") throw new Error(`not rewound: ${result.text}`);
    node.follow({ dsn: dsnThrough(counter) });
    await node.start();
    await waitFor("the rewound node to stream", async () => {
      const sql = "SELECT count(*)::int FROM pg_stat_wal_receiver WHERE status = 'streaming'";
      return (await node.value(sql)) === 1;
    });
  });
  await caughtUp(source, node);
  return { movedBytes: counter.receivedBytes, seconds, walBytes };
}

const dsnThrough = (counter: ByteCounter) => `host=127.0.0.1 port=${counter.port} user=postgres dbname=postgres`;

async function measure(options: Options, directory: string): Promise<Result> {
  const a = await RejoinServer.create("a", directory, { checksums: true });
  const b = await RejoinServer.create("b", directory, { checksums: true });
  const settings = [
    `wal_keep_size = '${options.walKeepSize}'`,
    `max_wal_size = '${options.maxWalSize}'`,
    "min_wal_size = '80MB'",
    "shared_buffers = '128MB'",
  ];
  const text = `${settings.join("\n")}\n`;
  let counter: ByteCounter | null = null;
  try {
    note(`filling a server with ${options.gigabytes} GB`);
    await a.initialise(undefined, text);
    await a.start();
    await a.query("CREATE TABLE spaced (n int)");
    await a.query("CREATE TABLE mark (t text)");
    await fill((sql) => a.query(sql), options.gigabytes);
    await a.mark(2, 5);
    await makeStandby(b, a, text);
    await b.stop();
    const clusterBytes = Number(await a.value("SELECT sum(pg_database_size(oid))::bigint FROM pg_database"));
    const plain: number[] = [];
    const product: number[] = [];
    const copy = join(directory, "copy");
    for (let number = 1; number <= options.rounds; number += 1) {
      plain.push(await timed(() => plainCopy(a.dsn, copy)));
      rmSync(copy, { recursive: true, force: true });
      product.push(await timed(() => rebuild(b, a)));
      note(
        `copy ${number} of ${options.rounds}: plain ${plain.at(-1)?.toFixed(1)} s, prepare ${product.at(-1)?.toFixed(1)} s`,
      );
    }
    b.follow(a);
    await b.start();
    await writePast(a, b, Math.min(0.75, options.gigabytes / 2));
    note("rewinding a killed primary");
    await diverge(a, b, "bench");
    counter = await ByteCounter.start(b.port);
    const rewound = await rewind(a, b, counter);
    const [plainS, productS] = [summarize(plain), summarize(product)];
    const speedRatio = plainS.median / productS.median;
    const share = rewound.movedBytes / clusterBytes;
    const megabytes = (bytes: number) => round(bytes / 2 ** 20);
    return {
      clusterMB: megabytes(clusterBytes),
      maxWalSize: options.maxWalSize,
      walKeepSize: options.walKeepSize,
      rounds: options.rounds,
      plainSeconds: round(plainS.median, 2),
      rebuildSeconds: round(productS.median, 2),
      rebuildMBPerSecond: round(megabytes(clusterBytes) / productS.median),
      rebuildSpeedRatio: round(speedRatio, 3),
      rewindMovedMB: megabytes(rewound.movedBytes),
      rewindMovedShare: round(share, 4),
      rewindSeconds: round(rewound.seconds, 2),
      sourceWalMB: megabytes(rewound.walBytes),
      floors: {
        rebuild: { limit: floors.rebuildSpeed, held: speedRatio >= floors.rebuildSpeed },
        rewind: { limit: floors.rewindShare, held: share < floors.rewindShare },
      },
      values: { plain: plain.map((one) => round(one, 2)), rebuild: product.map((one) => round(one, 2)) },
      load: loadavg().map((one) => round(one, 2)),
    };
  } finally {
    counter?.stop();
    for (const server of [a, b]) await server.destroy();
  }
}

type Result = Record<string, unknown> & { readonly floors: Record<string, { limit: number; held: boolean }> };

async function reportSize(options: Options, directory: string): Promise<Result> {
  const result = await measure(options, directory);
  console.log(
    `full copy: ${result.rebuildSeconds} s beside ${result.plainSeconds} s of plain pg_basebackup, speed ratio ${result.rebuildSpeedRatio} (target ${floors.rebuildSpeed})\n` +
      `rewind: ${result.rewindMovedMB} MB of ${result.clusterMB} MB moved, ${round(Number(result.rewindMovedShare) * 100, 2)} % (target ${floors.rewindShare * 100} %), ${result.rewindSeconds} s`,
  );
  return result;
}

async function reportFiles({ files, rounds }: Options, directory: string): Promise<Result> {
  const found = await measureManyFiles(directory, files, rounds);
  const cpuRatio = round(found.rewindCpuSeconds / found.plainRewindCpuSeconds, 2);
  const memoryRatio = round(found.deletionMB / found.smallDeletionMB, 2);
  console.log(
    `rewind of ${files} files: ${found.rewindCpuSeconds} s of CPU time beside ${found.plainRewindCpuSeconds} s of plain pg_rewind, ratio ${cpuRatio} (target ${floors.rewindCpu})\n` +
      `deletion: ${found.deletionMB} MB of memory beside ${found.smallDeletionMB} MB for a quarter of the files, ratio ${memoryRatio} (target ${floors.deletionMemory})`,
  );
  return {
    manyFiles: { files, ...found, cpuRatio, memoryRatio },
    floors: {
      rewindCpu: { limit: floors.rewindCpu, held: cpuRatio <= floors.rewindCpu },
      deletionMemory: { limit: floors.deletionMemory, held: memoryRatio <= floors.deletionMemory },
    },
  };
}

function note(text: string): void {
  console.error(text);
}

async function main(): Promise<number> {
  const options = readOptions();
  const directory = mkdtempSync(join(options.dir, "pg_replica-rejoin-"));
  own(directory);
  try {
    const size = options.only === "files" ? null : await reportSize(options, directory);
    const files = options.only === "size" ? null : await reportFiles(options, directory);
    const result = { ...size, ...files, floors: { ...size?.floors, ...files?.floors } };
    if (options.json) console.log(JSON.stringify(result));
    return Object.values(result.floors).every((floor) => floor.held) ? 0 : 1;
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

process.exitCode = await main().catch((error: unknown) => {
  console.error(`rejoin: ${error instanceof Error ? error.message : String(error)}`);
  return 2;
});
