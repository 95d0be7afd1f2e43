/**
 * The secret that a cluster has unless the operator says otherwise: `init` makes it beside the data directory, and `join`
 * looks for a copy of it in the same place. Not inside, where every base backup would take it along.
 */

import { randomBytes } from "node:crypto";
import { closeSync, existsSync, fsyncSync, mkdirSync, openSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { describeError } from "../../control/errors.js";
import { fsyncDirectory } from "../../storage/durable-file.js";
import { CliError } from "../errors.js";
import type { NodeFlags } from "./node-options.js";

export function secretBeside(pgdata: string): string {
  return `${pgdata}.secret`;
}

/** A file is named, or explicitly none (""), or certificates do the same. */
function isDecided({ secretFile, tlsCertFile, tlsKeyFile, tlsCaFile, set }: NodeFlags): boolean {
  const named = [secretFile, tlsCertFile, tlsKeyFile, tlsCaFile, set["pg_replica.secret_file"]];
  return named.some((file) => file !== undefined) || set["pg_replica.tls_cert_file"] !== undefined;
}

/** For `init`. */
export function withOwnSecret<T extends NodeFlags>(flags: T): T {
  return isDecided(flags) ? flags : { ...flags, secretFile: secretBeside(flags.pgdata) };
}

/** For `join`: the cluster may have none. */
export function withCopiedSecret<T extends NodeFlags>(flags: T): T {
  return existsSync(secretBeside(flags.pgdata)) ? withOwnSecret(flags) : flags;
}

/** What `makeSecret` will do, in words; null: nothing. */
export function describeSecret({ secretFile }: NodeFlags): string | null {
  if (secretFile === undefined || secretFile === "" || existsSync(secretFile)) return null;
  return `${secretFile}: made, the secret of the cluster; every other node needs a copy of it`;
}

/** Where the operator says, or beside the data directory; never anew. @throws CliError */
export function makeSecret(flags: NodeFlags): void {
  const { secretFile } = flags;
  if (secretFile === undefined || describeSecret(flags) === null) return;
  try {
    mkdirSync(dirname(secretFile), { recursive: true, mode: 0o700 });
    // Exclusively: whoever may write there too can not have it written into a file of theirs.
    const fd = openSync(secretFile, "wx", 0o600);
    try {
      writeFileSync(fd, `${randomBytes(32).toString("hex")}\n`);
      fsyncSync(fd);
    } finally {
      closeSync(fd);
    }
    fsyncDirectory(dirname(secretFile));
  } catch (error) {
    const hint = "Make one elsewhere (umask 077; openssl rand -hex 32 > FILE) and name it with --secret-file.";
    throw new CliError("no-secret", `the secret of the cluster can not be made: ${describeError(error)}`, hint);
  }
}
