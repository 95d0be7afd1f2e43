import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { test } from "node:test";
import { networkContains } from "../../../../src/control/hba/network.js";
import { haproxyPaths, writeProxySettings } from "../../../../src/features/proxy/cli/directory/haproxy-files.js";
import { selfSignedKeyPair } from "../../../../src/features/proxy/cli/directory/self-signed.js";
import { defaultProxySettings } from "../../../../src/features/proxy/cli/directory/settings.js";
import { ProxyRoutes } from "../../../../src/features/proxy/cli/haproxy/routes.js";
import { outwardAddress } from "../../../../src/features/proxy/cli/nodes/addresses.js";
import { unitProgram } from "../../../../src/features/proxy/cli/processes/services.js";
import { isUnusedPooler } from "../../../../src/features/proxy/cli/setup/host.js";
import { adoptedSettings, chooseSettings } from "../../../../src/features/proxy/cli/setup/setup.js";
import { isSameCluster, parseProxyToken } from "../../../../src/features/proxy/cli/setup/token.js";
import {
  LastStandbys,
  leaveForPrimaryMs,
  leaveForStandbyMs,
  noteReplay,
  type ReplayProgress,
  readLagLimitMs,
  StaleStandbys,
  shortSessions,
} from "../../../../src/features/proxy/state/keeping-up.js";
import { temporaryDir } from "../../storage/helpers.js";
import { parseRules as parse } from "./rule-text.js";

const source = "10.0.0.2";
const client = "10.1.0.7";

test("a proxy applies the rules of the node that it routes to, and holds reads only without a standby", () => {
  const routes = new ProxyRoutes({ of: ({ host }) => ({ ip: host, source }) });
  const server = (name: string) => ({ name, host: "10.0.0.9", port: 5432 });
  const follow = (name: string, status: "open" | "hold") =>
    routes.follow({ status, primary: server(name), servers: ["a", "b"].map(server) });
  const goal = (...readable: string[]) => {
    const { held, routing } = routes.goal(defaultProxySettings, { paused: true }, readable);
    return { held, routing: routing ?? assert.fail() };
  };
  routes.heard({ node: { name: "a", isReadable: false, rules: parse(["host all all all"]) } });
  routes.heard({
    node: { name: "b", isReadable: true, rules: parse([`host all all ${source}/32 trust`, "host all all all"]) },
  });
  follow("a", "open");
  follow("b", "hold");
  assert.deepEqual([goal().held, goal().routing.targets], [["primary", "read"], { primary: ["a"], read: ["a"] }]);
  assert.deepEqual(routes.goal(defaultProxySettings, { paused: true, isHoldOver: true }, []).held, ["primary"]);
  const withLostPrimary = routes.goal(
    defaultProxySettings,
    { paused: true, isHoldOver: true, refusal: "why" },
    [],
    ["a"],
  );
  assert.deepEqual([withLostPrimary.held, withLostPrimary.refuses], [["primary", "read"], true]);
  assert.deepEqual([goal("b").held, goal("b").routing.targets.read], [["primary"], ["b"]]);
  const kinds = ({ routing }: ReturnType<typeof goal>) =>
    Object.values(routing.verdicts).map((all) => all?.find(({ network }) => networkContains(network, client))?.kind);
  assert.deepEqual(kinds(goal("b")), ["admitted", "gains"]);
});

test("a standby without a majority serves reads only if the last primary cannot, also for a proxy that knows none", () => {
  const servers = ["a", "b"].map((name) => ({ name, host: "10.0.0.9", port: 5432 }));
  const goalAfter = (status: "open" | "hold", lost: string[], refusal?: string) => {
    const routes = new ProxyRoutes({ of: ({ host }) => ({ ip: host, source }) });
    routes.follow({ status, primary: servers[0] ?? null, servers });
    const ofPrimary = { paused: true, isHoldOver: true as const, ...(refusal && { refusal }) };
    const { held, routing } = routes.goal(defaultProxySettings, ofPrimary, [], lost, ["b"]);
    return [held, routing?.targets];
  };
  assert.deepEqual(goalAfter("open", []), [["primary"], { primary: ["a"], read: ["a"] }]);
  assert.deepEqual(goalAfter("open", ["a"]), [["primary"], { primary: ["a"], read: ["b"] }]);
  assert.equal(goalAfter("hold", [])[1], undefined);
  assert.deepEqual(goalAfter("hold", [], "why"), [["primary"], { primary: [], read: ["b"] }]);
});

