/** What a node becomes when it leaves. The record outlasts the node's settings and state, so that `leave` can be repeated. */
import { join } from "node:path";
import * as v from "valibot";
import { readFileIfThere, replaceFileDurably } from "../../storage/durable-file.js";

const departureSchema = v.object({
  role: v.picklist(["primary", "standby", "witness"]),
  /** A standby's primary_conninfo. Null keeps its present upstream. */
  upstream: v.nullable(v.string()),
  /** The node's pg_replica.advertise_dsn, which names a superuser. */
  login: v.string(),
});
export type Departure = Readonly<v.InferOutput<typeof departureSchema>>;

/** Where the server is, and who is going to run it. */
export interface PlainServer {
  readonly pgdata: string;
  readonly bindir: string;
  /** Where postgresql.conf ends up. */
  readonly configFile: string;
  /** For other files that the server goes on using. */
  readonly fileDirectory: string;
  /** As in "15/main", or null if Debian's tools cannot run the server. */
  readonly debianCluster: string | null;
}

/** The prefix keeps the file out of base backups. */
export function departureFile(pgdata: string): string {
  return join(pgdata, "pgsql_tmp.leaving");
}

export function readDeparture(pgdata: string): Departure | null {
  const text = readFileIfThere(departureFile(pgdata));
  return text === null ? null : v.parse(departureSchema, JSON.parse(text));
}

export function saveDeparture(pgdata: string, departure: Departure): void {
  replaceFileDurably(departureFile(pgdata), `${JSON.stringify(departure)}\n`);
}
