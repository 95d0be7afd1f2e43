/** IP addresses and networks as they appear in pg_hba.conf. */
import ipaddr from "ipaddr.js";

/** Access rules repeat their networks and masks, and each is compared with many others. */
const parsed = new Map<string, string | null>();
const mostParsed = 20_000;

/** Returns the significant bits of an address or CIDR network, prefixed with its family; null for anything else. */
export function networkBits(text: string): string | null {
  let bits = parsed.get(text);
  if (bits === undefined) {
    if (parsed.size >= mostParsed) parsed.clear();
    bits = parseNetwork(text);
    parsed.set(text, bits);
  }
  return bits;
}

function parseNetwork(text: string): string | null {
  const [, address = "", length] = /^([\da-f:.]+)(?:%[^/]*)?(?:\/(\d{1,3}))?$/i.exec(text) ?? [];
  const bits = addressBits(address);
  if (bits === null || Number(length) > bits.length) return null;
  return `${bits.length}:${bits.slice(0, Number(length ?? bits.length))}`;
}

/** Turns a result of `networkBits` into a CIDR network. */
export function formatNetwork(familyAndBits: string): string {
  const [size, bits = ""] = familyAndBits.split(":");
  const [group, radix, separator] = size === "32" ? [/.{8}/g, 10, "."] : [/.{16}/g, 16, ":"];
  const groups = bits.padEnd(Number(size), "0").match(group) ?? [];
  return `${groups.map((digits) => Number.parseInt(digits, 2).toString(radix)).join(separator)}/${bits.length}`;
}

export function networkContains(network: string, other: string): boolean {
  const bits = networkBits(network);
  return bits !== null && networkBits(other)?.startsWith(bits) === true;
}

export function isLoopback(network: string): boolean {
  return networkContains("127.0.0.0/8", network) || networkContains("::1", network);
}

/** A netmask with gaps, such as 255.0.255.0, has no length and stays as it is. `networkBits` rejects such a network. */
export function toCidr(address: string, netmask: string): string {
  return `${address}/${/:(1*)0*$/.exec(networkBits(netmask) ?? "")?.[1]?.length ?? netmask}`;
}

/** Like `networkContains`, but for any result of `toCidr`. */
export function networkMatches(network: string, address: string): boolean {
  const [base, mask] = network.split("/").map(networkBits);
  if (!base || !mask) return networkContains(network, address);
  return [...mask].every((bit, at) => bit === "0" || networkBits(address)?.[at] === base[at]);
}

/**
 * The library would also take octal and abbreviated IPv4 addresses, such as 010.1, which programs read in different
 * ways. It would also mistake ::10.0.0.1 for ::ffff:10.0.0.1, unless the first group is written.
 */
function addressBits(address: string): string | null {
  const lastGroup = address.slice(address.lastIndexOf(":") + 1);
  const isIpv4 = lastGroup === address || lastGroup.includes(".");
  if (isIpv4 && !ipaddr.IPv4.isValidFourPartDecimal(lastGroup)) return null;
  const written = address === `::${lastGroup}` ? `0${address}` : address;
  if (!ipaddr.isValid(written)) return null;
  const bytes = ipaddr.parse(written).toByteArray();
  return bytes.map((byte) => byte.toString(2).padStart(8, "0")).join("");
}
