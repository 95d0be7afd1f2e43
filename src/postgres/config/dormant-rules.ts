/** Finds the entries of pg_hba.conf whose effect changes when a server begins to listen on the network, or to offer TLS. */
import { isLoopback } from "../../control/config/network.js";
import { withHbaLines } from "./settings.js";
import { contentLines } from "./start-settings.js";

export interface Opening {
  readonly toNetwork: boolean;
  readonly toTls: boolean;
}

export interface DormantRule {
  /** The entry without its options, which may hold secrets. */
  readonly text: string;
  /** True if it would admit clients without any credentials, or no longer keep clients out. */
  readonly isUnsafe: boolean;
}

export function dormantRules(hba: string, { toNetwork, toTls }: Opening): DormantRule[] {
  return contentLines(withHbaLines(hba, [])).flatMap(({ line }): DormantRule[] => {
    const fields = line.replace(/,\s+/g, ",").match(/(?:"[^"]*"|[^\s"])+/g) ?? [];
    const [type = "", , , address = "", netmask = ""] = fields;
    const methodAt = /[.:]/.test(netmask) ? 5 : 4;
    const method = fields[methodAt] ?? "";
    const text = fields.slice(0, methodAt + 1).join(" ");
    if (!type.startsWith("host")) return [];
    // With TLS, a client gets past this entry.
    if (method === "reject") return toTls && type === "hostnossl" ? [{ text, isUnsafe: true }] : [];
    const isRemote = !isLoopback(address) && !["localhost", "samehost"].includes(address);
    const isWoken = (toNetwork && isRemote) || (toTls && type === "hostssl");
    return isWoken ? [{ text, isUnsafe: method === "trust" || method === "ident" }] : [];
  });
}

export function describeRules(rules: readonly DormantRule[]): string {
  return rules.map(({ text }) => `"${text}"`).join(", ");
}
