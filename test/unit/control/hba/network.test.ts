import assert from "node:assert/strict";
import { isIP, SocketAddress } from "node:net";
import { test } from "node:test";
import fc from "fast-check";
import { formatNetwork, networkBits } from "../../../../src/control/hba/network.js";

const canonical = (address: string) =>
  new SocketAddress({ address, family: isIP(address) === 4 ? "ipv4" : "ipv6" }).address;

test("octal, hexadecimal and abbreviated IPv4 addresses are not networks", () => {
  for (const text of ["010.0.0.1", "0x0a.0.0.1", "10.1", "10.0.1", "167772161", "10/8", "::ffff:010.0.0.1", ""])
    assert.equal(networkBits(text), null, text);
});

test("an IPv4 address inside an IPv6 address keeps its place and family", () => {
  assert.equal(formatNetwork(networkBits("::10.0.0.1") ?? ""), "0:0:0:0:0:0:a00:1/128");
  assert.equal(formatNetwork(networkBits("::ffff:10.0.0.1/120") ?? ""), "0:0:0:0:0:ffff:a00:0/120");
});

test("an address is accepted and read exactly as by Node.js", () => {
  const group = fc.constantFrom("0", "1", "a", "FFFF", "0001", "ab", "", "", "00001", "1.2.3.4", "01.2.3.4", "1.2.3");
  const text = fc.array(group, { minLength: 1, maxLength: 10, size: "max" }).map((groups) => groups.join(":"));
  const agrees = (address: string) => {
    const bits = networkBits(address);
    assert.equal(bits !== null, isIP(address) !== 0);
    if (bits !== null) assert.equal(canonical(formatNetwork(bits).replace(/\/.*/, "")), canonical(address));
  };
  fc.assert(fc.property(text, agrees), { seed: 1, numRuns: 20_000 });
});
