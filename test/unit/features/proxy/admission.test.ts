import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { decidingRules } from "../../../../src/control/hba/clients.js";
import { networkContains } from "../../../../src/control/hba/network.js";
import { clientVerdicts } from "../../../../src/features/proxy/state/admission.js";
import {
  describeLockouts,
  type KnownProxy,
  type Lockout,
  newLockouts,
  standingLockouts,
} from "../../../../src/features/proxy/state/lockouts.js";
import { mayRevoke, type RuleFacts, resolveRules } from "../../../../src/features/proxy/state/resolved-rules.js";
import type { RouteRule } from "../../../../src/features/proxy/state/route.js";
import { countingReads, parseRules, patternsFor } from "./rule-text.js";

const client = "10.1.0.7";
const onNode: KnownProxy = {
  name: "db1:6432",
  source: "10.0.0.2",
  admit: [],
  isLocal: false,
  hasHaproxy: true,
  filtersPool: true,
};
const besideApplication = { ...onNode, name: "web:6432", source: client, isLocal: true };

const mapOf = <T>(record: Record<string, T>) => new Map(Object.entries(record));
const facts: RuleFacts = {
  users: mapOf({ "+staff": ["alice"], "+apps": ["app"], "+app": ["app"], "/^app": ["app"], "/^dba_": ["dba_bob"] }),
  databases: mapOf({ "/^app": ["app"], "/^report": ["reports"], samerole: ["app"] }),
  networks: mapOf({
    "web.example.com": [`${client}/32`],
    "db1.example.com": ["10.0.0.2/32"],
    "reports.example.com": ["10.7.7.7/32"],
    "gone.example.com": [],
    localhost: ["127.0.0.1/32", "::1/128"],
    samehost: ["127.0.0.1/32", "10.0.0.2/32"],
    samenet: ["127.0.0.1/8", "10.0.0.2/8"],
  }),
  proxyNames: mapOf({ "10.0.0.2": "db1.example.com" }),
  hasMd5Passwords: false,
};

const ofNodes = [
  "hostssl all,replication repl all scram-sha-256 clientcert=verify-ca",
  "hostnossl all,replication repl all reject",
];
const resolve = (lines: readonly string[], known = facts) => resolveRules(parseRules([...ofNodes, ...lines]), known);

function verdict(rules: readonly RouteRule[], address = client, proxy = onNode) {
  const verdicts = clientVerdicts([{ rules, source: proxy.source }], proxy);
  return verdicts.find(({ network }) => networkContains(network, address))?.kind;
}

const loopback = (method: string) =>
  ["all", "replication"].flatMap((database) =>
    ["127.0.0.1/32", "::1/128"].map((ip) => `host ${database} all ${ip} ${method}`),
  );
const app = "host app app 10.0.0.0/8";
const ldap = "ldap ldapserver=directory";

/** With each of these, the client has everything that the proxy's address has. */
const equalFiles: Record<string, readonly string[]> = {
  "Debian's defaults": [...loopback("scram-sha-256"), app],
  "RHEL's defaults": [...loopback("ident"), app],
  "the defaults of the postgres image": [...loopback("trust"), "host all all all"],
  "Spilo's defaults": [
    "hostssl all +staff 127.0.0.1/32 pam",
    "host all all 127.0.0.1/32 md5",
    "hostssl replication standby all md5",
    "hostnossl all all all reject",
    "hostssl all +staff all pam",
    "hostssl all all all md5",
  ],
  "Patroni's sample": ["host replication replicator 127.0.0.1/32 md5", "host all all 0.0.0.0/0 md5"],
  "replication rules that those of the nodes hide": [
    "host replication repl 10.0.0.0/24 trust",
    "host all all 0.0.0.0/0",
  ],
  "a third host's name": ["hostssl all analyst reports.example.com", app],
  "a name that no longer resolves": ["host all all gone.example.com trust", app],
  "names for the client and the proxy": ["host app app web.example.com", "host app app db1.example.com"],
  "localhost with trust": ["host all all localhost trust", app],
  samenet: ["host all all samenet"],
  "samehost beside the client's network": ["host app app samehost", "host app app 10.1.0.0/24"],
  "a group for the proxy and its member for the client": ["host app +apps 10.0.0.0/24", "host app app 10.1.0.0/24"],
  "LDAP for a group in the client's network": [`hostssl all +staff 10.1.0.0/24 ${ldap}`, app],
  "LDAP in both networks": [`hostssl all all 10.0.0.0/24 ${ldap}`, `hostssl all all 10.1.0.0/24 ${ldap}`],
  "PAM for everyone": ["hostssl all all 10.0.0.0/8 pam"],
  "certificates for one role": ["hostssl all admin 10.0.0.0/8 cert clientcert=verify-full", app],
  Kerberos: ["hostgssenc all +staff 10.0.0.0/8 gss include_realm=0", app],
  "sameuser for the client": ["host sameuser all 10.1.0.0/24", "host app app 10.0.0.0/24"],
  "sameuser for the proxy": ["host sameuser app 10.0.0.0/24", "host app app 10.1.0.0/24"],
  samerole: ["host samerole all 10.1.0.0/24", "host app app 10.0.0.0/24"],
  "a superuser that is rejected everywhere": ["host all postgres all reject", "host all all all"],
  "a superuser that is rejected in each network": [
    "host all postgres 10.0.0.0/24 reject",
    "host all postgres 10.1.0.0/24 reject",
    "host all all 10.0.0.0/8",
  ],
  "a rejected host and a final reject": ["host all all 10.1.0.99/32 reject", app, "host all all all reject"],
  "regular expressions": [
    `hostssl /^report /^dba_ 10.1.0.0/24 ${ldap}`,
    "host /^app /^app 10.0.0.0/24",
    "host app app 10.1.0.0/24",
  ],
  "md5 for the nodes and SCRAM for the client": ["host all all 10.0.0.0/24 md5", "host all all 10.1.0.0/24"],
  "separate rules with and without TLS": [
    "hostssl app app 10.1.0.0/24",
    "hostnossl app app 10.1.0.0/24",
    "host app app 10.0.0.0/24",
  ],
  "lists of names": ["host app,shop app,shop 10.1.0.0/24", "host app app 10.0.0.0/24", "host shop shop 10.0.0.0/24"],
  "IPv4 and IPv6": ["host all all 0.0.0.0/0", "host all all ::/0"],
};

