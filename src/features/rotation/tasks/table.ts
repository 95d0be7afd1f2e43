/** The parts of a rotation that need not stay in the agent. */

import { X509Certificate } from "node:crypto";
import { lstat, rm, writeFile } from "node:fs/promises";
import {
  credentialsDirectory,
  credentialFiles as files,
  readClusterFacts,
  readSecuring,
  securingUnfinished,
} from "../../../agent/adapters/provisioning/files.js";
import { parsePasswords } from "../../../agent/adapters/provisioning/password-file.js";
import { modeOf } from "../../../agent/runtime/mode.js";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { describeError } from "../../../control/errors.js";
import { findPassword, parseConninfo } from "../../../postgres/client/conninfo.js";
import { readBytes, readText } from "../../../storage/limited-read.js";
import { endorse } from "../../../transport/endorsement.js";
import {
  createAuthority,
  createRequest,
  findIssuer,
  generateKey,
  isOwnAuthority,
  parseCertificates,
} from "../../../transport/pki.js";
import { formatSecretFile, parseSecretFile } from "../../../transport/secret-text.js";
import type { Obstacles } from "../agent/store.js";
import {
  generateFirstCredentials,
  grantFirstCredentials,
  requestFirstCredentials,
  storeFirstCredentials,
} from "./first-credentials.js";
import { advanceSecuring, inspectSecuring, securedRoleSql } from "./securing.js";

interface NodeFacts {
  readonly config: AgentConfig;
  /** The server's settings that name TLS files. Empty without a server. */
  readonly settings: Readonly<Record<string, string>>;
  /** Of all data nodes. */
  readonly dsns: readonly string[];
  /** The connection string that a standby cluster follows, or empty. */
  readonly upstream: string;
}

export async function createNextAuthority(_: null): Promise<{ certificate: string; key: string }> {
  const key = generateKey();
  const formerKey = await readText(files.caKey);
  const former = findIssuer(await readText(files.ca), formerKey);
  const endorsements = former === undefined ? [] : endorse(former, formerKey, key);
  const certificate = await withFile(key, (keyFile) => createAuthority(keyFile, endorsements));
  return { certificate: new X509Certificate(certificate).toString(), key };
}

export async function findRotationObstacles(facts: NodeFacts): Promise<Obstacles> {
  const obstacles: Record<string, string> = {};
  for (const [credential, check] of Object.entries({ secret: checkSecret, password: checkPassword, ca: checkCa })) {
    try {
      await withFile("", async () => undefined).catch((error: unknown) => {
        throw new Error(`the agent cannot write to directory "${credentialsDirectory}": ${describeError(error)}`);
      });
      if ((await readSecuring()) !== null) throw new Error(securingUnfinished);
      await check(facts);
    } catch (error) {
      obstacles[credential] = describeError(error);
    }
  }
  return obstacles;
}

async function checkSecret({ config }: NodeFacts): Promise<void> {
  requireSetting("pg_replica.secret_file", config.secretFile, files.secret);
  await requireOwnFile(files.secret);
  const parse = (content: Buffer) => parseSecretFile(content, files.secret).secrets;
  const secrets = parse(await readBytes(files.secret));
  const rewritten = parse(Buffer.from(formatSecretFile(secrets.map(String), files.secret)));
  if (!secrets.every((secret, at) => rewritten[at]?.equals(secret))) throw new Error(`"${files.secret}" is not text`);
}

async function checkPassword({ config, dsns }: NodeFacts): Promise<void> {
  if (!modeOf(config).hasData) return;
  const role = (await readClusterFacts()).replicationUser;
  // The vote-only agent does not know the setting.
  if (!modeOf(config).votesOnly) requireSetting("pg_replica.replication_user", config.replicationUser, role);
  await requireOwnFile(files.passwords);
  const password = parsePasswords(await readText(files.passwords)).get(role);
  if (password === undefined) throw new Error(`"${files.passwords}" has no line that begins with *:*:*:${role}:`);
  for (const dsn of dsns) {
    requireSetting(
      "passfile in a node's pg_replica.advertise_dsn",
      parseConninfo(dsn).get("passfile"),
      files.passwords,
    );
    if ([dsn, `${dsn} dbname=replication`].every((conninfo) => findPassword(conninfo) === password)) continue;
    throw new Error(`another password overrides the line *:*:*:${role}: in "${files.passwords}"`);
  }
}

