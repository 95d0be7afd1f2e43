import { parseArgs } from "node:util";
import { type AccidentName, accidentNames } from "./accident-plan.js";
import { type LastingName, lastingNames } from "./doctor/plan.js";
import type { GenerationKind } from "./generations.js";
import type { ModeName } from "./mode.js";
import { deviceFaults, type FaultName, faultNames, needsLab } from "./plan.js";
import { type OutageName, outageNames } from "./power-plan.js";
import { notWithStreams, type StreamFaultName, streamFaultNames } from "./streams/plan.js";

const needDevices: readonly string[] = [...deviceFaults, "outages", ...outageNames];
/** Another operation and a removal are refused during an operation, and lost WAL can need a re-clone. */
const notWithOperation: readonly string[] = ["rollingRestart", "memberLeaves", "walLost"];
/** The credentials are not on the disk that loses power. */
const notWithRotation: readonly string[] = [...notWithOperation, "powerFails"];
/** A stopped cluster also refuses a change of its mode, and a wiped disk may have the only restored copy. */
const notWithGenerations: readonly string[] = [...notWithOperation, "modeChanges", "diskWiped"];

/** These options change settings. */
const notWithDefaults = ["lease", "streams", "backups", "crashes", "sites", "heavy", "doctor"] as const;
/** These options need more data nodes, or know nothing of a witness. */
const notWithWitness = ["streams", "crashes", "sites", "rotate", "restores", "upgrades", "doctor"] as const;

const defaultPauseMs = 25;
export const heavy = { flushMs: 10, rules: 2000 } as const;

export const usage = `usage: npm run chaos -- [options]
  --rounds N      rounds of faults (default 20; with --minutes: as many as fit)
  --minutes N     run for about N minutes instead
  --seed S        decides the faults (default 1); when they hit what is up to the machine
  --nodes N       data nodes, 3 to 7 (default 3)
  --witness       two data nodes and a witness instead; adds witnessDies
  --defaults      change no setting of PostgreSQL or pg_replica, apart from addresses; leaves out modeChanges
  --faults N      faults per round, on different nodes, or accidents per round (default 2)
  --only LIST     comma-separated faults or families (default: failures,accidents,outages, which take turns)
                  failures: ${faultNames.join(", ")}
                  (slowDisk delays only flushes; ${deviceFaults.join(", ")} need loop devices and FUSE)
                  accidents, each overlapping with a crash of the primary: ${accidentNames.join(", ")}
                  outages, which like powerFails discard unflushed writes: ${outageNames.join(", ")}
                  streams, with --streams, where they take every second round: ${streamFaultNames.join(", ")}
  --streams       add schema changes, logical consumers, an inbound subscription, a flaky archive and a pooler, and
                  compare each with the acknowledged rows; leaves out the faults that need loop devices, ${notWithStreams.join(", ")}
  --backups       take scheduled backups, and at the end compare a restore with the primary; needs pgBackRest
  --crashes N     instead of other faults, crash the primary N times, mostly back to back; at the end run pg_amcheck, and
                  restore from an archive through all timelines
  --sites         put a and b, c and d, and the other nodes in three sites; adds siteDies and siteCut
  --rotate        use the credentials of setup, and rotate all of them during each round; needs namespaces, and leaves out
                  accidents, outages and ${notWithRotation.join(", ")}
  --restores      with --backups: restore the cluster to its latest commit during each round; leaves out accidents, outages and
                  ${notWithGenerations.join(", ")}
  --upgrades      upgrade to the next major version during each round, up to the newest; leaves out the same
  --heavy         throughout the run, flushes of the databases' files take ${heavy.flushMs} ms longer, and pg_hba.conf has ${heavy.rules} more rules;
                  needs namespaces
  --mode MODE     quorum or async (default quorum)
  --network NET   namespaces: each node on a host of its own, needed for ${[...faultNames, ...accidentNames].filter(needsLab).join(", ")};
                  loopback: without them (default: namespaces where this user can make them)
  --lease MS      pg_replica.failover_timeout_ms (default 2000)
  --pause MS      between two transactions of a client; backups, comparisons and configuration changes are
                  spaced out with it, so a longer pause saves CPU time (default ${defaultPauseMs})
  --resume MS     a round fails when nothing is acknowledged for so long after its last fault (default 60000)
  --heal MS       or when the cluster takes longer than that to full health (default 120000)
  --bindir DIR    PostgreSQL's programs
  --json          the last line is one JSON object

  --doctor        leave the faults in place, ask doctor whether a failover would work, and kill the primary's host;
                  needs namespaces, and changes these options:
  --faults N      the most faults in a round (default 2)
  --only LIST     ${lastingNames.join(", ")}
  --lease MS      (default 1000)
  --resume MS     the time that a failover has after "would work" (default 30000)
  --confirm MS    the time that it has after "would not work" (default 7000 and three leases)
  --settle MS     doctor is asked when no node's view has changed for so long (default three leases)
  --notice MS     the longest wait for the cluster to notice a frozen process (default 60000)
  --keep-going    after a false "would work", play the remaining rounds before failing`;