for (const [name, lines] of Object.entries(equalFiles)) {
  test(`HAProxy admits the application, and no lock-out is predicted, with ${name}`, () => {
    assert.equal(verdict(resolve(lines)), "admitted");
    assert.deepEqual(standingLockouts(resolve(lines), onNode), []);
  });
}

/** With each of these, the client would gain the access of the first rule. */
const unequalFiles: Record<string, readonly string[]> = {
  "Patroni's replication rule for the nodes' network": [
    "host replication replicator 10.0.0.0/24 md5",
    "host all all all md5",
  ],
  "trust for samehost": ["host all all samehost trust", app],
  "trust for the proxy's domain": ["host all all .example.com trust", app],
  "a second application": ["host shop shop 10.0.0.0/24", app],
  "no TLS for the proxy": ["host all all 10.0.0.0/24", "hostssl all all 10.1.0.0/24"],
  "no certificate for the proxy": ["host all all 10.0.0.2/32 md5", "host all all all md5 clientcert=verify-ca"],
  "a password for the proxy and LDAP for the client": ["host all all 10.0.0.0/24", `host all all all ${ldap}`],
};

for (const [name, lines] of Object.entries(unequalFiles)) {
  test(`HAProxy refuses the application, as is predicted, with ${name}`, () => {
    assert.equal(verdict(resolve(lines)), "gains");
    const lockout = standingLockouts(resolve(lines), onNode).find((one) => networkContains(one.client ?? "", client));
    assert.equal(lockout?.kind === "refused" && lockout.rule.line, ofNodes.length + 1);
  });
}

test("a proxy on loopback admits its own host and predicts nothing, also on a node's machine and behind NAT", () => {
  for (const lines of [...Object.values(equalFiles), ...Object.values(unequalFiles), []]) {
    for (const source of [client, onNode.source, "172.17.0.2"]) {
      const proxy = { ...besideApplication, source };
      for (const own of ["127.0.0.1", "127.0.1.1", "::1", source])
        assert.equal(verdict(resolve(lines), own, proxy), "admitted");
      assert.deepEqual(standingLockouts(resolve(lines), proxy), []);
    }
  }
});

test("an ident rule for the proxy's address keeps out the clients on its own host too", () => {
  const rules = resolve(["host all all all ident"]);
  assert.equal(verdict(rules, "127.0.0.1", besideApplication), "gains");
  assert.match(predict(besideApplication, standingLockouts(rules, besideApplication)), /its own host.*Replace ident/);
});

test("HAProxy judges IPv6 clients, clients without a rule, other domains and MD5 passwords", () => {
  const rules = resolve([app, "host app app fd00::/64", "host all all fd00::9/128 reject"].reverse());
  assert.deepEqual(
    ["fd00::7", "fd00::9", "fd01::7", "192.168.0.1"].map((address) => verdict(rules, address)),
    ["admitted", "gains", "unknown", "unknown"],
  );
  assert.equal(verdict(resolve(["host all analyst .office.test trust", app])), "admitted");
  const mixed = ["host all all 10.0.0.0/24 md5", "host all all 10.1.0.0/24"];
  assert.equal(verdict(resolve(mixed, { ...facts, hasMd5Passwords: true })), "gains");
  const eitherHash = ["host all all 10.0.0.0/24 password", "host all all 10.1.0.0/24 md5"];
  assert.equal(verdict(resolve(eitherHash, { ...facts, hasMd5Passwords: true })), "admitted");
});

