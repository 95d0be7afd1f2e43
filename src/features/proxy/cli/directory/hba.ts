/**
 * Translates the primary's pg_hba.conf into PgBouncer's auth_hba_file, because PostgreSQL sees only the pooler's address.
 * PgBouncer skips a line that it cannot parse, even one that rejects, so this uses only the syntax of version 1.18. An entry
 * that it cannot express matches no client in a rule that admits, and every client in a rule that rejects.
 */

import { transports } from "../../../../control/hba/logins.js";
import { formatNetwork, networkBits } from "../../../../control/hba/network.js";
import { nameOf, passwordMethods } from "../../../../control/hba/rules.js";
import { ownHost } from "../../state/admission.js";
import type { RouteRule } from "../../state/route.js";

/** A client that passes SCRAM would pass these too. */
const passedMethods = [...passwordMethods, "trust"];
const everywhere = ["0.0.0.0/0", "::/0"];
/** A container does not start PgBouncer while the file has this line. */
export const awaitingRules = "# The rules have not arrived yet.";

/** A rule that admits every role that knows its password. */
export function anyClient(address: string): RouteRule {
  return { line: 0, type: "host", databases: ["all"], users: ["all"], address, method: "scram-sha-256", options: [] };
}

/** PostgreSQL sees the clients on this host at the same address with or without the pooler, and applies the rules itself. */
export function poolerHba(rules: readonly RouteRule[] | null): string {
  return [
    '# Rewritten by "pg_replica proxy follow" from the primary\'s pg_hba.conf.',
    ...ownHost(false).map((network) => `host all all ${network} scram-sha-256`),
    // The pooler requires TLS, and does not offer GSSAPI encryption.
    ...(rules?.filter(({ type }) => transports[type]?.includes("tls")).flatMap(translate) ?? [awaitingRules]),
    "",
  ].join("\n");
}

function translate(rule: RouteRule): string[] {
  const admits = passedMethods.includes(rule.method) && !rule.options.some((one) => one.startsWith("clientcert="));
  const approximate = (all: string[]) => (admits ? [] : all);
  const names = (entries: readonly string[], keywords: readonly string[], unsupported: RegExp) =>
    entries.flatMap((entry) => {
      if (keywords.includes(entry)) return entry;
      return unsupported.test(entry) ? approximate(["all"]) : `"${nameOf(entry).replaceAll('"', '""')}"`;
    });
  const ordinary = rule.databases.filter((entry) => entry !== "replication");
  if (ordinary.length === 0) return [];
  const databases = names(ordinary, ["all", "sameuser"], /^\/|^same(role|group)$|\p{Cc}/u).join();
  const users = names(rule.users, ["all"], /^[/+]|\p{Cc}/u).join();
  const networks = toNetworks(rule.address) ?? approximate(everywhere);
  if (databases === "" || users === "") return [];
  const method = admits ? "scram-sha-256" : "reject";
  return networks.map((network) => `host ${databases} ${users} ${network} ${method}`);
}

/** Clears the bits beyond the mask, with which a rule would never match in PgBouncer. Returns null for a host name. */
function toNetworks(address: string): string[] | null {
  if (address === "all") return everywhere;
  const bits = networkBits(address);
  return bits === null ? null : [formatNetwork(bits)];
}