test("a standby without a majority serves no reads if the proxy has seen the primary go on without it", () => {
  const readable = (name: string) => ({ name, isReadable: true });
  const cutOff = (name: string) => ({ name, isReadable: false, wasKeepingUp: true as const });
  const all = ["b", "c", "d"].map(cutOff);
  const last = new LastStandbys();
  last.choose([readable("b"), readable("c")], true, 0);
  last.choose([readable("b"), cutOff("c")], true, 60_000);
  assert.deepEqual(last.choose(all, false, 3_600_000), ["b"]);
  assert.deepEqual(new LastStandbys().choose([...all, { name: "e", isReadable: false }], false, 0), ["b", "c", "d"]);
});

function routesWith(rules: Record<string, readonly string[]>): ProxyRoutes {
  const routes = new ProxyRoutes({ of: ({ host }) => ({ ip: host, source }) });
  const [primary = assert.fail(), ...others] = ["a", "b"].map((name) => ({ name, host: "10.0.0.9", port: 5432 }));
  for (const [name, lines] of Object.entries(rules))
    routes.heard({ node: { name, isReadable: false, rules: parse(lines) } });
  routes.follow({ status: "open", primary, servers: [primary, ...others] });
  return routes;
}

test("a proxy on loopback reports only a node that lacks the primary's rule for its host", () => {
  const problems = (a: string, b: string) =>
    routesWith({ a: [`host app app ${a}`], b: [`host app app ${b}`] }).problems({
      ...defaultProxySettings,
      bind: "127.0.0.1,::1",
    });
  assert.deepEqual([problems("all", "10.0.0.0/24"), problems("192.168.0.1/32", "192.168.0.1/32")], [[], []]);
  assert.match(problems("all", "192.168.0.1/32")[0]?.problem ?? "", /could not use node "b", .* from 10.0.0.2/);
});

test("a local proxy admits its containers exactly when it admits its own host, which ident rules out", () => {
  const settings = { ...defaultProxySettings, bind: "127.0.0.1", containers: ["10.88.0.0/16"] };
  const kinds = (rule: string) => {
    const verdicts = routesWith({ a: [rule] }).goal(settings, { paused: false }, []).routing?.verdicts.primary;
    return ["127.0.0.1", "10.88.0.2"].map((ip) => verdicts?.find(({ network }) => networkContains(network, ip))?.kind);
  };
  assert.deepEqual(kinds(`host all all ${source}/32`), ["admitted", "admitted"]);
  assert.deepEqual(kinds(`host all all ${source}/32 ident`), ["gains", "gains"]);
});

test("PgBouncer gets the primary's rules unless it is on loopback", () => {
  const addresses = (routes: ProxyRoutes, isLocal: boolean) =>
    routes.pooledRules([], isLocal)?.map(({ address }) => address);
  const current = routesWith({ a: ["host app app 10.1.0.0/24"] });
  assert.deepEqual(addresses(current, false), ["10.1.0.0/24"]);
  assert.deepEqual(addresses(current, true), ["127.0.0.0/8", "::1/128"]);
  assert.equal(addresses(routesWith({}), false), undefined);
});

test("a standby keeps up through a burst of WAL, but not while it stays behind", () => {
  let progress: ReplayProgress = { keepsUp: false, goal: null };
  const keepsUp = (replayed: string, lagBytes: number | null, limits: number) => {
    progress = noteReplay(progress, replayed, lagBytes, limits * readLagLimitMs);
    return progress.keepsUp;
  };
  assert(!keepsUp("0/10", 16, 0));
  assert(keepsUp("0/20", 2 ** 30, 0.1));
  assert(keepsUp("0/30", 2 ** 30, 1));
  assert(!keepsUp("0/40", 2 ** 30, 2));
  assert(!keepsUp("1/0", 16, 3));
  assert(keepsUp("1/10", 16, 3.1));
  assert(keepsUp("1/10", null, 9));
});

