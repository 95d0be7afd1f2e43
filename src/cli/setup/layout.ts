/** What `setup` records in /etc/pg_replica. These files belong to root. */
import * as v from "valibot";
import { readFileIfThere, replaceFileDurably } from "../../storage/durable-file.js";
import { CliError } from "../errors.js";
import { takeoverSchema } from "../patroni/takeover.js";

export const configDirectory = "/etc/pg_replica";
export const recordFile = `${configDirectory}/setup.json`;
export const nodeEnvironmentFile = `${configDirectory}/node.env`;
export const witnessEnvironmentFile = `${configDirectory}/witness.env`;
/** The variables of Patroni's unit, which may be secret. */
export const inheritedEnvironmentFile = `${configDirectory}/patroni.env`;
/** Says where the log is, for those who look in /var/log/postgresql. */
export const logNote = `${configDirectory}/log.txt`;
export const witnessDirectory = "/var/lib/pg_replica-witness";
/** Used only without systemd. */
export const logFile = "/var/log/pg_replica.log";
export { serverUser } from "../privileges/accounts.js";

const planSchema = v.object({
  /** "follower" is the stored name for the first node of a standby cluster. */
  role: v.picklist(["first", "follower", "standby", "witness"]),
  nodeId: v.string(),
  site: v.exactOptional(v.string()),
  address: v.string(),
  port: v.number(),
  raftPort: v.number(),
  httpPort: v.number(),
  /** The state directory, for a witness. */
  pgdata: v.string(),
  /** Empty for a witness. */
  bindir: v.string(),
  configFile: v.optional(v.string()),
  adopt: v.boolean(),
  /** By default, `serverUser`. Only a container or Patroni chooses another. */
  superuser: v.optional(v.string()),
  /** True if the database comes from a backup repository. */
  restored: v.exactOptional(v.boolean()),
  /** The Debian cluster that is adopted or that has to give up the port, as in "15/main". */
  debianCluster: v.optional(v.string()),
  /** The Patroni node that is taken over, until that is complete. */
  patroni: v.optional(takeoverSchema),
  /** The members that were still Patroni's at the last run. */
  unmoved: v.optional(v.array(v.string())),
  /** The cluster's name, until it has been set. */
  name: v.optional(v.string()),
  set: v.record(v.string(), v.string()),
  initdb: v.optional(v.record(v.string(), v.string())),
  waldir: v.optional(v.string()),
  /** False to keep PostgreSQL's own memory settings in a new database or a clone of one. */
  memorySizing: v.optional(v.boolean()),
  tokenId: v.optional(v.string()),
  /** True once the node is ready to start. */
  isCreated: v.boolean(),
});
export type Plan = Readonly<v.InferOutput<typeof planSchema>>;

/** The part of a plan that is needed to obtain credentials. */
export type CredentialsPlan = Pick<
  Plan,
  "role" | "nodeId" | "address" | "pgdata" | "bindir" | "adopt" | "restored" | "isCreated"
>;

/** Returns the plan of an earlier run, which is saved once the machine has its credentials. */
export function readPlan(): Plan | null {
  const text = readFileIfThere(recordFile);
  try {
    return text === null ? null : v.parse(planSchema, JSON.parse(text));
  } catch {
    throw new CliError("bad-record", `file "${recordFile}" is damaged`, "Restore it from a backup.");
  }
}

/** Readable only by root, because a value of --set may contain a password. */
export function savePlan(plan: Plan): void {
  // Parsing puts the keys in one order, so that a run that changes nothing leaves the file alone.
  const text = `${JSON.stringify(v.parse(planSchema, plan), null, 2)}\n`;
  if (readFileIfThere(recordFile) !== text) replaceFileDurably(recordFile, text);
}

/** Formats variables so that both systemd and a shell read them back unchanged. */
export function formatEnvironment(variables: Readonly<Record<string, string>>): string {
  const lines = Object.entries(variables).map(([name, value]) => `${name}="${value.replace(/["\\$`]/g, "\\$&")}"\n`);
  return `# Written by pg_replica setup. Read by the service and by pg_replica commands.\n${lines.join("")}`;
}

export function parseEnvironment(text: string): Record<string, string> {
  const assignments = text.matchAll(/^[ \t]*(\w+)=(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|(.*))/gm);
  return Object.fromEntries(
    [...assignments].map(([, name, double, single, bare = ""]) => [
      name,
      double?.replace(/\\(["\\$`])/g, "$1") ?? single ?? bare.trim(),
    ]),
  );
}
