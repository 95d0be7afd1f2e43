/** Predicts whether this node of a standby cluster would admit the upstream's nodes after a swap. */
import { decidingRules } from "../../control/hba/clients.js";
import { wayBack } from "../../control/standby-cluster/outlook.js";
import type { Member } from "../../control/state/member.js";
import { type Finding, warning } from "../../control/values/findings.js";
import type { Inspect } from "../access/types.js";
import { expandHosts } from "../client/conninfo.js";
import { peerClients } from "./peer-clients.js";
import { currentHba } from "./rules.js";

/** They are assumed to log in as this cluster's own nodes do. */
export async function checkWayBack(inspect: Inspect, self: Member, upstream: string): Promise<Finding[]> {
  const [setting] = await inspect<{ ssl: boolean }>("SELECT current_setting('ssl') = 'on' AS ssl");
  const access = { rules: await currentHba(inspect), ssl: setting?.ssl === true };
  const peers = expandHosts(upstream).map((dsn) => ({ ...self, dsn }));
  const refused = (await peerClients(inspect, { self, peers }, access.rules)).filter((client) =>
    decidingRules(access, client).every(({ method }) => method === "reject"),
  );
  if (refused.length === 0) return [];
  const addresses = [...new Set(refused.map(({ address }) => address))].join(", ");
  const databases = [...new Set(refused.map(({ database }) => `"${database ?? "replication"}"`))].join(" and ");
  const problem = `pg_hba.conf rejects the upstream's nodes at ${addresses}, which could not follow this node after a promotion`;
  return [warning("upstream", wayBack, problem, `Admit role "${refused[0]?.user}" to ${databases} from there.`)];
}
