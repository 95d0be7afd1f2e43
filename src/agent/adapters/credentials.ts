/** Secrets and certificates, read from files whose owner and mode are checked; they never leave the process. */

import { open } from "node:fs/promises";
import { isAbsolute, join } from "node:path";
import { createSecureContext } from "node:tls";
import { isDeepStrictEqual } from "node:util";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { describeError } from "../../control/errors.js";
import type { HttpTls } from "../../http/server.js";
import { absentIsNull } from "../../storage/disk.js";
import { readBytes, readOpenFile, readText } from "../../storage/limited-read.js";
import type { PeerCredentials } from "../../transport/index.js";
import { parseSecretFile, parseTokenFile, SecretTextError, secretsStillIn } from "../../transport/secret-text.js";
import { AgentError } from "../errors.js";
import { isProvisioned, readSecuring, rotationFiles, securingFile } from "./provisioning/files.js";

export interface Credentials extends PeerCredentials {
  /** Describes lines of the secret file that are usable but may be a mistake. */
  readonly warnings?: readonly string[];
  /** `secure` has begun on this node, and not ended. */
  readonly isUnfinished?: boolean;
}

/** @throws AgentError naming the setting and the file. */
export async function loadCredentials(config: AgentConfig): Promise<Credentials> {
  return { ...(await loadSecrets(config)), tls: await loadTls(config), ...(await loadAdmission(config)) };
}

/** What a rotation changes about who is admitted. */
async function loadAdmission(
  config: AgentConfig,
): Promise<Pick<Credentials, "peerKeys" | "optional" | "isUnfinished">> {
  if (!isProvisioned(config)) return {};
  const failed = (file: string) => (error: unknown) => {
    const message = `could not read file ${file}: ${describeError(error)}`;
    throw new AgentError("unreadable-file", message, "Let the server's operating system user read the file.");
  };
  const keys = await absentIsNull(readText(rotationFiles.peerKeys)).catch(failed(rotationFiles.peerKeys));
  const securing = await readSecuring().catch(failed(securingFile));
  return {
    ...(keys !== null && { peerKeys: keys.split("\n").filter((line) => line !== "") }),
    ...(securing && { optional: securing.optional, isUnfinished: true }),
  };
}

async function loadSecrets(config: AgentConfig): Promise<Omit<Credentials, "tls">> {
  if (config.secretFile === "") return { secrets: [] };
  return parsePrivate(config, "pg_replica.secret_file", config.secretFile, parseSecretFile);
}

/**
 * Loads the files again. An unusable file adds nothing to `previous`, and does not delay a revocation: a secret or CA that has
 * been removed is dropped, unless none would be left, which would cut the node off and stop a healthy primary.
 */
export async function reloadCredentials(
  config: AgentConfig,
  previous: Credentials,
  onProblem: (error: unknown) => void,
): Promise<Credentials> {
  const secrets = await loadSecrets(config).catch(async (error: unknown) => {
    onProblem(error);
    const left = secretsStillIn(await readOrNothing(config, config.secretFile), previous.secrets);
    return { ...previous, secrets: left.length > 0 ? left : previous.secrets };
  });
  const tls = await loadTls(config).catch(async (error: unknown) => {
    onProblem(error);
    const ca = (await readOrNothing(config, config.tlsCaFile)).toString();
    return previous.tls !== null && hasCertificate(ca) ? { ...previous.tls, ca } : previous.tls;
  });
  const { peerKeys, optional, isUnfinished } = await loadAdmission(config).catch((error: unknown) => {
    onProblem(error);
    return previous;
  });
  const { peerKeys: _, optional: __, isUnfinished: ___, ...rest } = { ...secrets, tls };
  return { ...rest, ...(peerKeys && { peerKeys }), ...(isUnfinished && { optional, isUnfinished }) };
}

/** Like `reloadCredentials`. The cluster does not depend on HTTP clients, so without a usable CA file none is trusted. */
export function reloadHttpTls(
  config: AgentConfig,
  previous: HttpTls | null,
  onProblem: (error: unknown) => void,
): Promise<HttpTls | null> {
  return loadHttpTls(config).catch(async (error: unknown) => {
    onProblem(error);
    const ca = (await readOrNothing(config, config.httpTlsCaFile)).toString();
    return previous && { cert: previous.cert, key: previous.key, ...(hasCertificate(ca) && { ca }) };
  });
}

/** Node.js would take an empty CA file to mean the public CAs. */
function hasCertificate(pem: string): boolean {
  return /-----END [A-Z0-9 ]*CERTIFICATE-----/.test(pem);
}

function readOrNothing(config: AgentConfig, file: string): Promise<Buffer> {
  return readBytes(inDataDirectory(config, file)).catch(() => Buffer.alloc(0));
}

/**
 * Returns the token that authorizes HTTP requests, or null if none is configured.
 * @throws AgentError naming the setting and the file.
 */
export async function loadHttpToken(config: AgentConfig): Promise<string | null> {
  if (config.httpTokenFile === "") return null;
  return parsePrivate(config, "pg_replica.http_token_file", config.httpTokenFile, parseTokenFile);
}

export async function loadHttpConfigToken(config: AgentConfig): Promise<string | null> {
  if (!config.httpConfigTokenFile) return null;
  return parsePrivate(config, "pg_replica.http_config_token_file", config.httpConfigTokenFile, parseTokenFile);
}