const lagging = (busy: string[] = [], others = [source]) => [{ name: "b", clients: { busy, others }, source }];

test("sessions leave a standby only after its agent has reported the lag without a break", () => {
  const stale = new StaleStandbys();
  assert.deepEqual(stale.choose(lagging(), true, 0).stale, []);
  assert.deepEqual(stale.choose([], true, 1).stale, []);
  assert.deepEqual(stale.choose(lagging(), true, leaveForStandbyMs).stale, []);
  assert.deepEqual(stale.choose(lagging(), true, 2 * leaveForStandbyMs).stale, ["b"]);
});

test("sessions stay longer while all standbys lag, and do not leave for the first that catches up", () => {
  const stale = new StaleStandbys();
  stale.choose(lagging(), false, 0);
  assert.deepEqual(stale.choose(lagging(), false, leaveForPrimaryMs - 1).stale, []);
  assert.deepEqual(stale.choose(lagging(), false, leaveForPrimaryMs).stale, ["b"]);
  assert.deepEqual(stale.choose(lagging(), true, leaveForPrimaryMs + 1).stale, []);
});

test("a long transaction keeps its own proxy, and any proxy behind NAT, from ending all sessions", () => {
  const stale = new StaleStandbys();
  stale.choose(lagging(), true, 0);
  const choose = (busy: string[], others: string[]) =>
    stale.choose(lagging(busy, others), true, leaveForStandbyMs).stale;
  assert.deepEqual(choose([source], [client]), []);
  assert.deepEqual(choose([client], [source]), ["b"]);
  assert.deepEqual(choose(["192.0.2.1"], [client]), []);
  assert.deepEqual(choose([], ["192.0.2.1"]), ["b"]);
});

test("beside a long transaction, the other sessions end, unless NAT has changed the ports", () => {
  const ended = (address: string, own: number[]) => {
    const clients = { busy: [address], others: [client], ports: { long: [1, 4], short: [2, 3, 4] } };
    const stale = new StaleStandbys();
    const choose = (nowMs: number) => stale.choose([{ name: "b", clients, source }], true, nowMs).busy;
    assert.deepEqual(choose(0), []);
    const sessions = own.map((port) => ({ port }));
    return shortSessions(choose(leaveForStandbyMs)[0] ?? assert.fail(), sessions).map(({ port }) => port);
  };
  assert.deepEqual(ended(source, [1, 2, 4, 9]), [2]);
  assert.deepEqual(ended("192.0.2.1", [1, 2, 3]), [2, 3]);
  assert.deepEqual(ended("192.0.2.1", [2, 9]), []);
});

test("the packaged PgBouncer counts as unused only without databases", () => {
  const config = (databases: string) => `[databases]\n; foo = host=x\n${databases}\n[pgbouncer]\nlisten_port = 6432\n`;
  assert(isUnusedPooler(config(""), 6432));
  assert(!isUnusedPooler(config(""), 6433));
  assert(!isUnusedPooler(config("* = host=db"), 6432));
  assert(!isUnusedPooler(`${config("")}%include /etc/more.ini`, 6432));
});

test("proxy setup keeps earlier options, and listens on loopback on an application's host", () => {
  const flags = { directory: "/proxy", start: true };
  const first = chooseSettings({ ...flags, tokenFile: "token", readPort: 7001 }, null);
  assert.deepEqual([first.bind, first.readPort], ["127.0.0.1", 7001]);
  assert.deepEqual(chooseSettings(flags, first), first);
  assert.throws(() => chooseSettings(flags, null), /has no node/);
  assert.throws(() => chooseSettings({ ...flags, user: ["app"] }, first), /the token decides/);
  for (const text of ["", "pgr1.abc", "pgrproxy1.e30"]) assert.throws(() => parseProxyToken(text), /mistyped/);
});

