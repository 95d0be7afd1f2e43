/** The checks that a real `setup` leaves to enrollment, `init` and `join`. Runs as the server's user. */
import { join } from "node:path";
import { checkStartup } from "../../postgres/config/startup-check.js";
import type { TokenContents } from "../../transport/join-token.js";
import { CliError } from "../errors.js";
import { serverMajor } from "../node/preconditions.js";
import { checkToken } from "./credentials.js";
import type { OwnCertificates } from "./inputs.js";
import type { Plan } from "./layout.js";

export async function checkPlan(plan: Plan, own: OwnCertificates, token: TokenContents | null): Promise<void> {
  const { bindir, set, adopt, configFile = join(plan.pgdata, "postgresql.conf") } = plan;
  if (token !== null) await checkToken(plan, own, token);
  if (Object.keys(set).length === 0) return;
  const rejection = await checkStartup({
    bindir,
    major: await serverMajor(bindir),
    settings: { shared_preload_libraries: "pg_replica", wal_level: "replica", ...set },
    baseFiles: adopt ? [configFile] : [],
  });
  if (rejection !== null) throw new CliError("bad-setting", rejection.message, rejection.hint || "Check --set.");
}
