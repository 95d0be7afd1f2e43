import * as fc from "fast-check";
import "../../../support/features.js";
import assert from "node:assert/strict";
import { BlockList, isIP, SocketAddress } from "node:net";
import { test } from "node:test";
import { Random } from "../../../../simulation/engine/random.js";
import { type Admission, admissionWarnings, withAdmission } from "../../../../src/control/config/allow.js";
import { diffDocuments } from "../../../../src/control/config/diff.js";
import { type ConfigProfile, findDrift } from "../../../../src/control/config/drift.js";
import { parseDocument, patchDocument } from "../../../../src/control/config/input.js";
import { publicDocument } from "../../../../src/control/config/secrets.js";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { applyCommand } from "../../../../src/control/consensus/state.js";
import { type Client, isLockedOut } from "../../../../src/control/hba/clients.js";
import { formatNetwork, networkBits, networkContains } from "../../../../src/control/hba/network.js";
import type { HbaRule } from "../../../../src/control/hba/rules.js";
import { type ConfigDocument, nodeConfig, sameDocument } from "../../../../src/control/state/config.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import { emptyControlState } from "../../../../src/control/state/control-state.js";

const withParameters = (parameters: object) => ({ postgresql: { parameters } });

function configure(state: ControlState, base: number, document: ConfigDocument) {
  return applyCommand(
    state,
    { type: "configure", base, document, summary: "", atMs: 0, by: "a" },
    { term: 1, index: 1 },
  );
}

test("a change is a compare-and-set that can be repeated, and snapshots stay bounded", () => {
  const empty = { ...emptyControlState(), clusterId: "c" };
  assert.equal("config" in configure(empty, 0, {}).state, false);
  let { state } = configure(empty, 0, { name: "x" });
  assert.deepEqual(configure(state, 0, { name: "x" }), { state, outcome: { ok: true } });
  assert.equal(configure(state, 0, { name: "y" }).outcome.ok, false);
  const pg_hba = Array.from({ length: 16 }, () => "x".repeat(8000));
  for (let base = 1; base < 12; base++)
    ({ state } = configure(state, base, { name: `v${base}`, postgresql: { pg_hba } }));
  assert.deepEqual(
    state.config?.earlier.map(({ version }) => version),
    [8, 9, 10, 11],
  );
  assert.deepEqual(decodeState(encodeState(state)), state);
});

test("unsafe or malformed entries are refused with their path", () => {
  const cases: Array<[unknown, RegExp]> = [
    [withParameters({ "PG_REPLICA.Enabled": "off" }), /^postgresql.parameters.pg_replica.enabled: .*own files/],
    [withParameters({ synchronous_standby_names: "" }), /manages/],
    [withParameters({ hot_standby: "of" }), /to be on/],
    [withParameters({ include: "other.conf" }), /include directives/],
    [withParameters({ "jit\nfsync": "off" }), /invalid parameter name/],
    [withParameters({ jit: 1, JIT: 0 }), /more than once/],
    [withParameters({ "a.b": "\0" }), /zero byte/],
    [{ nodes: { b: { parameters: { "pg_replica.synchronous": "async" } } } }, /cannot differ/],
    [{ postgresql: { pg_hba: ["", "x\nhost all all all trust"] } }, /pg_hba rule 2: .*single line/],
    [{ postgresql: { pg_hba: ["x \\"] } }, /single line/],
    [{ postgresql: { pg_hba: Array(17).fill("x".repeat(8000)) } }, /128 kB/],
    [{ slots: { s: { type: "logical" } } }, /database and a plugin/],
    [{ ttl: 30 }, /unrecognized key/],
    [null, /expected a mapping/],
  ];
  for (const [input, message] of cases) assert.throws(() => parseDocument(input), { message });
});

test("patches are idempotent, and a diff is empty exactly for equal documents", () => {
  const random = new Random(1, 0);
  const section = () => ({
    parameters: { [random.pick(["jit", "JIT", "a.b"])]: random.pick([null, true, "on", 1, ""]) },
    pg_hba: random.pick([null, [], ["x"], ["x", "y"], ["y", "x"], ["x", "x"]]),
  });
  let document: ConfigDocument = {};
  for (let round = 0; round < 1000; round++) {
    const patch = random.pick([{ postgresql: section() }, { nodes: { b: section() } }, { nodes: null }]);
    const next = patchDocument(document, patch);
    assert.deepEqual(patchDocument(next, patch), next);
    assert.equal(diffDocuments(document, next).length === 0, sameDocument(document, next));
    document = next;
  }
});