export interface DoctorOptions {
  readonly only: readonly LastingName[];
  readonly confirmMs: number;
  readonly settleMs: number;
  readonly noticeMs: number;
  readonly keepsGoing: boolean;
}

export interface ChaosOptions {
  readonly rounds: number;
  readonly minutes: number | null;
  readonly seed: number;
  readonly names: readonly string[];
  readonly hasWitness: boolean;
  readonly keepsDefaults: boolean;
  /** Whether each node has a block device, which can lose power, crawl or hang. */
  readonly hasDevices: boolean;
  readonly faults: number;
  readonly only: readonly FaultName[];
  readonly accidents: readonly AccidentName[];
  readonly outages: readonly OutageName[];
  /** Whether the load copies, moves and drops databases. */
  readonly changesDatabases: boolean;
  readonly streams: boolean;
  readonly backups: boolean;
  /** 0 without --crashes. */
  readonly crashes: number;
  readonly streamFaults: readonly StreamFaultName[];
  readonly sites: boolean;
  readonly isHeavy: boolean;
  readonly rotates: boolean;
  readonly generations: GenerationKind | null;
  readonly mode: ModeName;
  /** Null: whatever works here. */
  readonly network: "namespaces" | "loopback" | null;
  readonly leaseMs: number;
  readonly pauseMs: number;
  readonly resumeMs: number;
  readonly healMs: number;
  readonly bindir: string | undefined;
  readonly json: boolean;
  /** Null without --doctor. */
  readonly doctor: DoctorOptions | null;
}

