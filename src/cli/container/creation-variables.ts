/** Reports a change of the variables that leave no setting to compare with. Each change is reported at one start. */
import { randomBytes, scryptSync } from "node:crypto";
import * as v from "valibot";
import { readFileIfThere, replaceFileDurably } from "../../storage/durable-file.js";
import type { Container, Environment } from "./environment.js";

const remedies: Readonly<Record<string, string>> = {
  POSTGRES_PASSWORD: "change the password with ALTER ROLE",
  POSTGRES_USER: "create the role with CREATE ROLE",
  POSTGRES_DB: "create the database with CREATE DATABASE",
  POSTGRES_HOST_AUTH_METHOD: 'edit pg_hba.conf, or use "pg_replica config allow"',
  POSTGRES_INITDB_ARGS: "load a dump into a new cluster",
  POSTGRES_INITDB_WALDIR: "give this node an empty volume",
  PG_REPLICA_MEMORY_SIZING: "set the memory parameters with server arguments",
  PG_REPLICA_RESTORE: 'use "pg_replica restore" on a cluster that exists',
};

const recordSchema = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({ salt: v.string(), values: v.record(v.string(), v.string()), peers: v.array(v.string()) }),
);

/** The other nodes that PG_REPLICA_PEERS listed at the last start. */
export function recordedPeers(pgdata: string): string[] {
  const parsed = v.safeParse(recordSchema, readFileIfThere(`${pgdata}.variables`));
  return parsed.success ? parsed.output.peers : [];
}

/** Records the variables beside the data directory, and returns warnings about their changes since the last call. */
export function recordVariables({ plan, peers: listed }: Container, environment: Environment): string[] {
  const file = `${plan.pgdata}.variables`;
  const text = readFileIfThere(file);
  const parsed = v.safeParse(recordSchema, text);
  const before = parsed.success ? parsed.output : null;
  const salt = before?.salt ?? randomBytes(16).toString("hex");
  const values = { ...before?.values };
  const warnings: string[] = [];
  for (const [name, remedy] of Object.entries(remedies)) {
    const value = environment[name];
    if (!value) continue;
    values[name] = name === "POSTGRES_PASSWORD" ? scryptSync(value, salt, 16).toString("hex") : value;
    if (before !== null && before.values[name] !== values[name])
      warnings.push(`warning: ${name} has changed, but applies only when a node is created; ${remedy}`);
  }
  const peers = listed.map(({ name }) => name);
  for (const name of before?.peers.filter((name) => ![...peers, plan.nodeId].includes(name)) ?? [])
    warnings.push(`warning: PG_REPLICA_PEERS no longer lists "${name}"; only "pg_replica remove" ends a membership`);
  const record = `${JSON.stringify({ salt, values, peers })}\n`;
  try {
    if (record !== text) replaceFileDurably(file, record);
  } catch {
    // A full volume must not keep the node from voting. The next start repeats the warnings.
  }
  return warnings;
}