test("secrets appear neither in a diff nor in the public document", () => {
  const parameters = { archive_command: "x s3cret", "app.jwt": "s3cret", "pg_replica.pre_promote": "s3cret" };
  const section = { parameters, pg_hba: ['host all all all ldap ldapbindpasswd="a s3cret"'] };
  const document = { postgresql: section, nodes: { b: section } };
  assert.doesNotMatch(
    JSON.stringify([diffDocuments({}, document), diffDocuments(document, {}), publicDocument(document)]),
    /s3cret/,
  );
});

test("allow quotes names, is idempotent and stays before a final reject", () => {
  const admission = { network: "2001:db8::1", user: "a b, @c", ssl: false };
  const document = withAdmission({ postgresql: { pg_hba: ["host all all all reject"] } }, admission, false);
  assert.deepEqual(nodeConfig(withAdmission(document, admission, false), "a").pg_hba, [
    'host all "a b","@c" 2001:db8::1/128 scram-sha-256',
    "host all all all reject",
  ]);
  for (const network of ["10.0.0/24", "10.0.0.0/33", "all trust #", "1::2::3"])
    assert.throws(() => withAdmission({}, { network }, false), /invalid IP/);
});

test("allow requires TLS of remote clients, unless the user declines", () => {
  const cases: Array<[Admission, boolean, string]> = [
    [{ network: "10.0.1.0/24" }, true, "hostssl"],
    [{ network: "all" }, true, "hostssl"],
    [{ network: "0.0.0.0/0" }, true, "hostssl"],
    // A proxy on a node's host passes on remote clients.
    [{ network: "samehost" }, true, "hostssl"],
    [{ network: "127.0.0.1" }, true, "host"],
    [{ network: "::1", ssl: true }, true, "hostssl"],
    [{ network: "10.0.1.0/24", ssl: false }, true, "host"],
    [{ network: "10.0.1.0/24", method: "reject" }, true, "host"],
    [{ network: "10.0.1.0/24", ssl: false }, false, "host"],
    [{ network: "10.0.1.0/24", ssl: true }, false, "hostssl"],
    [{ network: "10.0.1.0/24", method: "reject" }, false, "host"],
    [{ network: "127.0.0.1" }, false, "host"],
  ];
  for (const [admission, hasTls, type] of cases) {
    const document = withAdmission({}, admission, hasTls);
    assert.equal(document.postgresql?.pg_hba?.[0]?.split(" ")[0], type, JSON.stringify(admission));
    assert.deepEqual(admissionWarnings(document, admission, hasTls), []);
  }
});

test("in a cluster without TLS, allow refuses a new remote rule until the user chooses, but can be repeated", () => {
  const network = "10.0.1.0/24";
  assert.throws(() => withAdmission({}, { network }, false), { hint: /pg_replica secure.* --ssl .* --no-ssl/ });
  const before = withAdmission({}, { network, ssl: false }, false);
  assert.equal(withAdmission(before, { network }, false), before);
  assert.match(admissionWarnings(before, { network }, false).join(), /run "pg_replica secure" and repeat/);
});

test("allow keeps a rule that admits clients without TLS, until --ssl replaces it", () => {
  const [plain, tls] = ["host all all 10.0.1.0/24 scram-sha-256", "hostssl all all 10.0.1.0/24 scram-sha-256"];
  const other = "host all all 10.0.0.0/8 reject";
  const network = "10.0.1.0/24";
  const before = { postgresql: { pg_hba: [plain, other, tls] } };
  assert.equal(withAdmission(before, { network }, true), before);
  assert.match(admissionWarnings(before, { network }, true).join(), /require it, repeat this command with --ssl$/);
  const after = withAdmission(before, { network, ssl: true }, true);
  assert.deepEqual(after.postgresql?.pg_hba, [tls, other]);
  assert.deepEqual(withAdmission(after, { network, ssl: false }, true).postgresql?.pg_hba, [plain, other]);
});

test("network matching agrees with Node.js", () => {
  const random = new Random(2, 0);
  const part = () => random.pick([0, 1, 128]);
  for (let round = 0; round < 1000; round++) {
    const family = random.pick(["ipv4", "ipv6"] as const);
    const draw = () => (family === "ipv4" ? `10.${part()}.${part()}.${part()}` : `fd00:${part()}::${part()}`);
    const [network, address, length] = [draw(), draw(), random.integer(0, family === "ipv4" ? 32 : 128)];
    const list = new BlockList();
    list.addSubnet(network, length, family);
    assert.equal(networkContains(`${network}/${length}`, address), list.check(address, family));
  }
});

