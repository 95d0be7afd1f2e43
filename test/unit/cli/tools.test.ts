import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import colors from "picocolors";
import { explain } from "../../../src/cli/inspect/explain.js";
import type { Terminal } from "../../../src/cli/output/terminal.js";
import { completionScript } from "../../../src/cli/program/completion.js";
import { buildProgram } from "../../../src/cli/program.js";
import { haproxyConfig } from "../../../src/cli/routing/haproxy.js";
import { fakeMember, primaryView, standbyView } from "../http/fake-view.js";

const options = { bind: "*", port: 5000, replicaPort: 5001 };

test("the HAProxy file has every data node with its server's and its check's port", () => {
  const witness = fakeMember(4, "w", { role: "witness" });
  const text = haproxyConfig(primaryView({ members: [...primaryView().members, witness] }), options);
  assert.match(text, /listen primary\n {4}bind \*:5000\n/);
  assert.match(text, /listen replicas\n {4}bind \*:5001\n {4}balance leastconn\n/);
  assert.match(text, /backend primary-check\n {4}option httpchk GET \/primary/);
  assert.match(text, /backend replica-check\n {4}option httpchk GET \/replica/);
  assert.match(text, /server a 10\.0\.0\.1:8008 check\n/);
  assert.equal(text.match(/^ {4}server b \S+ track /gm)?.length, 3);
  assert.doesNotMatch(text, /server w /);
});

test("an HAProxy health check names its address if that differs from the server's", () => {
  const members = [fakeMember(1, "a", { host: "fd00::1", apiUrl: "http://[fd00::9]:8010/patroni" })];
  const text = haproxyConfig(primaryView({ members }), options);
  assert.match(text, /server a \[fd00::9\]:8010 check/);
});

test("with --dns, every line that names a host has its own options for the lookup", () => {
  const members = [fakeMember(1, "a", { host: "db.test", apiUrl: "http://db.test:8008/patroni" })];
  const lines = haproxyConfig(primaryView({ members }), { ...options, dns: true }).match(/.*db\.test.*/g);
  assert.equal(lines?.length, 8);
  for (const line of lines) assert.match(line, / resolvers dns resolve-prefer ipv4 resolve-opts allow-dup-ip/);
});

test("values that HAProxy could not parse are refused", () => {
  const of = (changes: Parameters<typeof fakeMember>[2]) => () =>
    haproxyConfig(primaryView({ members: [fakeMember(1, "a", changes)] }), options);
  assert.throws(of({ apiUrl: null }), /no HTTP endpoint/);
  assert.throws(of({ host: "a\nserver evil 1.2.3.4" }), /cannot use address/);
  assert.throws(() => haproxyConfig(primaryView({ members: [] }), options), /no data node/);
});

const about = (view: Parameters<typeof explain>[0], what: RegExp) =>
  explain(view)
    .filter((finding) => what.test(finding.about))
    .map(({ text }) => text)
    .join("\n");

test("explain names the node that would take over in a healthy cluster", () => {
  assert.match(about(primaryView(), /^Now/), /a is the primary\./);
  assert.match(about(primaryView(), /^Failover/), /the primary is in contact with a majority/);
  assert.match(about(primaryView(), /fails now/), /b or c, whichever has the most WAL, takes over.*asynchronous/);
  assert.match(about(primaryView({ synchronous: "quorum" }), /fails now/), /no acknowledged commit is lost/);
});

test("explain lists the replication slots that a change of primary would lose", () => {
  const slot = (name: string, isIdle: boolean) => ({ name, kind: "physical" as const, isIdle });
  const primary = fakeMember(1, "a", { foreignSlots: [slot("backup", false), slot("everywhere", false)] });
  const standby = { role: "standby" as const, upstream: "a" };
  const has = fakeMember(2, "b", { ...standby, foreignSlots: [slot("everywhere", false)] });
  const view = primaryView({ members: [primary, has] });
  assert.match(about(view, /^a$/), /not on every standby.*: backup \(physical\)\.$/);
  assert.equal(about(view, /^b$/), "", "one that is in use");
  const left = fakeMember(2, "b", { ...standby, foreignSlots: [slot("old", true), slot("everywhere", false)] });
  assert.match(
    about(primaryView({ members: [primary, left] }), /^b$/),
    /Unused replication slots .*\nSELECT pg_drop_replication_slot\('old'\);$/,
  );
});

test("explain: a removed node reports its removal and does not blame the network", () => {
  const view = standbyView({ quorum: false, self: { state: "removed" } });
  assert.deepEqual(
    explain(view).map(({ text }) => text.slice(0, 35)),
    ["b was removed from this cluster and"],
  );
});