test("trust for loopback reaches only the proxy's own host and the chosen networks", () => {
  const rules = resolve(["host all all 127.0.0.1/32 trust", "host all all all"]);
  const proxy = { ...onNode, source: "127.0.0.1" };
  assert.deepEqual(
    [client, "fd00::7", "127.0.0.6", "::1"].map((address) => verdict(rules, address, proxy)),
    ["gains", "gains", "gains", "admitted"],
  );
  assert.equal(verdict(rules, client, { ...proxy, admit: ["10.1.0.0/16"] }), "admitted");
});

function predict(proxy: KnownProxy, lockouts: readonly Lockout[]): string {
  const found = lockouts.map((lockout) => ({ proxy, lockout }));
  return describeLockouts(found, ({ written }) => `"${written?.text}"`)
    .map(({ problem, fix }) => `${problem}. ${fix}`)
    .join("\n");
}

function predictChange(before: readonly string[], after: readonly string[], proxy = onNode): string {
  return predict(proxy, newLockouts(resolve(before), resolve(after), proxy));
}

test("a change is blamed only for the lock-outs that it brings about", () => {
  const web = ["host web web 10.1.0.0/24", "host web web 10.0.0.0/24"];
  const shop = ["host shop shop 10.2.0.0/24", "host shop shop 10.0.0.0/24"];
  assert.equal(predictChange(web, [...web, ...shop.slice(0, 1)]), "");
  assert.match(
    predictChange(web, [...web, ...shop]),
    /proxy db1:6432 refuse clients from 10.1.0.0\/24, .* "host shop shop 10.0.0.0\/24 scram-sha-256".*--admit/,
  );
  assert.equal(predictChange([...web, ...shop], [...web, ...shop, "host all all 127.0.0.1/32"]), "");
  assert.equal(predictChange(web, [...web, ...shop], { ...onNode, admit: ["10.0.0.0/8"] }), "");
  assert.equal(predictChange(web, []).includes("cannot serve any application"), true);
  assert.match(predictChange([], web.slice(0, 1)), /cannot serve any application, .* from 10.0.0.2/);
  assert.match(
    predictChange([...web, ...shop], [...web, ...shop.slice(0, 1)]),
    /^proxy db1:6432 cannot serve some logins from 10.2.0.0\/24, because no rule allows them from 10.0.0.2/,
  );
  assert.match(predictChange(web, ["host all all .office.test reject", ...web]), /pooled address .*office.test/);
  assert.equal(predictChange(web, [...web, ...shop], besideApplication), "");
  assert.match(predictChange(web, shop, besideApplication), /proxy web:6432 cannot serve any application/);
});

test("a lock-out that only the lack of TLS in the proxy's rule causes comes with the command that ends it", () => {
  const [old, added] = ["host web web 10.0.0.0/24", "hostssl web web 10.1.0.0/24"];
  assert.match(
    predictChange([old], [old, added]),
    /refuse clients from 10.1.0.0\/24.*config allow 10.0.0.0\/24 --user web --database web --method scram-sha-256 --ssl"/,
  );
  assert.equal(predictChange([old], ["hostssl web web 10.0.0.0/24", added]), "");
  const wider = "host all all 10.0.0.0/24";
  assert.match(predictChange([wider], [wider, added]), /narrow that rule/);
});

test("no advice extends a trust rule to a client, even if another rule is the cause", () => {
  for (const more of [
    ["host all all 10.0.0.2/32 trust"],
    ["host shop shop 10.0.0.2/32", "host all postgres samehost trust"],
  ]) {
    const advice = predictChange([app], [...more, app]);
    assert.match(advice, /narrow that rule/);
    assert.doesNotMatch(advice, /--admit|same rule/);
  }
});

test("only a change that can end a login makes a pooler replace its connections", () => {
  const revokes = (before: string[], after: string[]) => mayRevoke(resolve(before), resolve(after));
  const reject = "host all app all reject";
  assert(!revokes([app], ["host shop shop all md5", app]));
  assert(!revokes([app], ["host app app,shop 10.0.0.0/8"]));
  assert(!revokes([reject, app], [app]));
  assert(revokes([app], []));
  assert(revokes([app], [reject, app]));
  assert(revokes([app, reject], [reject, app]));
  assert(revokes([app], [`host all all all ${ldap}`, app]));
  assert(revokes(["host app app,shop 10.0.0.0/8"], [app]));
});

test("a member whose name looks like a keyword is not taken for one", () => {
  const [rule = assert.fail()] = parseRules(["host all +staff,app all"]);
  assert.deepEqual(resolveRules([rule], { ...facts, users: mapOf({ "+staff": ["all"] }) })[0]?.users, rule.users);
});