test("proxy setup does not replace an existing pooler's address, mode or roles with its defaults", () => {
  const flags = { directory: "/pooler", start: true, user: ["app"] };
  const config = "listen_addr = 10.0.0.2\nlisten_port = 7432\npool_mode = transaction\n";
  assert.equal(adoptedSettings(flags, null), null);
  assert.deepEqual(adoptedSettings(flags, config), { ...defaultProxySettings, bind: "10.0.0.2", pooledPort: 7432 });
  assert.equal(adoptedSettings(flags, config.replace("transaction", "session"))?.poolMode, "session");
  assert.throws(() => adoptedSettings({ directory: "/pooler", start: true }, config), /only some roles/);
});

test("a proxy avoids loopback if its machine's own name resolves to it", () => {
  const [own, other] = [
    { ip: "127.0.1.1", source: "127.0.0.1" },
    { ip: "10.0.0.3", source },
  ];
  const known = new Map(Object.entries({ db1: own, localhost: own }));
  assert.equal(outwardAddress("db1", known), own);
  known.set("db2", other);
  assert.deepEqual(
    [...known.keys()].map((host) => outwardAddress(host, known)),
    [{ ip: source, source }, own, other],
  );
});

test("a self-signed certificate names --address and the machine's addresses", () => {
  const certificate = new X509Certificate(selfSignedKeyPair("db.example.com").cert);
  assert(certificate.checkHost("db.example.com"));
  for (const own of Object.values(networkInterfaces()).flat())
    if (own?.family === "IPv4") assert(certificate.checkIP(own.address));
});

test("the units name the packages' common command only if it runs the same program", async (t) => {
  const common = `${await temporaryDir(t)}/pg_replica`;
  const program = (version: number) => ["/bin/node", `/share/${version}/pg_replica.mjs`];
  assert.deepEqual(unitProgram(program(15), common), program(15));
  writeFileSync(common, 'exec node "/share/15/launcher.cjs"');
  assert.deepEqual(unitProgram(program(15), common), [common]);
  assert.deepEqual(unitProgram(program(17), common), program(17));
});

test("HAProxy's attempts add up to the wait of 10 minutes that the manual states", async (t) => {
  const directory = await temporaryDir(t);
  writeProxySettings(directory, defaultProxySettings);
  const config = readFileSync(haproxyPaths(directory).config, "utf8");
  const [, attemptMs, retries] = /timeout connect (\d+)ms.*?retries (\d+)/s.exec(config) ?? [];
  assert.equal(Number(attemptMs) * Number(retries), 600_000);
});

test("a token is for the same cluster if it has the key, or most of the addresses", () => {
  const at = (key: string, hosts: string, scheme = "http") => ({
    key,
    agents: [...hosts].map((host) => `${scheme}://${host}:8008`),
  });
  const saved = at("1", "abc");
  for (const token of [at("1", "xyz"), at("2", "a"), at("2", "bcde"), at("2", "abc", "https")])
    assert(isSameCluster(token, saved), token.agents.join());
  for (const token of [at("2", "xyz"), at("2", "ayz"), at("2", "az")])
    assert(!isSameCluster(token, saved), token.agents.join());
});

test("--pool-mode stays until it is changed", () => {
  const flags = { directory: "/proxy", start: true, tokenFile: "token" };
  const first = chooseSettings({ ...flags, poolMode: "session" }, null);
  assert.equal(chooseSettings(flags, first).poolMode, "session");
  assert.deepEqual(chooseSettings({ ...flags, poolMode: "transaction" }, first), chooseSettings(flags, null));
});

test("--containers stays until it is undone, and is refused on a proxy for other hosts", () => {
  const flags = { directory: "/proxy", start: true, tokenFile: "token" };
  const first = chooseSettings({ ...flags, containers: ["10.88.0.0/16"] }, null);
  assert.deepEqual(chooseSettings(flags, first), first);
  assert.deepEqual(chooseSettings({ ...flags, containers: [] }, first), chooseSettings(flags, null));
  assert.throws(() => chooseSettings({ ...flags, bind: "*" }, first), /serve only their own host/);
});
