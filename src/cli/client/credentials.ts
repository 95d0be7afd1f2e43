/** Credentials of the command-line tool. They are read from files, never from arguments. */

import { stat } from "node:fs/promises";
import { getBOMEncoding } from "@exodus/bytes/encoding-lite.js";
import { describeError } from "../../control/errors.js";
import { isMissing } from "../../storage/durable-file.js";
import { readBytes } from "../../storage/limited-read.js";
import { parseSecretFile, SecretTextError, significantLines } from "../../transport/secret-text.js";
import { CliError, exitCodes } from "../errors.js";

export interface CredentialFlags {
  readonly secretFile?: string | undefined;
  readonly tlsCertFile?: string | undefined;
  readonly tlsKeyFile?: string | undefined;
  readonly tlsCaFile?: string | undefined;
}

export interface CliCredentials {
  readonly secret: Uint8Array | null;
  readonly tls: { readonly cert: string; readonly key: string; readonly ca: string } | null;
}

/** @throws CliError */
export async function readCredentials(flags: CredentialFlags): Promise<CliCredentials> {
  return { secret: await readSecret(flags.secretFile), tls: await readTls(flags) };
}

/** Returns the first secret in the file, or null if no file is named. */
async function readSecret(file: string | undefined): Promise<Uint8Array | null> {
  if (isAbsent(file)) return null;
  const content = await readPrivate(file, "--secret-file");
  try {
    return parseSecretFile(content, `${file} (--secret-file)`).secrets[0] ?? null;
  } catch (error) {
    throw error instanceof SecretTextError ? new CliError(error.code, error.message, error.hint) : error;
  }
}

/**
 * initdb takes the first line of --pwfile verbatim. Rejects a file in which that line is not the intended password.
 * @throws CliError
 */
export async function checkPasswordFile(file: string | undefined): Promise<void> {
  if (isAbsent(file)) return;
  const found = await stat(file).catch((error: unknown) => unreadable(error, file, "--pwfile"));
  // A pipe can be read only once.
  if (found.isFIFO() || found.isCharacterDevice()) return;
  const problem = passwordFileProblem(await read(file, "--pwfile"));
  if (problem === null) return;
  throw new CliError(
    "no-password",
    `cannot take the password from ${file} (--pwfile): ${problem}`,
    "Put only the password in the file, as UTF-8 without a byte order mark.",
  );
}

function passwordFileProblem(content: Buffer): string | null {
  if (content.includes(0)) return "the file is UTF-16 or binary";
  if (getBOMEncoding(content) !== null) return "the file begins with a byte order mark";
  return significantLines(content)[0]?.number === 1 ? null : "the first line is blank or a comment";
}

async function readTls({ tlsCertFile, tlsKeyFile, tlsCaFile }: CredentialFlags): Promise<CliCredentials["tls"]> {
  if (isAbsent(tlsCertFile) && isAbsent(tlsKeyFile) && isAbsent(tlsCaFile)) return null;
  if (isAbsent(tlsCertFile) || isAbsent(tlsKeyFile) || isAbsent(tlsCaFile)) {
    throw new CliError(
      "incomplete-tls",
      "--tls-cert-file, --tls-key-file and --tls-ca-file must be specified together",
      "With TLS, both sides of a connection present a certificate.",
    );
  }
  return {
    cert: (await read(tlsCertFile, "--tls-cert-file")).toString(),
    key: (await readPrivate(tlsKeyFile, "--tls-key-file")).toString(),
    ca: (await read(tlsCaFile, "--tls-ca-file")).toString(),
  };
}

function isAbsent(file: string | undefined): file is undefined {
  return file === undefined || file === "";
}

async function readPrivate(file: string, option: string): Promise<Buffer> {
  const found = await stat(file).catch((error: unknown) => unreadable(error, file, option));
  if ((found.mode & 0o007) !== 0) {
    throw new CliError(
      "open-file",
      `file "${file}" (${option}) is accessible to other users`,
      `Run: chmod 600 ${file}`,
    );
  }
  return read(file, option);
}

function read(file: string, option: string): Promise<Buffer> {
  return readBytes(file).catch((error: unknown) => unreadable(error, file, option));
}

/** Reports a failure to read a file, without Node.js's error code and system call. */
export function unreadable(error: unknown, file: string, option: string): never {
  const cause = describeError(error).replace(/^E[A-Z]+: ([^,]*),.*/s, "$1");
  throw new CliError("unreadable", `could not read file "${file}": ${cause}`, `Check ${option}.`, exitCodes.refused, {
    cause: error,
  });
}

/** Whether the error is about a credential file that does not exist. */
export function isMissingFile(error: unknown): boolean {
  return error instanceof CliError && error.code === "unreadable" && isMissing(error.cause);
}

/** The secret with which containers admit one another, or "" if there is none. */
export function readJoinSecret(environment: Readonly<NodeJS.ProcessEnv>): string {
  return environment.PG_REPLICA_JOIN_SECRET?.trim() ?? "";
}
