/** Finds the server that `setup --adopt` takes over, and works out what that changes. */
import { existsSync, statSync } from "node:fs";
import { join } from "node:path";
import { credentialFiles } from "../../agent/adapters/provisioning/files.js";
import { revocationSettings } from "../../postgres/checks/server-tls.js";
import {
  checkedSettings,
  checkServerSettings,
  lastConfigFile,
  readOwnSetting,
} from "../../postgres/config/settings.js";
import { parseBoolean } from "../../postgres/config/start-settings.js";
import { readControlFile } from "../../postgres/formats/control-file.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { CliError } from "../errors.js";
import { carriedFromCommandLine, checkDormantRules, readPresentSettings } from "../node/adopt-access.js";
import { describeInheritedList, findInheritedList, listSetting } from "../node/adopt-sync.js";
import { requirePromotable, restoreHint } from "../node/first-node.js";
import { holdsServer, serverMajor } from "../node/preconditions.js";
import { debianClusters, debianFile } from "./debian.js";
import { requireEmptyEnvironment } from "./debian-environment.js";
import type { SetupFlags } from "./flags.js";
import { serverAccount } from "./host.js";
import { type Plan, serverUser } from "./layout.js";

export type AdoptionFlags = Pick<SetupFlags, "port" | "replaceCertificate">;

/** Returns the plan with the existing server's directories. */
export async function findAdoptedServer(draft: Plan, flags: SetupFlags): Promise<Plan> {
  const plan = { ...draft, ...findServer(flags), ...flags.move };
  await requireAdoptable(plan);
  return plan;
}

/** Returns what the server's configuration adds to the plan. Runs as the server's user, because that can include any file. */
export async function readAdoptedSettings(plan: Plan, flags: AdoptionFlags): Promise<Pick<Plan, "port" | "set">> {
  if (plan.role === "first") await requirePromotable(plan, plan.set);
  if (plan.debianCluster !== undefined) requireEmptyEnvironment(debianFile(plan.debianCluster, "environment"));
  const setting = (name: string) => readOwnSetting({ ...plan, name });
  const port = Number(await setting("port"));
  if (flags.port !== undefined && flags.port !== port) {
    throw new CliError("other-port", `the server to adopt uses port ${port}, not ${flags.port}`, "Omit --port.");
  }
  const present = await readPresentSettings(plan);
  if (parseBoolean(present.get("ssl") ?? "") === true && flags.replaceCertificate !== true) {
    for (const name of ["ssl_cert_file", "ssl_ca_file"])
      requireReplaceable(name, present.get(name) ?? (await setting(name)));
  }
  const needed: Record<string, string> = {};
  // Before PostgreSQL 15, Debian uses a directory that only pg_ctlcluster recreates after a boot.
  if (/^(\/var)?\/run\//.test(await setting("stats_temp_directory"))) needed.stats_temp_directory = "pg_stat_tmp";
  return { port, set: { ...needed, ...plan.set } };
}

function findServer({ adopt, pgdata }: SetupFlags): Pick<Plan, "pgdata" | "configFile" | "debianCluster"> {
  const clusters = debianClusters();
  const id = typeof adopt === "string" ? adopt.replace(/^(\d+)-/, "$1/") : undefined;
  const matches = clusters.filter(
    (cluster) => cluster.id === (id ?? cluster.id) && cluster.pgdata === (pgdata ?? cluster.pgdata),
  );
  const [match] = matches;
  if (match !== undefined && matches.length === 1) {
    return { pgdata: match.pgdata, configFile: debianFile(match.id, "postgresql.conf"), debianCluster: match.id };
  }
  if (pgdata !== undefined && id === undefined) return { pgdata, configFile: lastConfigFile(pgdata) };
  throw new CliError(
    "no-server",
    matches.length === 0 ? "could not find the cluster to adopt" : "this machine has several clusters",
    `Use ${[...clusters.map((cluster) => `"--adopt ${cluster.id}"`), '"--adopt -D DIRECTORY"'].join(" or ")}.`,
  );
}

async function requireAdoptable({ pgdata, bindir, role, debianCluster, patroni }: Plan): Promise<void> {
  const refuse = (cause: string, hint: string) =>
    new CliError("not-adoptable", `cannot adopt "${pgdata}": ${cause}`, hint);
  if (!holdsServer(pgdata)) throw refuse("it is not a data directory", "Check -D.");
  if (statSync(pgdata).uid !== serverAccount().uid) {
    throw refuse(
      `it does not belong to user "${serverUser}"`,
      'Use "pg_replica init" or "pg_replica join" as its owner.',
    );
  }
  const major = dataMajor(pgdata);
  if (major !== (await serverMajor(bindir))) {
    throw refuse(`it needs PostgreSQL ${major}`, "Install pg_replica for that version, and select it with --bindir.");
  }
  if (role === "first" && existsSync(join(pgdata, "pg_replica", "meta"))) {
    throw refuse("it has the state directory of a pg_replica node", restoreHint);
  }
  if (role === "standby" && !existsSync(join(pgdata, "standby.signal"))) {
    throw refuse("it is not a standby", "Omit --adopt to clone the primary into a new directory.");
  }
  if (debianCluster === undefined && patroni === undefined && isServerRunning(pgdata)) {
    throw refuse("its server is running", "Stop the server and disable its service first.");
  }
}

function requireReplaceable(setting: string, file: string): void {
  if (["", "/etc/ssl/certs/ssl-cert-snakeoil.pem", credentialFiles.cert, credentialFiles.ca].includes(file)) return;
  throw new CliError(
    "has-certificate",
    `setup would stop using "${file}" (${setting}), on which clients may depend`,
    "Add --replace-certificate to accept that. To stay with the same CA, also give --tls-ca-file.",
  );
}

/**
 * Lists the server settings that adoption changes, for the plan. Runs as the server's user.
 * @throws CliError if they would let strangers in
 */
export async function describeChangedSettings(plan: Plan): Promise<string[]> {
  const checksums = readControlFile(plan.pgdata).dataChecksums ? "on" : "off";
  const read = async (name: string) =>
    [name, name === "data_checksums" ? checksums : await readOwnSetting({ ...plan, name })] as const;
  const current = Object.fromEntries(await Promise.all(checkedSettings.map(read)));
  const present = await readPresentSettings(plan);
  const lists = revocationSettings.filter((name) => present.get(name) && !(name in plan.set));
  const inherited = plan.role === "first" ? await findInheritedList(plan, plan.set) : null;
  return [
    ...checkServerSettings({ ...current, ...carriedFromCommandLine(plan.pgdata), ...plan.set })
      .filter(({ name }) => name !== listSetting || inherited === null)
      .map(({ name, wanted }) => `${name} = '${wanted}'`),
    ...(inherited === null ? [] : [describeInheritedList(inherited)]),
    "wal_keep_size of at least 512MB",
    "ssl = on, with this node's certificate; only the cluster's CA is trusted for clients' certificates",
    ...lists.map((name) => `${name} stays, unless the certificates that it concerns are no longer accepted`),
    ...(await checkDormantRules(plan, { ...plan.set, ssl: "on" })),
  ];
}