/** Each of the server's settings, with the parameter that corresponds to it in the other nodes' logins. */
const serverFiles = [
  ["ssl_cert_file", files.cert, "sslrootcert", files.ca],
  ["ssl_ca_file", files.ca, "sslcert", files.cert],
] as const;

async function checkCa({ config, settings, upstream }: NodeFacts): Promise<void> {
  if (parseConninfo(upstream).get("sslcert") === files.cert)
    throw new Error("this standby cluster shares it with its upstream, so rotate it there");
  requireSetting("pg_replica.tls_ca_file", config.tlsCaFile, files.ca);
  const ca = await readText(files.ca);
  const own = new X509Certificate(await readText(files.cert));
  const isOurs = parseCertificates(ca).some((authority) => isOwnAuthority(authority) && own.checkIssued(authority));
  if (!isOurs || !(await readClusterFacts()).issuesCertificates) throw new Error("the CA was not created by setup");
  const isData = modeOf(config).hasData;
  for (const file of [files.ca, files.cert, ...(isData ? [files.caKey] : [])]) await requireOwnFile(file);
  if (isData && findIssuer(ca, await readText(files.caKey)) === undefined) {
    throw new Error(`no certificate in "${files.ca}" matches "${files.caKey}"`);
  }
  const login = parseConninfo(config.advertiseDsn);
  for (const [setting, served, parameter, used] of modeOf(config).hasServer ? serverFiles : []) {
    // The operator's own certificates, which `secure` keeps, do not depend on the CA.
    if (settings[setting] !== served && login.get(parameter) !== used) continue;
    requireSetting(setting, settings[setting], served);
    requireSetting(`${parameter} in pg_replica.advertise_dsn`, login.get(parameter), used);
  }
  // A revocation list of the old CA would make the server reject every new certificate.
  for (const name of settings.ssl_ca_file === files.ca ? ["ssl_crl_file", "ssl_crl_dir"] : [])
    requireSetting(name, settings[name], "");
  // Fails without the openssl program.
  await createRequest(files.key);
}

function requireSetting(name: string, actual: string | undefined, wanted: string): void {
  if ((actual ?? "") !== wanted) throw new Error(`${name} is "${actual ?? ""}" instead of "${wanted}"`);
}

/** Whatever has put a link or another user's file there would put the old content back. */
async function requireOwnFile(file: string): Promise<void> {
  const found = await lstat(file);
  if (!found.isFile()) throw new Error(`"${file}" is a link`);
  if (found.uid !== process.geteuid?.()) throw new Error(`"${file}" belongs to another user`);
  if ((found.mode & 0o200) === 0) throw new Error(`"${file}" is read-only`);
}

async function withFile<T>(content: string, use: (file: string) => Promise<T>): Promise<T> {
  const file = `${credentialsDirectory}/.${content === "" ? "probe" : "new-ca.key"}`;
  await writeFile(file, content, { mode: 0o600 });
  try {
    return await use(file);
  } finally {
    await rm(file, { force: true });
  }
}

export const tasks = {
  createNextAuthority,
  findRotationObstacles,
  inspectSecuring,
  generateFirstCredentials,
  requestFirstCredentials,
  grantFirstCredentials,
  storeFirstCredentials,
  advanceSecuring,
  securedRoleSql,
};

type OwnTasks = typeof tasks;

declare module "../../../agent/adapters/tasks/table.js" {
  interface Tasks extends OwnTasks {}
}