test("the work of a prediction grows only linearly with the members of a group", () => {
  const members = Array.from({ length: 2000 }, (_, at) => `tenant${at}`);
  let reads = 0;
  const users = new Proxy(members, {
    get(target, key) {
      reads++;
      return Reflect.get(target, key);
    },
  });
  const lines = ["host all +tenants 10.1.0.0/24", "host all +tenants 10.0.0.0/24"];
  const rules = parseRules(lines).map((rule) => ({ ...rule, users }));
  assert.deepEqual(newLockouts(rules, rules, onNode), []);
  assert(reads < 300 * members.length, `${reads} reads`);
});

test("the work of a prediction grows only linearly with the rules", () => {
  const shapes = [
    (at: number) => `host shop${at} shop${at} 10.0.0.0/8`,
    (at: number) => `host shop${at} all 10.0.0.0/8`,
    (at: number) => `host shop shop 10.1.${at >> 8}.${at & 255}/32`,
  ];
  for (const shape of shapes) {
    const lines = [...Array.from({ length: 1000 }, (_, at) => shape(at)), "host all all 10.0.0.2/32"];
    const { rules, count } = countingReads(parseRules(lines));
    assert(standingLockouts(rules, onNode).length > 0);
    assert.deepEqual(standingLockouts(rules, besideApplication), []);
    assert(count.reads < 300 * rules.length, `${count.reads} reads`);
  }
});

const fields = [
  "host host hostssl hostnossl",
  "all all a a,b replication sameuser samerole /^[ab]",
  "all all a b +staff /^[bc]",
  "all 10.0.0.0/8 10.0.0.2/32 10.1.0.0/24 10.1.0.0/24 named .domain",
  "scram-sha-256 scram-sha-256 scram-sha-256 trust reject pam",
];
const anyRule = fc.tuple(...fields.map((all) => fc.constantFrom(...all.split(" ")))).map((words) => words.join(" "));
const anyWorld = fc.record({
  lines: fc.array(anyRule, { minLength: 2, maxLength: 6 }),
  named: fc.constantFrom(onNode.source, client),
  inDomain: fc.subarray([onNode.source, client]),
  member: fc.constantFrom("a", "c"),
});
type World = typeof anyWorld extends fc.Arbitrary<infer T> ? T : never;
const roles = ["a", "b", "c", "d"];

/** Tries every login from both addresses, with the matcher that guards the nodes' own logins. */
function wouldGain({ lines, named, inDomain, member }: World): boolean {
  const server = { rules: parseRules(lines), ssl: true };
  const logins = roles.flatMap((user) =>
    [...roles, "e", null].flatMap((database) => ["require", "disable"].map((sslmode) => ({ user, database, sslmode }))),
  );
  return logins.some((login) => {
    const patterns = patternsFor(server.rules, login);
    const [proxied, direct] = [onNode.source, client].map((address) => {
      const aliases = [...(address === named ? ["named"] : []), ...(inDomain.includes(address) ? ["x.domain"] : [])];
      const groups = [login.user, ...(login.user === member ? ["staff"] : [])];
      return decidingRules(server, { ...login, address, aliases, roles: groups, patterns, passwordMethods: [] })[0]
        ?.method;
    });
    return ![undefined, "reject", direct].includes(proxied) && direct !== "trust";
  });
}

function resolvedIn({ lines, named, inDomain, member }: World): RouteRule[] {
  const ownGroups = Object.fromEntries(roles.map((role) => [`+${role}`, [role]]));
  return resolveRules(parseRules(lines), {
    users: mapOf({ ...ownGroups, "+staff": [member], "/^[bc]": ["b", "c"] }),
    databases: mapOf({ "/^[ab]": ["a", "b"], samerole: roles }),
    networks: mapOf({ named: [`${named}/32`] }),
    proxyNames: mapOf({ [onNode.source]: inDomain.includes(onNode.source) ? "x.domain" : "" }),
    hasMd5Passwords: false,
  });
}

const seeded = { seed: 20_270_102, numRuns: 1000 };

test("an admitted client could make each of the proxy's logins directly, whether or not the node has resolved the rules", async () => {
  const holds = (world: World) =>
    [parseRules(world.lines), resolvedIn(world)].every((rules) => verdict(rules) !== "admitted") || !wouldGain(world);
  await fc.assert(fc.property(anyWorld, holds), seeded);
});

test("a client is refused for a gain only if it has one, unless a rule names a domain", async () => {
  const holds = ({ lines, ...rest }: World) => {
    const world = { ...rest, lines: lines.filter((line) => !line.includes(".domain")) };
    return verdict(resolvedIn(world)) !== "gains" || wouldGain(world);
  };
  await fc.assert(fc.property(anyWorld, holds), seeded);
});
