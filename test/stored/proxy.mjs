// The directories of a pooler and of a proxy, with their units. Only the cluster's answers and this machine's programs are replaced.
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createAuthority } from "./authority.mjs";

const key = "11".repeat(32);
const password = "22".repeat(32);
const primary = { name: "a", host: "a.example.com", port: 5432 };
const agents = ["https://a.example.com:8008", "https://b.example.com:8008"];

/** Runs `write` as an ordinary user would, with a file that has the cluster's CA. Returns what the cluster has answered. */
async function withCluster(release, root, write) {
  const { certificate: ca } = await createAuthority(release);
  const caFile = join(root, "ca.crt");
  writeFileSync(caFile, ca);
  const trust = release.isAtLeast("0.9.0") ? { ca, members: ["a", "b"], coversServers: true } : undefined;
  const lookupRole = release.isAtLeast("0.4.0")
    ? await release.call("poolerRoleName", await release.call("poolerKeyDigest", key))
    : null;
  const roles = [{ name: lookupRole ?? "app", secret: password }];
  const userList = (await release.find("userList"))?.(roles);
  const replacements = {
    "readCluster@generate": async () => ({ primary, agents, leaseMs: 3000 }),
    obtainCredentials: async () => ({ key, lookupRole, userList, warnings: [], trust }),
    findRoute: async () => ({ primary, agents, trust }),
    selfSignedKeyPair: () => ({ cert: ca, key: "The key is not kept.\n" }),
    ownProgram: () => ["/usr/bin/pg_replica"],
    lastingProgram: () => ["/usr/bin/pg_replica"],
    findPgbouncer: () => "/usr/sbin/pgbouncer",
    "findProgram@services": (name) => `/usr/sbin/${name}`,
    "findProgram@programs": (name) => `/usr/sbin/${name}`,
    pgbouncerVersion: () => null,
  };
  for (const [name, replacement] of Object.entries(replacements)) await release.replace(name, replacement);
  const { getuid, geteuid } = process;
  Object.assign(process, { getuid: () => 1000, geteuid: () => 1000 });
  try {
    await write({ caFile, ca, trust, agent: { call: async () => roles } });
  } finally {
    Object.assign(process, { getuid, geteuid });
  }
  return { key, password, lookupRole, primary, agents, ca, trust };
}

/** From 0.10.0 on, no command writes a standalone PgBouncer's directory. */
export async function pooler(release, root) {
  if (!release.isAtLeast("0.3.0") || release.isAtLeast("0.10.0")) return null;
  const directory = join(root, "pooler");
  return withCluster(release, root, async ({ caFile, agent }) => {
    // Release 0.3.0 makes a random key unless the directory has one.
    mkdirSync(directory, { mode: 0o700 });
    writeFileSync(join(directory, "follow.json"), JSON.stringify({ port: 6433, key, agents }), { mode: 0o600 });
    const options = { directory, bind: "192.0.2.9", port: 6433, poolMode: "session", user: ["app"] };
    const terminal = { print() {}, note() {} };
    await release.call("runGenerate", agent, { ...options, serverCa: caFile, cacert: caFile }, terminal);
  });
}

/** The second run changes a port and starts nothing, so it leaves a pending restart. */
export async function proxy(release, root) {
  if (!release.isAtLeast("0.6.0")) return null;
  const directory = join(root, "proxy");
  const login = { user: "app", dbname: "app", sslmode: "require" };
  const settings = await release.fit("settingsSchema@cli/", {
    bind: "127.0.0.1",
    primaryPort: 5010,
    readPort: 5011,
    pooledPort: 6442,
    poolMode: "session",
    admit: ["192.0.2.0/24"],
    containers: ["198.51.100.0/24"],
    address: "192.0.2.9",
    isOwnAddress: true,
    user: [],
    hasToken: true,
    login,
  });
  const answers = await withCluster(release, root, async ({ ca, trust }) => {
    if (trust) mkdirSync(`${directory}.public`);
    const request = { directory, flags: {}, token: { key, password, agents, ca, trust }, isMove: false };
    await release.call("writeProxyDirectory", { ...request, settings: { ...settings, readPort: 5001 } });
    await release.call("writeProxyDirectory", { ...request, settings });
  });
  return { ...answers, settings };
}
