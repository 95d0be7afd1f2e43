/** Checks a node for `secure`, and changes its files for each stage. */
import { isUtf8 } from "node:buffer";
import { execFileSync } from "node:child_process";
import { accessSync, constants, existsSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import pg from "pg";
import { loadCredentials } from "../../../agent/adapters/credentials.js";
import {
  credentialsDirectory,
  credentialFiles as files,
  isProvisioned,
  type ManualNode,
  manualNodeFile,
  readClusterFacts,
  readSecuring,
  securingFile,
} from "../../../agent/adapters/provisioning/files.js";
import { parsePasswords } from "../../../agent/adapters/provisioning/password-file.js";
import { CommandError } from "../../../agent/errors.js";
import { splitAddress } from "../../../control/diagnosis/view.js";
import { roleOf } from "../../../postgres/access/session-settings.js";
import { serverTlsFiles } from "../../../postgres/checks/server-tls.js";
import { readAuthFile } from "../../../postgres/checks/syntax.js";
import { findPassword, withParameters } from "../../../postgres/client/conninfo.js";
import { replicationRoleSql } from "../../../postgres/client/replication-role.js";
import { describeRules, dormantRules } from "../../../postgres/config/dormant-rules.js";
import { includeLine, writeIncludedSettings } from "../../../postgres/config/settings.js";
import { readStartSettings } from "../../../postgres/config/start-settings.js";
import { changeSettings, editRawFile } from "../../../postgres/formats/config-file.js";
import { readFileIfThere, removeFileDurably, replaceFileDurably } from "../../../storage/durable-file.js";
import { readText } from "../../../storage/limited-read.js";
import { isCertifiableHost, isCertifiableName, isPlaceholderFile } from "../../../transport/pki.js";
import type { Securer, SecuringStatus } from "../agent/store.js";
import { writeSecuring } from "./first-credentials.js";
import { agentSettings, type SecuredNode, type SecuredServer, secureHba, secureServer } from "./secured-settings.js";

function refusal({ self }: SecuredNode, why: string, hint: string): CommandError {
  return new CommandError("cannot-rotate", `cannot secure node "${self.name}": ${why}`, hint);
}

function succeeds(action: () => unknown): boolean {
  try {
    action();
    return true;
  } catch {
    return false;
  }
}

const isWritable = (directory: string): boolean => succeeds(() => accessSync(directory, constants.W_OK));

export async function inspectSecuring(node: SecuredNode): Promise<SecuringStatus> {
  const isUsed = isProvisioned(node.config);
  const isFinished = isUsed && !existsSync(securingFile) && existsSync(files.cluster);
  if (!isFinished) await checkAgent(node);
  const { dev, ino } = statSync(credentialsDirectory);
  return {
    progress: isFinished ? "finished" : isUsed ? "used" : existsSync(files.cluster) ? "stored" : "none",
    directory: `${readFileIfThere("/proc/sys/kernel/random/boot_id")?.trim()} ${dev} ${ino}`,
    keeps: isFinished || node.self.kind !== "data" ? [] : await checkServer(node),
  };
}

async function checkAgent(node: SecuredNode): Promise<void> {
  const { config, self, clusterId } = node;
  const { secrets, tls } = await loadCredentials(config);
  if (secrets.length === 0 && tls === null)
    throw refusal(node, "the nodes do not authenticate each other", "Set pg_replica.secret_file on every node first.");
  if (!secrets.every((secret) => isUtf8(secret)))
    throw refusal(
      node,
      "the cluster secret is not text",
      'Replace it, as in "Rotating by hand" in docs/operating/credentials.md.',
    );
  if (!isWritable(credentialsDirectory)) {
    const hint = `Run as root on every node: install -d -m 700 -o ${process.geteuid?.()} ${credentialsDirectory}`;
    throw refusal(node, `directory "${credentialsDirectory}" is missing or not writable`, hint);
  }
  const securing = await readSecuring();
  const isOwn = securing?.node === self.name && (securing.clusterId === clusterId || isProvisioned(config));
  if (!isOwn && [securingFile, ...Object.values(files)].some(existsSync))
    throw refusal(
      node,
      `directory "${credentialsDirectory}" already has other credentials`,
      "Move them elsewhere, and correct any setting that names them.",
    );
  if (!isCertifiableName(self.name) || !isCertifiableHost(splitAddress(self.address).host))
    throw refusal(
      node,
      "a certificate cannot have its name or address",
      "Remove it, and add it with a join token afterwards.",
    );
  if (!succeeds(() => execFileSync("openssl", ["version"], { stdio: "ignore" })))
    throw refusal(node, 'program "openssl" was not found', "Install OpenSSL.");
}

/** Returns the settings that stay the operator's. */
async function checkServer(node: SecuredNode): Promise<string[]> {
  const { server } = node.config;
  const { settings, dsn, keeps, hbaFile } = await readServer(node);
  const readOnly = [server.configFile, hbaFile].map(dirname).find((directory) => !isWritable(directory));
  if (readOnly !== undefined)
    throw refusal(node, `directory "${readOnly}" is not writable`, "Give it to the server's user.");
  const opening = { toNetwork: false, toTls: settings.ssl === "on" };
  const dormant = await dormantRules(hbaFile, Math.floor(server.versionNum / 10_000), opening);
  const unsafe = dormant.filter(({ isUnsafe }) => isUnsafe);
  if (unsafe.length > 0) {
    const why = `with TLS, "${hbaFile}" would admit clients that cannot connect today: ${describeRules(unsafe)}`;
    throw refusal(node, why, "Remove or correct those entries.");
  }
  if (node.isStandbyCluster && findPassword(node.self.dsn) === undefined)
    throw refusal(node, `it has no password for role "${roleOf(node.self.dsn)}"`, "Add that to its password file.");
  const wanted = { ...agentSettings, ...settings, ...loginSettings(dsn, "the new role") };
  const ownFile = join(dirname(server.configFile), "pg_replica.conf");
  const proposed = new Map([[ownFile, changeSettings(readFileIfThere(ownFile) ?? "", wanted)]]);
  if (!existsSync(ownFile)) proposed.set(server.configFile, `${await readText(server.configFile)}\n${includeLine}\n`);
  const { values, locations } = await readStartSettings(server, proposed);
  for (const [name, value] of Object.entries(wanted)) {
    if (values.get(name) === value) continue;
    const where = locations.get(name)?.includes(ownFile) === false ? locations.get(name) : "the server's command line";
    const hint = `Move that setting to "${ownFile}". If it is in the cluster configuration, remove it with "pg_replica config edit".`;
    throw refusal(node, `${where} would override the new value of ${name}`, hint);
  }
  return keeps;
}

async function readServer({ config, self }: SecuredNode): Promise<SecuredServer & { hbaFile: string }> {
  const current = await readStartSettings(config.server);
  const dsn = config.advertiseDsn || withParameters(self.dsn, { user: null });
  const [certificate] = serverTlsFiles(config.server.pgdata, current.values);
  const hasPlaceholder = certificate !== undefined && (await isPlaceholderFile(certificate));
  return {
    ...secureServer(current.values, dsn, self.address, hasPlaceholder),
    hbaFile: (await readAuthFile("hba", config.server, current)).path,
  };
}

function loginSettings(dsn: string, role: string): Record<string, string> {
  return { "pg_replica.advertise_dsn": dsn, "pg_replica.replication_user": role };
}

/** For a stage that changes the server, returns the connection string that the other nodes are going to use. */
export async function advanceSecuring({
  node,
  stage,
}: {
  node: SecuredNode;
  stage: Parameters<Securer["advance"]>[0];
}): Promise<string | null> {
  const securing = await readSecuring();
  if (securing === null)
    throw refusal(node, `file "${securingFile}" has been deleted`, 'Run "pg_replica secure" again.');
  const { certificate, optional, ...rest } = securing;
  const facts = await readClusterFacts();
  const { nodeId, server } = node.config;
  const hasData = node.self.kind === "data";
  switch (stage) {
    case "accept": {
      const { host } = splitAddress(node.self.address);
      const owner: ManualNode = { nodeId, host, pgdata: server.pgdata, isWitness: !hasData };
      replaceFileDurably(manualNodeFile, `${JSON.stringify(owner)}\n`);
      if (hasData) writeIncludedSettings(agentSettings, server.configFile);
      return null;
    }
    case "use":
      if (certificate !== undefined) replaceFileDurably(files.cert, certificate);
      replaceFileDurably(files.cluster, `${JSON.stringify({ ...facts, issuesCertificates: true })}\n`);
      writeSecuring({ ...rest, optional: optional && { ...optional, isUsed: true } });
      return null;
    case "require":
      writeSecuring(rest);
      return null;
    case "finish":
      removeFileDurably(securingFile);
      return null;
    case "admit":
    case "connect": {
      if (!hasData) return null;
      const role = facts.replicationUser;
      const { settings, dsn, hbaFile } = await readServer(node);
      writeIncludedSettings(stage === "admit" ? settings : loginSettings(dsn, role), server.configFile);
      editRawFile(hbaFile, (hba) => secureHba(hba ?? "", role, securing.isOwnRole, dsn));
      return withParameters(dsn, { user: role, password: null });
    }
  }
}

/** One statement, so that a role that exists also has its privileges. */
export async function securedRoleSql({ config }: SecuredNode): Promise<string> {
  const name = (await readClusterFacts()).replicationUser;
  const password = parsePasswords(await readText(files.passwords)).get(name);
  if (password === undefined) throw new Error(`"${files.passwords}" has no password for role "${name}"`);
  const statements = replicationRoleSql({ name, password, major: Math.floor(config.server.versionNum / 10_000) });
  return `DO ${pg.escapeLiteral(`BEGIN ${statements.join("; ")}; END`)}`;
}
