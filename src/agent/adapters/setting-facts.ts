/** Gathers what the rules in setting-rules.ts examine. */

import { stat } from "node:fs/promises";
import { resolve } from "node:path";
import { describeError } from "../../control/errors.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import type { StartSettings } from "../../postgres/config/start-settings.js";
import { readBytes } from "../../storage/limited-read.js";
import { certificateEndMs } from "../../transport/credentials.js";
import { parseSecretFile, parseTokenFile } from "../../transport/secret-text.js";
import { hintOf } from "../errors.js";

/** A file that a setting names, as it is on disk. */
export interface FileFact {
  readonly setting: string;
  readonly path: string;
  /** Null if the file is missing or unreadable. */
  readonly mode: number | null;
  readonly ownedByServer: boolean;
  /** A file owned by root may be group-readable, like the server's own key. */
  readonly ownedByRoot?: boolean;
  /** Why the contents are not a usable secret or token. */
  readonly invalid?: { readonly message: string; readonly hint: string };
  /** Expiry time, if the file is a certificate. */
  readonly endMs?: number;
}

export interface ConfigFacts {
  readonly nowMs: number;
  readonly pgdata: string;
  /** The values that the next start would use, as they are written. */
  readonly settings: Readonly<Record<string, string>>;
  readonly files: readonly FileFact[];
  /** True for a running node. Its log says who the members are, and pg_replica.peers need not list them all. */
  readonly isMember?: boolean;
}

/** PostgreSQL's defaults, where a rule would object to an empty value. The socket's directory depends on the build. */
const defaults = {
  wal_level: "replica",
  max_wal_senders: "10",
  max_replication_slots: "10",
  listen_addresses: "localhost",
  unix_socket_directories: "/tmp",
};

const secretSettings = [
  "pg_replica.secret_file",
  "pg_replica.http_token_file",
  "pg_replica.tls_key_file",
  "pg_replica.http_tls_key_file",
];
const publicFileSettings = [
  "pg_replica.tls_cert_file",
  "pg_replica.tls_ca_file",
  "pg_replica.http_tls_cert_file",
  "pg_replica.http_tls_ca_file",
];

/** @param port the port to assume if no setting names one */
export async function readConfigFacts(
  pgdata: string,
  values: StartSettings["values"],
  port: string,
): Promise<ConfigFacts> {
  const named = [...secretSettings, ...publicFileSettings]
    .map((setting) => [setting, values.get(setting) ?? ""] as const)
    .concat([["pg_replica.advertise_dsn passfile", passfileOf(values.get("pg_replica.advertise_dsn") ?? "")]]);
  const owner = (await stat(pgdata)).uid;
  const files: FileFact[] = [];
  for (const [setting, file] of named)
    if (file !== "") files.push(await fileFact(setting, resolve(pgdata, file), owner));
  return { nowMs: Date.now(), pgdata, settings: { ...defaults, port, ...Object.fromEntries(values) }, files };
}

function passfileOf(dsn: string): string {
  try {
    return parseConninfo(dsn).get("passfile") ?? "";
  } catch {
    // checkAdvertised reports the error.
    return "";
  }
}

async function fileFact(setting: string, path: string, owner: number): Promise<FileFact> {
  try {
    const { mode, uid } = await stat(path);
    const content = await readBytes(path);
    const ownedByRoot = uid === 0;
    const owned = { ownedByServer: uid === owner || ownedByRoot, ownedByRoot };
    const end = setting.endsWith("cert_file") ? { endMs: certificateEndMs(content.toString()) } : {};
    return { setting, path, mode: mode & 0o777, ...owned, ...validateSecret(setting, path, content), ...end };
  } catch {
    return { setting, path, mode: null, ownedByServer: false };
  }
}

function validateSecret(setting: string, path: string, content: Buffer): Pick<FileFact, "invalid"> {
  try {
    if (setting === "pg_replica.secret_file") parseSecretFile(content, path);
    if (setting === "pg_replica.http_token_file") parseTokenFile(content, path);
    return {};
  } catch (error) {
    return { invalid: { message: describeError(error), hint: hintOf(error) } };
  }
}
