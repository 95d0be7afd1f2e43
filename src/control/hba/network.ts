/** IP addresses and networks as they appear in pg_hba.conf. */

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
  const bits = address.includes(":") ? ipv6Bits(address) : ipv4Bits(address);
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

function ipv4Bits(address: string): string | null {
  const parts = address.split(".");
  if (parts.length !== 4 || !parts.every((part) => /^(0|[1-9]\d*)$/.test(part) && Number(part) < 256)) return null;
  return parts.map((part) => Number(part).toString(2).padStart(8, "0")).join("");
}

function ipv6Bits(address: string): string | null {
  const groupBits = (group: string) =>
    /^[\da-f]{1,4}$/i.test(group) ? Number.parseInt(group, 16).toString(2).padStart(16, "0") : ipv4Bits(group);
  const halves = address.split("::").map((half) => (half === "" ? [] : half.split(":").map(groupBits)));
  if (halves.length > 2 || halves.flat().includes(null)) return null;
  const [head = "", tail] = halves.map((groups) => groups.join(""));
  const bits = tail === undefined ? head : head.padEnd(128 - tail.length, "0") + tail;
  return bits.length === 128 ? bits : null;
}