/** @returns null when only the usage was asked for @throws Error that says which option is wrong */
export function readOptions(args: readonly string[]): ChaosOptions | null {
  const { values } = parseArgs({
    args: [...args],
    options: {
      rounds: { type: "string" },
      minutes: { type: "string" },
      seed: { type: "string", default: "1" },
      nodes: { type: "string" },
      witness: { type: "boolean", default: false },
      defaults: { type: "boolean", default: false },
      faults: { type: "string", default: "2" },
      only: { type: "string" },
      streams: { type: "boolean", default: false },
      backups: { type: "boolean", default: false },
      crashes: { type: "string" },
      sites: { type: "boolean", default: false },
      heavy: { type: "boolean", default: false },
      rotate: { type: "boolean", default: false },
      restores: { type: "boolean", default: false },
      upgrades: { type: "boolean", default: false },
      mode: { type: "string", default: "quorum" },
      network: { type: "string" },
      lease: { type: "string" },
      pause: { type: "string", default: String(defaultPauseMs) },
      resume: { type: "string" },
      heal: { type: "string", default: "120000" },
      bindir: { type: "string" },
      json: { type: "boolean", default: false },
      doctor: { type: "boolean", default: false },
      confirm: { type: "string" },
      settle: { type: "string" },
      notice: { type: "string" },
      "keep-going": { type: "boolean" },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) return null;
  const minutes = values.minutes === undefined ? null : whole("minutes", values.minutes, 1, 10_000);
  const { streams, doctor } = values;
  const leaseMs = whole("lease", values.lease ?? (doctor ? "1000" : values.defaults ? "3000" : "2000"), 500, 600_000);
  const setting = values.mode === "async" ? "mode async" : notWithDefaults.find((name) => values[name]);
  if (values.defaults && setting !== undefined) throw new Error(`--defaults cannot be used with --${setting}`);
  const layout = (["nodes", ...notWithWitness] as const).find((name) => values[name]);
  if (values.witness && layout !== undefined) throw new Error(`--witness cannot be used with --${layout}`);
  const misplaced = (["confirm", "settle", "notice", "keep-going"] as const).find((name) => name in values);
  if (!doctor && misplaced !== undefined) throw new Error(`--${misplaced} needs --doctor`);
  if (doctor && streams) throw new Error("--doctor cannot be used with --streams");
  if (values.backups && (doctor || streams)) throw new Error("--backups cannot be used with --doctor or --streams");
  if (doctor && values.network === "loopback") throw new Error("--doctor cannot be used with --network loopback");
  if (values.heavy && values.network === "loopback") throw new Error("--heavy cannot be used with --network loopback");
  const { rotate } = values;
  if (rotate && (doctor || streams || values.network === "loopback"))
    throw new Error("--rotate cannot be used with --doctor, --streams or --network loopback");
  const [operation, second] = (["rotate", "restores", "upgrades"] as const).filter((name) => values[name]);
  if (second !== undefined) throw new Error(`--${operation} cannot be used with --${second}`);
  if (operation !== undefined && (doctor || streams))
    throw new Error(`--${operation} cannot be used with --doctor or --streams`);
  if (values.restores && !values.backups) throw new Error("--restores needs --backups");
  const crashes = values.crashes === undefined ? 0 : whole("crashes", values.crashes, 1, 1_000_000);
  const other = operation ?? (["doctor", "streams", "backups", "only"] as const).find((name) => values[name]);
  if (crashes > 0 && other !== undefined) throw new Error(`--crashes cannot be used with --${other}`);
  const excluded = [
    ...(rotate ? notWithRotation : notWithGenerations),
    ...accidentNames,
    "accidents",
    ...outageNames,
    "outages",
  ];
  const known = [
    ...faultNames,
    ...accidentNames,
    ...outageNames,
    ...streamFaultNames,
    "failures",
    "accidents",
    "outages",
    "streams",
  ] as const;
  const listed = values.only ?? (operation ? "failures" : `failures,accidents,${streams ? "streams" : "outages"}`);
  const selected = doctor || crashes > 0 ? [] : listed.split(",").map((name) => oneOf("only", name, known));
  const fits = (name: string) =>
    !(streams && [...notWithStreams, ...needDevices].includes(name)) && !(operation && excluded.includes(name));
  const unfit = selected.find((name) => !fits(name));
  if (unfit !== undefined) throw new Error(`--only ${unfit} cannot be used with --${operation ?? "streams"}`);
  const streamFaults = streamFaultNames.filter((name) => selected.includes(name) || selected.includes("streams"));
  if (streamFaults.length > 0 && !streams) throw new Error(`--only ${streamFaults.join(",")} needs --streams`);
  if (selected.includes("witnessDies") && !values.witness) throw new Error("--only witnessDies needs --witness");
  if (selected.includes("modeChanges") && values.defaults)
    throw new Error("--only modeChanges cannot be used with --defaults");
  const isUsual = (name: FaultName) =>
    (values.sites || !name.startsWith("site")) &&
    (values.witness || name !== "witnessDies") &&
    !(values.defaults && name === "modeChanges");
  const only = selected
    .flatMap((item) => faultNames.filter((name) => item === name || (item === "failures" && isUsual(name))))
    .filter(fits);
  const outages = outageNames.filter((name) => selected.includes(name) || selected.includes("outages"));
  const nodes = values.witness ? 2 : whole("nodes", values.nodes ?? "3", 3, 7);
  return {
    rounds: whole("rounds", values.rounds ?? (minutes === null && crashes === 0 ? "20" : "1000000"), 1, 1_000_000),
    minutes,
    seed: whole("seed", values.seed, 0, 4294967295),
    names: ["a", "b", "c", "d", "e", "f", "g"].slice(0, nodes),
    hasWitness: values.witness,
    keepsDefaults: values.defaults,
    hasDevices: outages.length > 0 || only.some((name) => needDevices.includes(name) || name === "walLost"),
    faults: whole("faults", values.faults, 1, 7),
    only,
    outages,
    changesDatabases: !doctor && !streams && operation === undefined && crashes === 0,
    streams,
    streamFaults,
    backups: values.backups,
    crashes,
    sites: values.sites || selected.some((name) => name.startsWith("site")),
    isHeavy: values.heavy,
    rotates: rotate,
    generations: values.restores ? "restore" : values.upgrades ? "upgrade" : null,
    accidents: accidentNames.filter((name) => selected.includes(name) || selected.includes("accidents")).filter(fits),
    mode: oneOf("mode", values.mode, ["quorum", "async"] as const),
    network:
      values.network === undefined ? null : oneOf("network", values.network, ["namespaces", "loopback"] as const),
    leaseMs,
    pauseMs: whole("pause", values.pause, 1, 1000),
    resumeMs: whole("resume", values.resume ?? (doctor ? "30000" : "60000"), 1, 3_600_000),
    healMs: whole("heal", values.heal, 1, 3_600_000),
    bindir: values.bindir,
    json: values.json,
    doctor: doctor ? doctorOptions(values, leaseMs) : null,
  };
}

/** The factor by which --pause spaces out the work beside the clients. */
export function slowdownOf({ pauseMs }: ChaosOptions): number {
  return Math.ceil(pauseMs / defaultPauseMs);
}

export function withoutDeviceFaults(options: ChaosOptions): ChaosOptions {
  return {
    ...options,
    only: options.only.filter((name) => !needDevices.includes(name)),
    outages: [],
    hasDevices: false,
  };
}

function doctorOptions(
  values: Partial<Record<"only" | "confirm" | "settle" | "notice", string>> & { "keep-going"?: boolean },
  leaseMs: number,
): DoctorOptions {
  return {
    only: values.only?.split(",").map((name) => oneOf("only", name, lastingNames)) ?? lastingNames,
    confirmMs: whole("confirm", values.confirm ?? String(7000 + 3 * leaseMs), 1, 3_600_000),
    settleMs: whole("settle", values.settle ?? String(3 * leaseMs), 0, 3_600_000),
    noticeMs: whole("notice", values.notice ?? "60000", 0, 3_600_000),
    keepsGoing: values["keep-going"] ?? false,
  };
}

function oneOf<T extends string>(option: string, text: string, choices: readonly T[]): T {
  const found = choices.find((choice) => choice === text);
  if (found === undefined) throw new Error(`--${option} knows ${choices.join(", ")}, not "${text}"`);
  return found;
}

function whole(name: string, text: string, least: number, most: number): number {
  const value = /^\d{1,10}$/.test(text) ? Number(text) : Number.NaN;
  if (!(value >= least && value <= most)) {
    throw new Error(`--${name} takes a whole number from ${least} to ${most}, not "${text}"`);
  }
  return value;
}