async function parsePrivate<T>(
  config: AgentConfig,
  setting: string,
  file: string,
  parse: (content: Buffer, file: string) => T,
): Promise<T> {
  const content = await readPrivate(config, setting, file);
  try {
    return parse(content, `${inDataDirectory(config, file)} (${setting})`);
  } catch (error) {
    throw error instanceof SecretTextError ? new AgentError(error.code, error.message, error.hint) : error;
  }
}

async function loadTls(config: AgentConfig): Promise<Credentials["tls"]> {
  const files = [config.tlsCertFile, config.tlsKeyFile, config.tlsCaFile];
  if (files.every((file) => file === "")) return null;
  if (files.some((file) => file === "")) {
    throw new AgentError(
      "incomplete-tls",
      "pg_replica.tls_cert_file, tls_key_file and tls_ca_file must be set together",
      "Set all three, or none to disable TLS.",
    );
  }
  const tls = {
    cert: await readPublic(config, "pg_replica.tls_cert_file", config.tlsCertFile),
    key: (await readPrivate(config, "pg_replica.tls_key_file", config.tlsKeyFile)).toString(),
    ca: await readPublic(config, "pg_replica.tls_ca_file", config.tlsCaFile),
  };
  if (!hasCertificate(tls.ca)) {
    const message = `${inDataDirectory(config, config.tlsCaFile)} (pg_replica.tls_ca_file) holds no certificate`;
    throw new AgentError("bad-tls", message, "It must contain the certificate of the cluster's CA, in PEM format.");
  }
  requireUsable(tls, "pg_replica.tls_cert_file, tls_key_file and tls_ca_file");
  return tls;
}

/**
 * Returns the TLS files of the HTTP endpoint, or null for plain HTTP. A client certificate from the CA replaces the token.
 * @throws AgentError naming the setting and the file.
 */
export async function loadHttpTls(config: AgentConfig): Promise<HttpTls | null> {
  const { httpTlsCertFile, httpTlsKeyFile, httpTlsCaFile } = config;
  if (httpTlsCertFile === "" && httpTlsKeyFile === "" && httpTlsCaFile === "") return null;
  if (httpTlsCertFile === "" || httpTlsKeyFile === "") {
    throw new AgentError(
      "incomplete-tls",
      "pg_replica.http_tls_cert_file and http_tls_key_file must be set together (http_tls_ca_file needs both)",
      "Set both, or none for plain HTTP.",
    );
  }
  const ca = httpTlsCaFile === "" ? "" : await readPublic(config, "pg_replica.http_tls_ca_file", httpTlsCaFile);
  const tls = {
    cert: await readPublic(config, "pg_replica.http_tls_cert_file", httpTlsCertFile),
    key: (await readPrivate(config, "pg_replica.http_tls_key_file", httpTlsKeyFile)).toString(),
    ...(hasCertificate(ca) && { ca }),
  };
  requireUsable(tls, "pg_replica.http_tls_cert_file and http_tls_key_file");
  return tls;
}

/** The last usable files of each kind. The readiness checks load them twice a minute, and parsing them is slow. */
const usable = new Map<string, HttpTls>();

function requireUsable(tls: HttpTls, settings: string): void {
  if (isDeepStrictEqual(usable.get(settings), tls)) return;
  try {
    if (tls.cert === "" || tls.key === "") throw new Error("a file is empty");
    createSecureContext({ ...tls, ca: tls.ca ?? [] });
    usable.set(settings, tls);
  } catch (error) {
    throw new AgentError(
      "bad-tls",
      `could not use the files in ${settings}: ${describeError(error)}`,
      "They must be PEM files, and the key must match the certificate.",
      { cause: error },
    );
  }
}

function inDataDirectory(config: AgentConfig, file: string): string {
  return isAbsolute(file) ? file : join(config.server.pgdata, file);
}

async function readPublic(config: AgentConfig, setting: string, file: string): Promise<string> {
  const path = inDataDirectory(config, file);
  return readText(path).catch((error: unknown) => {
    throw unreadable(path, setting, error);
  });
}

function unreadable(path: string, setting: string, cause: unknown): AgentError {
  return new AgentError(
    "unreadable-file",
    `could not read file ${path} (${setting}): ${describeError(cause)}`,
    `Correct ${setting}, or let the server's operating system user read the file.`,
    { cause },
  );
}

/**
 * As for PostgreSQL's key files, the owner must be the server's user or root, and only a root-owned file may be
 * group-readable.
 */
async function readPrivate(config: AgentConfig, setting: string, file: string): Promise<Buffer> {
  const path = inDataDirectory(config, file);
  const handle = await open(path).catch((error: unknown) => {
    throw unreadable(path, setting, error);
  });
  try {
    const status = await handle.stat();
    requirePrivate(status, path, setting);
    return await readOpenFile(handle, path, status.size).catch((error: unknown) => {
      throw unreadable(path, setting, error);
    });
  } finally {
    await handle.close();
  }
}

/** @throws AgentError */
export function requirePrivate({ mode, uid }: { mode: number; uid: number }, path: string, setting: string): void {
  const self = process.getuid?.() ?? uid;
  if (uid !== 0 && uid !== self) {
    throw new AgentError(
      "foreign-file",
      `${path} (${setting}) belongs to another operating system user (${uid}, not ${self})`,
      `Run: chown ${self} ${path}`,
    );
  }
  const allowed = uid === 0 ? 0o640 : 0o600;
  if ((mode & 0o777 & ~allowed) === 0) return;
  throw new AgentError(
    "open-file",
    `${path} (${setting}) can be read or written by others (mode ${(mode & 0o777).toString(8)})`,
    `Run: chmod 600 ${path}`,
  );
}
