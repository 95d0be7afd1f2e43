/** The checks that a real `setup` leaves to enrollment, `init` and `join`. Runs as the server's user. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { initCluster } from "../../postgres/bootstrap/init.js";
import { checkStartup } from "../../postgres/config/startup-check.js";
import type { TokenContents } from "../../transport/join-token.js";
import { CliError, describeError } from "../errors.js";
import { initdbArguments } from "../node/initdb-options.js";
import { serverMajor, walSegmentBytes } from "../node/preconditions.js";
import { checkToken } from "./credentials.js";
import type { OwnCertificates } from "./inputs.js";
import { type Plan, serverUser } from "./layout.js";

export async function checkPlan(plan: Plan, own: OwnCertificates, token: TokenContents | null): Promise<void> {
  const { bindir, set, adopt, configFile = join(plan.pgdata, "postgresql.conf") } = plan;
  if (token !== null) await checkToken(plan, own, token);
  if (plan.initdb !== undefined) await tryInitdb(plan);
  if (Object.keys(set).length === 0) return;
  const rejection = await checkStartup({
    bindir,
    major: await serverMajor(bindir),
    settings: { shared_preload_libraries: "pg_replica", wal_level: "replica", ...set },
    baseFiles: adopt ? [configFile] : [],
    walSegmentBytes: walSegmentBytes(plan),
  });
  if (rejection !== null) throw new CliError("bad-setting", rejection.message, rejection.hint || "Check --set.");
}

/** Only initdb knows which locales, encodings and providers go together. */
async function tryInitdb({ bindir, initdb }: Plan): Promise<void> {
  const pgdata = mkdtempSync(join(tmpdir(), "pg_replica-initdb-"));
  const args = [...initdbArguments(initdb), "--no-sync"];
  try {
    await initCluster({ pgdata, bindir, major: await serverMajor(bindir), superuser: serverUser, args });
  } catch (error) {
    throw new CliError("bad-usage", describeError(error), "Check the options for the new database.");
  } finally {
    rmSync(pgdata, { recursive: true, force: true });
  }
}
