/** The `CredentialStore` of a node that `setup` created. */
import { randomBytes, X509Certificate } from "node:crypto";
import { rm } from "node:fs/promises";
import * as v from "valibot";
import { loadCredentials } from "../../../agent/adapters/credentials.js";
import {
  credentialsDirectory,
  credentialFiles as files,
  readClusterFacts,
  rotationFiles,
} from "../../../agent/adapters/provisioning/files.js";
import { parsePasswords, withPassword } from "../../../agent/adapters/provisioning/password-file.js";
import type { Provisioning } from "../../../agent/adapters/provisioning/provisioning.js";
import type { RunTask } from "../../../agent/adapters/tasks/protocol.js";
import type { AgentHandle } from "../../../agent/environment.js";
import { scramVerifier, verifiesPassword } from "../../../postgres/client/scram.js";
import type { LocalServer } from "../../../postgres/types.js";
import { realDisk } from "../../../storage/disk.js";
import { isMissing, replaceFileAsync } from "../../../storage/durable-file.js";
import { readBytes, readText } from "../../../storage/limited-read.js";
import { keyDigest } from "../../../transport/credentials.js";
import { sha256 } from "../../../transport/join-token.js";
import { isOwnAuthority, parseCertificates } from "../../../transport/pki.js";
import { formatSecretFile, parseSecretFile } from "../../../transport/secret-text.js";
import { type CredentialStore, type Obstacles, type StagedCredentials, stagedSchema } from "../agent/store.js";

const tlsSettingsSql = "SELECT name, setting FROM pg_catalog.pg_settings WHERE name ~ '^ssl_(cert|ca|crl)_(file|dir)$'";

export class CredentialFiles implements CredentialStore {
  constructor(
    private readonly agent: Pick<AgentHandle, "config" | "state" | "hasServer">,
    private readonly server: Pick<LocalServer, "inspect">,
    private readonly provisioning: Pick<Provisioning, "reload" | "renew">,
    private readonly runTask: RunTask,
  ) {}

  async ownKey(): Promise<string> {
    return keyDigest(new X509Certificate(await readText(files.cert)));
  }

  async obstacles(): Promise<Obstacles> {
    const { agent, server } = this;
    const rows = agent.hasServer ? await server.inspect<{ name: string; setting: string }>(tlsSettingsSql) : [];
    return this.runTask("findRotationObstacles", {
      config: agent.config(),
      settings: Object.fromEntries(rows.map(({ name, setting }) => [name, setting])),
      upstream: agent.state()?.standby?.upstream.dsn ?? "",
      dsns: agent.state()?.members.flatMap(({ kind, dsn }) => (kind === "data" ? [dsn] : [])) ?? [],
    });
  }

  async reload(withServer: boolean): Promise<void> {
    // A reload keeps the previous credentials if a file is unusable, and only logs that.
    await loadCredentials(this.agent.config());
    await this.provisioning.reload(withServer);
  }

  async hasPeerKeys(): Promise<boolean> {
    return (await readIfThere(rotationFiles.peerKeys)) !== null;
  }

  writePeerKeys(keys: readonly string[] | null): Promise<void> {
    return write(rotationFiles.peerKeys, keys && `${keys.join("\n")}\n`);
  }

  async readStaged(): Promise<StagedCredentials> {
    const text = (await readIfThere(rotationFiles.staged)) ?? "{}";
    const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), stagedSchema), text);
    if (parsed.success) return parsed.output;
    // The parser's own message would quote the secrets.
    throw new Error(`file "${rotationFiles.staged}" is damaged; delete it`);
  }

  async writeStaged(staged: StagedCredentials): Promise<void> {
    const text = JSON.stringify(staged);
    await write(rotationFiles.ca, staged.ca?.certificate ?? null);
    await write(rotationFiles.caKey, staged.ca?.key ?? null);
    await write(rotationFiles.staged, text === "{}" ? null : `${text}\n`);
  }

  async readSecrets(): Promise<readonly string[]> {
    return parseSecretFile(await readBytes(files.secret), files.secret).secrets.map(String);
  }

  writeSecrets(secrets: readonly string[]): Promise<void> {
    return write(files.secret, formatSecretFile(secrets, files.secret));
  }

  async replicationRole(): Promise<string> {
    return (await readClusterFacts()).replicationUser;
  }

  async readPasswords(): Promise<ReadonlyMap<string, string>> {
    return parsePasswords(await readText(files.passwords));
  }

  async writePassword(role: string, password: string): Promise<void> {
    await write(files.passwords, withPassword(await readText(files.passwords), role, password));
  }

  async readAuthorities(): Promise<readonly string[]> {
    return parseCertificates(await readText(files.ca))
      .filter(isOwnAuthority)
      .map(String);
  }

  async writeAuthorities(certificates: readonly string[]): Promise<void> {
    const others = parseCertificates(await readText(files.ca)).filter((certificate) => !isOwnAuthority(certificate));
    await write(files.ca, [...certificates, ...others].join(""));
  }

  createAuthority() {
    return this.runTask("createNextAuthority", null);
  }

  async isCertifiedBy(certificate: string): Promise<boolean> {
    return new X509Certificate(await readText(files.cert)).verify(new X509Certificate(certificate).publicKey);
  }

  writeAuthorityKey(key: string): Promise<void> {
    return write(files.caKey, key);
  }

  async renewCertificate(): Promise<void> {
    await this.provisioning.renew();
  }

  randomHex(bytes: number): string {
    return randomBytes(bytes).toString("hex");
  }

  readonly digest = sha256;
  readonly verifierOf = scramVerifier;
  readonly verifies = verifiesPassword;
}

function readIfThere(file: string): Promise<string | null> {
  return readText(file).catch((error: unknown) => (isMissing(error) ? null : Promise.reject(error)));
}

/** Null removes the file. An unchanged file is flushed too, because its writer may have died before it did that. */
async function write(file: string, text: string | null): Promise<void> {
  if (text === null) await rm(file, { force: true });
  else if (text !== (await readIfThere(file))) return replaceFileAsync(file, Buffer.from(text), 0o600);
  await realDisk.syncDirectory(credentialsDirectory);
}