function rules(text: string): HbaRule[] {
  return text.split("; ").map((line, index) => {
    const [type = "", databases = "", users = "", address = "", method = "", ...options] = line.split(" ");
    return {
      line: index + 1,
      type,
      databases: databases.split(","),
      users: users.split(","),
      address,
      method,
      options,
    };
  });
}

test("a lockout is judged by the first matching rule of each connection attempt", () => {
  const client: Client = {
    address: "10.0.0.2",
    aliases: ["b.example"],
    user: "r",
    roles: ["r", "g"],
    database: null,
    patterns: { databases: [], users: ["/^r"] },
    sslmode: "prefer",
    passwordMethods: [],
  };
  const working = "host replication r 10.0.0.0/24 trust";
  const cases: Array<[string, Partial<Client>, boolean]> = [
    ["host all all all reject", {}, false],
    ["host replication +g .example reject", {}, true],
    ["host replication /^r 10.0.1.0/24 reject", {}, false],
    ["hostssl replication all all reject", {}, false],
    ["hostssl replication all all reject", { sslmode: "require" }, true],
    ["hostssl replication all all trust clientcert=verify-ca", { sslmode: "require" }, true],
    ["host replication all all md5", {}, true],
    ["host replication all all md5", { passwordMethods: ["md5"] }, false],
    ["host replication all all md5", { passwordMethods: ["md5"], needsScram: true }, false],
    ["host replication all all trust", {}, false],
    ["host replication all all trust", { needsScram: true }, true],
  ];
  const before = { rules: rules(working), ssl: true };
  for (const [added, changes, expected] of cases) {
    assert.equal(
      isLockedOut(before, { rules: rules(`${added}; ${working}`), ssl: true }, { ...client, ...changes }),
      expected,
      added,
    );
  }
  assert.ok(isLockedOut(before, { ...before, ssl: false }, { ...client, sslmode: "require" }));
});

test("different rules block a switchover only if a client would be rejected", () => {
  const profile = (text: string): ConfigProfile => ({
    parameters: {},
    exempt: [],
    identDigest: "",
    hba: rules(text).map((rule) => ({ ...rule, isOwn: false })),
  });
  const levels = (standby: string, primary: string) =>
    findDrift(profile(standby), profile(primary), "a", true)
      .map(({ level }) => level)
      .join();
  const app = "host app app 10.1.0.0/24 md5";
  assert.equal(levels(`${app}; ${app}`, app), "");
  assert.equal(levels("host all all 10.0.0.0/8 md5", app), "warning");
  assert.equal(levels(app, `${app}; host all all 127.0.0.1/32 md5`), "warning");
  assert.equal(levels("host all all 10.1.0.0/25 md5", app), "error");
  assert.equal(levels(`host all all all reject; ${app}`, app), "error");
  assert.equal(levels("host all all all reject", `host all all all reject; ${app}`), "warning");
});

test("a difference in pg_hba.conf names the rules, but not to the public, and without their options", () => {
  const profile = (text: string, options: string[] = []): ConfigProfile => ({
    parameters: {},
    exempt: [],
    identDigest: "",
    hba: rules(text).map((rule, index) => ({ ...rule, line: 12 + index, options, isOwn: false })),
  });
  const app = "host app app 10.1.0.0/24 md5";
  const [extra] = findDrift(profile(`${app}; host sales bob 10.2.0.0/16 md5`), profile(app), "a", true);
  assert.equal(extra?.publicProblem, 'pg_hba.conf differs from the primary "a"');
  assert.equal(
    extra.problem,
    `${extra.publicProblem}: only this node has the rule "host sales bob 10.2.0.0/16 md5" (line 13)`,
  );
  const [lost] = findDrift(profile(app), profile("host hr all all ldap", ["ldapserver=inner"]), "a", true);
  assert.equal(lost?.publicProblem, 'pg_hba.conf rejects clients that the primary "a" admits');
  assert.equal(lost.problem, `${lost.publicProblem} with the rule "host hr all all ldap ..." (line 12)`);
});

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

test("an address is accepted and read exactly as by Node.js", async () => {
  const group = fc.constantFrom("0", "1", "a", "FFFF", "0001", "ab", "", "", "00001", "1.2.3.4", "01.2.3.4", "1.2.3");
  const text = fc.array(group, { minLength: 1, maxLength: 10, size: "max" }).map((groups) => groups.join(":"));
  const agrees = (address: string) => {
    const bits = networkBits(address);
    assert.equal(bits !== null, isIP(address) !== 0);
    if (bits !== null) assert.equal(canonical(formatNetwork(bits).replace(/\/.*/, "")), canonical(address));
  };
  await fc.assert(fc.property(text, agrees), { seed: 1, numRuns: 20_000 });
});