test("explain reports what prevents a failover", () => {
  const gone = (id: number, name: string) =>
    fakeMember(id, name, { role: "stopped", state: "unreachable", lastSeenMs: 90_000, upstream: null });
  const lost = [fakeMember(1, "a"), gone(2, "b"), gone(3, "c")];
  assert.match(about(primaryView({ members: lost }), /fails now/), /0 of 3 voters would be left, and 2 are needed/);
  assert.match(about(primaryView({ members: lost }), /^b$/), /last seen: 90 s ago/);
  const refused = { ...gone(2, "b"), connectionFailure: "certificate has expired" };
  assert.match(about(primaryView({ members: [refused] }), /^b$/), /its agent failed: certificate has expired$/);
  const full = { ...gone(2, "b"), lastSeenMs: 100 };
  assert.match(
    about(primaryView({ members: [full] }), /^b$/),
    /^Its agent is running, but its server does not respond/,
  );
  assert.match(about(primaryView({ paused: true }), /fails now/), /paused/);
  const dead = standbyView({ paused: true, members: [gone(1, "a"), fakeMember(2, "b"), fakeMember(3, "c")] });
  assert.match(about(dead, /^Failover/), /because automatic failover is paused; the cluster is waiting for a/);
  assert.equal(about({ ...dead, paused: false, waitingFor: "b is slow" }, /^Failover/), "None has begun: b is slow");
  const parted = [gone(1, "a"), fakeMember(2, "b", { state: "in recovery" })];
  assert.equal(about(standbyView({ members: parted }), /^b$/), "", "there is nobody that it could stream from");
  assert.match(about(standbyView({ quorum: false }), /^Now/), /cannot reach a majority/);
  // One that is cut off knows neither of a failover on the other side nor whether there will be one.
  const alone = primaryView({ quorum: false, members: lost });
  assert.match(about(alone, /^Failover/), /other members may already have a new primary/);
  assert.match(about(alone, /fails now/), /^Unknown, because this node cannot reach a majority/);
  assert.equal(about(primaryView({ waitingFor: "commits wait for b" }), /^Waiting/), "commits wait for b");
  const tagged = fakeMember(2, "b", { tags: { ...fakeMember(2, "b").tags, nofailover: true } });
  assert.match(about(primaryView({ members: [fakeMember(1, "a"), tagged] }), /fails now/), /No node takes over/);
  const behind = [
    fakeMember(1, "a"),
    fakeMember(2, "b", { lagBytes: 5_000_000, receiveLagBytes: 5_000_000 }),
    fakeMember(3, "c"),
  ];
  assert.match(
    about(primaryView({ members: behind }), /fails now/),
    /b would not be promoted: .* 5000000 bytes behind/,
  );
});

test("explain lists the steps of the last failover, and omits much earlier events", () => {
  const entry = (index: number, atMs: number, kind: string, text: string) => {
    return { index, atMs, kind, token: null, node: "a", text };
  };
  const history = [
    entry(1, 0, "release", "Long ago."),
    entry(2, 1_000_000, "release", "The postmaster of a died."),
    entry(3, 1_000_040, "begin", "A new primary is chosen."),
    entry(4, 1_000_050, "addMember", "Not part of it."),
    entry(5, 1_000_090, "opened", "Node b is the primary."),
    entry(6, 1_084_000, "release", "b was shut down, and nobody is chosen while failover is paused."),
  ];
  const text = about(primaryView({ history }), /^The last change of primary/);
  assert.deepEqual(text.split("\n"), [
    "    +0 ms  The postmaster of a died.",
    "   +40 ms  A new primary is chosen.",
    "   +90 ms  Node b is the primary.",
  ]);
});

test("explain: a change of primary starts at its own switchover, not at a canceled one", () => {
  const entry = (index: number, kind: string) => ({ index, atMs: index, kind, token: null, node: "a", text: kind });
  const first = (...kinds: string[]) => {
    const history = kinds.map((kind, index) => entry(index + 1, kind));
    return about(primaryView({ history }), /^The last change of primary/)
      .split("\n")[0]
      ?.split("ms  ")[1];
  };
  assert.equal(first("handover", "release", "begin", "opened"), "handover");
  assert.equal(first("handover", "cancelHandover", "release", "begin", "opened"), "release");
  const switchover = ["handover", "release", "begin", "opened"];
  assert.equal(first(...switchover, "release", "begin", "opened"), "release");
  assert.equal(first(...switchover, "begin", "opened"), "begin");
});

const terminal: Terminal = {
  interactive: false,
  colors: colors.createColors(false),
  print: () => {},
  note: () => {},
  ask: () => Promise.reject(new Error("nobody is here")),
  clear: () => {},
};

test("bash completes commands, options and formats", () => {
  const script = completionScript(buildProgram(terminal), "bash");
  const complete = (...words: string[]) => {
    const quoted = words.map((word) => `'${word}'`).join(" ");
    const code = `${script}\nCOMP_WORDS=(${quoted}); COMP_CWORD=${words.length - 1}; _pg_replica; echo "\${COMPREPLY[*]}"`;
    return execFileSync("bash", ["-c", code], { encoding: "utf8" }).trim();
  };
  assert.equal(complete("pg_replica", "swi"), "switchover");
  assert.match(complete("pg_replica", ""), /list .*explain .*failover/);
  assert.equal(complete("pg_replica", "switchover", "--cand"), "--candidate");
  assert.equal(complete("pg_replica", "list", "-f", "y"), "yaml");
  assert.equal(complete("pg_replica", "maintenance", "o"), "on off");
  assert.equal(complete("pg_replica", "failover", "--allow"), "--allow-data-loss");
});

test("zsh and fish get a script, another shell an error", () => {
  assert.match(completionScript(buildProgram(terminal), "zsh"), /^#compdef pg_replica\n/);
  assert.match(completionScript(buildProgram(terminal), "fish"), /-a 'switchover' -d 'hand over/);
  assert.throws(() => completionScript(buildProgram(terminal), "csh"), /unsupported shell/);
});
