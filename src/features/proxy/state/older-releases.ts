/** Recognizes the poolers and agents of earlier releases. */
import { type Finding, warning } from "../../../control/values/findings.js";

const usesCopies = "uses copies of the passwords";
const upgradeFirst = "Upgrade pg_replica";

/**
 * The finding about a pooler whose files are as release 0.3.0 generated them. Released commands read its words.
 * @param isCurrentRelease false if its controller runs 0.3.0 too
 */
export function hasCopies(name: string, isCurrentRelease = false): Finding {
  return warning(
    "pooler",
    name,
    `pooler ${name} ${usesCopies}, and ignores changes to the roles`,
    `${isCurrentRelease ? "Stop" : `${upgradeFirst} on its host, stop`} the pooler, run pg_replica pgbouncer again, and start it.`,
  );
}

/** True if the finding is about a controller that runs 0.3.0. */
export function reportsOldPooler({ problem, fix }: Finding): boolean {
  return problem.includes(usesCopies) && fix.startsWith(upgradeFirst);
}

/** True for an agent that does not show its certificate on the HTTP port. */
export function predatesMemberTls(agentVersion = ""): boolean {
  return /^0\.[0-8]\./.test(agentVersion);
}
