/**
 * The default cluster secret. `init` creates it beside the data directory, and `join` looks for a copy in the same place.
 * It is not inside the data directory, because every base backup would then contain it.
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

/** Whether the operator has specified a secret file (possibly "" for none) or certificates. */
function isDecided({ secretFile, tlsCertFile, tlsKeyFile, tlsCaFile, set }: NodeFlags): boolean {
  const named = [secretFile, tlsCertFile, tlsKeyFile, tlsCaFile, set["pg_replica.secret_file"]];
  return named.some((file) => file !== undefined) || set["pg_replica.tls_cert_file"] !== undefined;
}

/** Applies the default for `init`. */
export function withOwnSecret<T extends NodeFlags>(flags: T): T {
  return isDecided(flags) ? flags : { ...flags, secretFile: secretBeside(flags.pgdata) };
}

/** Applies the default for `join` only if the file exists, because the cluster may have no secret. */
export function withCopiedSecret<T extends NodeFlags>(flags: T): T {
  return existsSync(secretBeside(flags.pgdata)) ? withOwnSecret(flags) : flags;
}

/** Describes what `makeSecret` will do, or returns null if it has nothing to do. */
export function describeSecret({ secretFile }: NodeFlags): string | null {
  if (secretFile === undefined || secretFile === "" || existsSync(secretFile)) return null;
  return `${secretFile}: new cluster secret; copy it to every other node`;
}

/** Creates the secret file unless it exists. @throws CliError */
export function makeSecret(flags: NodeFlags): void {
  const { secretFile } = flags;
  if (secretFile === undefined || describeSecret(flags) === null) return;
  try {
    mkdirSync(dirname(secretFile), { recursive: true, mode: 0o700 });
    // Exclusive creation prevents another user from redirecting the secret with a link.
    const fd = openSync(secretFile, "wx", 0o600);
    try {
      writeFileSync(fd, `${randomBytes(32).toString("hex")}\n`);
      fsyncSync(fd);
    } finally {
      closeSync(fd);
    }
    fsyncDirectory(dirname(secretFile));
  } catch (error) {
    const hint = "Create one elsewhere (umask 077; openssl rand -hex 32 > FILE) and specify it with --secret-file.";
    throw new CliError("no-secret", `could not create the cluster secret: ${describeError(error)}`, hint);
  }
}
