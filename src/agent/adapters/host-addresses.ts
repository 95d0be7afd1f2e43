/**
 * Lists this host's IP addresses. They are read from /proc, because `os.networkInterfaces()` would block the agent while the
 * kernel reconfigures a device, and omits the addresses of a device without a carrier.
 */

import { existsSync } from "node:fs";
import { readText } from "../../storage/limited-read.js";

/** Missing if IPv6 is disabled. */
const ipv6File = "/proc/net/if_inet6";
const globalScope = 0;
const temporaryFlag = 0x01;

export async function hostAddresses(): Promise<string[]> {
  const routes = await readText("/proc/net/fib_trie");
  const ipv6 = existsSync(ipv6File) ? await readText(ipv6File) : "";
  return [...parseIpv4(routes), ...parseIpv6(ipv6)];
}

/** Each address is followed by its routes, one of which is local if the address is this host's. */
export function parseIpv4(routes: string): string[] {
  const local = routes.matchAll(/\|-- ([\d.]+)\n(?:\s+\/.*\n)*?\s+\/32 host LOCAL/g);
  return [...new Set([...local].map(([, address = ""]) => address))];
}

/** Leaves out link-local and temporary addresses, which come and go by themselves. */
export function parseIpv6(table: string): string[] {
  return table.split("\n").flatMap((line) => {
    const [digits = "", , , scope = "", flags = ""] = line.split(" ");
    const isLasting = Number.parseInt(scope, 16) === globalScope && (Number.parseInt(flags, 16) & temporaryFlag) === 0;
    return isLasting ? [digits.replace(/(.{4})(?!$)/g, "$1:")] : [];
  });
}
