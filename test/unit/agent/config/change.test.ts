import assert from "node:assert/strict";
import { test } from "node:test";
import { type ChangeContext, changeConfig } from "../../../../src/agent/config/change.js";
import type { ChangeRequest, ChangeResult } from "../../../../src/agent/config/messages.js";
import { CommandError } from "../../../../src/agent/errors.js";
import type { Args } from "../../../../src/agent/requests/context.js";
import { type ConfigDocument, type NodeConfig, nodeConfig } from "../../../../src/control/state/config.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import type { CommandBody, Outcome } from "../../../../src/control/state/entries.js";
import type { Member } from "../../../../src/control/state/member.js";
import { nodeName } from "../../../../src/control/state/queries.js";
import type { Objection, Validation } from "../../../../src/postgres/cluster-config/types.js";
import { newMember, steadyCluster } from "../../control/fixtures.js";
import { SteppedClock } from "../stepped-clock.js";

const common = (parameters: Record<string, string>): ConfigDocument => ({ postgresql: { parameters } });
const workMem = (work_mem: string) => ({ parameters: { work_mem } });
const setWorkMem = { patch: common({ work_mem: "64MB" }) };
const valid: Validation = { isComplete: true, objection: null, warnings: [] };
const applied = { version: 1, error: null, pendingRestart: [], overridden: [] };
const never = () => new Promise(() => undefined);

/** A server rejects each value or rule that reads "bad". */
function objectionTo({ parameters, pg_hba }: NodeConfig): Objection | null {
  const name = Object.keys(parameters).find((one) => parameters[one] === "bad");
  if (name !== undefined) return { cause: "invalid value", entry: ["parameters", name] };
  return pg_hba.includes("bad") ? { cause: "invalid rule", entry: ["pg_hba", pg_hba.indexOf("bad")] } : null;
}

/** The primary a, the standby b and a witness, as seen by the node that runs the command. */
class Session {
  readonly cluster = steadyCluster(["a", "b", "w"]);
  readonly clock = new SteppedClock();
  /** Each validation that was requested, as "server:node". */
  readonly checks: string[] = [];
  /** Replaces the usual answer to "server:command". */
  readonly answers: Record<string, (args: Args) => unknown> = {};
  down: string[] = [];
  isAuthenticated = true;
  /** The local copy of the state, while it is behind the log. */
  stale: ControlState | null = null;
  submit = (command: CommandBody): Outcome => this.cluster.try(command);

  constructor(...history: ConfigDocument[]) {
    for (const document of history) this.commit(document);
  }

  get version(): number {
    return this.cluster.state.config?.version ?? 0;
  }

  get document(): ConfigDocument {
    return this.cluster.state.config?.document ?? {};
  }

  commit(document: ConfigDocument): void {
    this.cluster.apply({ type: "configure", base: this.version, document, summary: "" });
  }

  /** Another node commits a change, which this node applies 100 ms later. */
  commitElsewhere(document: ConfigDocument): void {
    this.stale = this.cluster.state;
    this.commit(document);
    this.clock.after(100, () => {
      this.stale = null;
    });
  }

  change(request: ChangeRequest): Promise<ChangeResult> {
    const context: Partial<ChangeContext> = {
      clock: this.clock,
      isAuthenticated: this.isAuthenticated,
      state: () => this.stale ?? this.cluster.state,
      voters: () => this.cluster.state.members.map(({ id }) => id),
      isAlive: (id) => !this.down.includes(nodeName(this.cluster.state, id)),
      submit: async (command) => this.submit(command),
      askMember: async (member, command, args) => this.#answer(member, command, args),
    };
    // SQL and the CLI wait 30 s for a command.
    return this.clock.finish(changeConfig(context as ChangeContext, request), 30_000);
  }

  async refuses(request: ChangeRequest, error: object): Promise<void> {
    const { config } = this.cluster.state;
    await assert.rejects(this.change(request), error);
    assert.equal(this.cluster.state.config, config, "a refused change commits nothing");
  }

  #answer({ name }: Member, command: string, args: Args): unknown {
    if (command === "configValidate") this.checks.push(`${name}:${args.node}`);
    const answer = this.answers[`${name}:${command}`];
    if (answer !== undefined) return answer(args);
    if (command === "awaitConfig") return { ...applied, version: args.version };
    if (command === "poolerLookups") return [{ role: `lookup_${name}`, entries: ["app"] }];
    return { ...valid, objection: objectionTo(nodeConfig(args.document as ConfigDocument, args.node as string)) };
  }
}

test("a change is validated by every data node, committed, and reported for each of them", async () => {
  const session = new Session();
  assert.deepEqual(await session.change(setWorkMem), {
    changed: true,
    version: 1,
    differences: [{ path: "postgresql.parameters.work_mem", before: null, after: "64MB" }],
    warnings: [],
    nodes: ["a", "b"].map((node) => ({ node, state: "applied", pending_restart: [], error: null })),
  });
  assert.deepEqual(session.checks, ["a:a", "b:b"]);
  assert.deepEqual(session.document, setWorkMem.patch);
  assert.equal(session.cluster.state.config?.summary, "changed work_mem");
  assert.equal(session.clock.nowMs, 0, "nothing waits for a timeout");
});

test("a document replaces the configuration, and a patch or an admission adds to it", async () => {
  const cases: Array<[ChangeRequest, ConfigDocument]> = [
    [{ document: setWorkMem.patch }, setWorkMem.patch],
    [setWorkMem, { name: "orders", ...setWorkMem.patch }],
    [
      { allow: { network: "10.0.1.0/24", ssl: false } },
      { name: "orders", postgresql: { pg_hba: ["host all all 10.0.1.0/24 scram-sha-256"] } },
    ],
  ];
  for (const [request, document] of cases) {
    const session = new Session({ name: "orders" });
    assert.deepEqual((await session.change(request)).warnings, []);
    assert.deepEqual(session.document, document);
  }
});

test("a request must ask for exactly one kind of change", async () => {
  const session = new Session({ name: "orders" });
  for (const request of [{}, { ...setWorkMem, document: {} }, { ...setWorkMem, rollback: null }]) {
    await session.refuses(request, { code: "bad-request" });
  }
});

test("a dry run validates the change and commits nothing", async () => {
  const session = new Session();
  const { changed, version, nodes } = await session.change({ ...setWorkMem, dry_run: true });
  assert.deepEqual([changed, version, nodes, session.version], [true, 0, [], 0]);
  await session.refuses({ patch: common({ work_mem: "bad" }), dry_run: true }, { name: "ConfigError" });
});

test("applying the same document again changes nothing", async () => {
  const session = new Session(setWorkMem.patch);
  const result = await session.change({ document: setWorkMem.patch });
  assert.deepEqual(result, { changed: false, version: 1, differences: [], warnings: [], nodes: [] });
  assert.deepEqual([session.version, session.checks], [1, []]);
});

test("a change that only a stale copy already contains is committed", async () => {
  const session = new Session(setWorkMem.patch);
  session.commitElsewhere(common({ work_mem: "1MB" }));
  const { changed, version } = await session.change(setWorkMem);
  assert.deepEqual([changed, version, session.document], [true, 3, setWorkMem.patch]);
});

test("concurrent patches are merged, and the merged document is validated", async () => {
  const session = new Session();
  session.commitElsewhere(common({ jit: "off" }));
  assert.equal((await session.change(setWorkMem)).version, 2);
  assert.deepEqual(session.document, common({ jit: "off", work_mem: "64MB" }));
  assert.deepEqual(session.checks, ["a:a", "b:b", "a:a", "b:b"]);
});

test("a request that depends on the current version fails if another change was first", async () => {
  for (const request of [{ ...setWorkMem, base: 1 }, { rollback: null }]) {
    const session = new Session({ name: "first" });
    session.commitElsewhere({ name: "second" });
    await session.refuses(request, { code: "config-conflict", sqlstate: "40001", message: /now at version 2$/ });
  }
});

test("a rollback to a named version is not affected by a concurrent change", async () => {
  const session = new Session({ name: "first" }, { name: "second" });
  session.commitElsewhere({ name: "third" });
  assert.equal((await session.change({ rollback: 1 })).version, 4);
  assert.deepEqual(session.document, { name: "first" });
});

test("a node waits briefly for a base version that it has not applied yet", async () => {
  const session = new Session();
  session.commitElsewhere({ name: "orders" });
  assert.equal((await session.change({ ...setWorkMem, base: 1 })).version, 2);
  await session.refuses({ document: {}, base: 3 }, { code: "config-conflict" });
});

test("a node that never catches up gives up in time", async () => {
  const session = new Session();
  session.stale = session.cluster.state;
  session.commit({ name: "orders" });
  await session.refuses(setWorkMem, { code: "config-conflict" });
});

test("a proposal that fails for another reason than a conflict is reported", async () => {
  const session = new Session();
  session.submit = () => ({ ok: false, code: "no-leader", message: "no leader is known" });
  await session.refuses(setWorkMem, { code: "no-leader" });
});

test("a rollback commits the previous or the named version as a new one", async () => {
  const history = [{ name: "first" }, { name: "second" }, { name: "third" }];
  const cases: Array<[number | null, number, ConfigDocument]> = [
    [null, 2, { name: "second" }],
    [1, 1, { name: "first" }],
    [0, 0, {}],
  ];
  for (const [rollback, target, document] of cases) {
    const session = new Session(...history);
    await session.change({ rollback });
    assert.deepEqual([session.version, session.document], [4, document]);
    assert.equal(session.cluster.state.config?.summary, `rollback to version ${target} changed name`);
  }
  await new Session(...history).refuses({ rollback: 4 }, { code: "unknown-version" });
});

test("a rollback does not restore a revoked credential, but an explicit change does", async () => {
  const earlier = common({ ssl_ca_file: "old.crt", work_mem: "1MB" });
  const session = new Session(earlier, common({ ssl_ca_file: "new.crt", work_mem: "2MB" }));
  assert.deepEqual((await session.change({ rollback: null })).warnings, [
    "postgresql.parameters.ssl_ca_file is not rolled back, because that could restore a revoked credential",
  ]);
  assert.deepEqual(session.document, common({ ssl_ca_file: "new.crt", work_mem: "1MB" }));
  await session.change({ document: earlier });
  assert.deepEqual(session.document, earlier);
});

test("an objection refuses the change and names the entry at fault", async () => {
  const good = "host all all all scram-sha-256";
  const cases: Array<[ConfigDocument, string]> = [
    [common({ work_mem: "bad" }), 'postgresql.parameters.work_mem: rejected by node "a": invalid value'],
    [{ nodes: { b: workMem("bad") } }, 'nodes.b.parameters.work_mem: rejected by node "b": invalid value'],
    [{ nodes: { b: { pg_hba: [good, "bad"] } } }, 'nodes.b.pg_hba rule 2: rejected by node "b": invalid rule'],
    [
      { postgresql: { pg_hba: [good, "bad"] }, nodes: { a: { pg_hba: [good] } } },
      'postgresql.pg_hba rule 2: rejected by node "a": invalid rule',
    ],
  ];
  for (const [document, message] of cases) await new Session().refuses({ document }, { message });
});

test("an objection to no single entry refuses the change too", async () => {
  const session = new Session();
  session.answers["b:configValidate"] = () => ({ ...valid, objection: { cause: "node a could not log in" } });
  await session.refuses(setWorkMem, { message: 'configuration: rejected by node "b": node a could not log in' });
});

test("a node that objects to its present configuration blocks only the changes that affect it", async () => {
  const session = new Session({ nodes: { b: workMem("bad") } });
  await session.refuses({ patch: common({ jit: "off" }) }, { message: /rejected by node "b"/ });
  assert.equal((await session.change({ patch: { nodes: { a: workMem("1MB") } } })).version, 2);
});

test("a server's warnings are passed on", async () => {
  const session = new Session();
  session.answers["b:configValidate"] = () => ({ ...valid, warnings: ["the library is not loaded"] });
  assert.deepEqual((await session.change(setWorkMem)).warnings, ['node "b": the library is not loaded']);
});

test("a node that cannot check a change causes a warning, as long as another one can", async () => {
  const cases: Record<string, (() => unknown) | null> = {
    "it is unreachable": null,
    "it did not answer in time": never,
    "the server is not running": () => Promise.reject(new CommandError("no-server", "the server is not running")),
    "its agent has no background workers": () => ({ ...valid, isComplete: false }),
  };
  for (const [cause, answer] of Object.entries(cases)) {
    const session = new Session();
    if (answer === null) session.down.push("a");
    else session.answers["a:configValidate"] = answer;
    const { version, warnings } = await session.change(setWorkMem);
    assert.deepEqual([version, warnings], [1, [`node "a" could not check the change: ${cause}`]]);
    session.down.push("b");
    await session.refuses({ patch: common({ jit: "off" }) }, { code: "not-validated" });
  }
});

test("a change waits for nodes whose check is slow, as with a long prediction of lock-outs", async () => {
  const session = new Session();
  const slow = () => new Promise((resolve) => session.clock.after(8000, () => resolve(valid)));
  for (const node of ["a", "b"]) session.answers[`${node}:configValidate`] = slow;
  const { version, warnings } = await session.change(setWorkMem);
  assert.deepEqual([version, warnings], [1, []]);
});

test("a rollback is possible when no server is running", async () => {
  const session = new Session(common({ shared_buffers: "1GB" }), common({ shared_buffers: "1TB" }));
  for (const node of ["a", "b"]) {
    session.answers[`${node}:configValidate`] = () => Promise.reject(new CommandError("no-server", "not running"));
  }
  assert.equal((await session.change({ rollback: null })).warnings.length, 2);
  assert.deepEqual(session.document, common({ shared_buffers: "1GB" }));
});

test("without a secret, the name can be changed but parameters cannot", async () => {
  const session = new Session();
  session.isAuthenticated = false;
  await session.refuses(setWorkMem, { code: "not-authenticated" });
  await session.refuses({ patch: { nodes: { b: workMem("1MB") } } }, { code: "not-authenticated" });
  assert.equal((await session.change({ patch: { name: "orders" } })).version, 1);
});

test("another server checks the new overrides of a node that is down or has not joined", async () => {
  const session = new Session();
  session.down = ["a"];
  for (const node of ["a", "z"]) {
    const message = `nodes.${node}.parameters.work_mem: rejected by node "b": invalid value`;
    await session.refuses({ patch: { nodes: { [node]: workMem("bad") } } }, { message });
  }
  session.checks.length = 0;
  const rules = { pg_hba: ["host all all all reject"] };
  const { warnings } = await session.change({ patch: { nodes: { a: rules, b: rules, z: rules } } });
  assert.deepEqual(session.checks, ["b:b", "b:a", "b:z"]);
  assert.deepEqual(warnings, [
    'node "a" could not check the change: it is unreachable',
    'there is no data node "z"; its overrides apply if it joins',
  ]);
});

test("a change is refused if the server stops before it has checked an absent node's overrides", async () => {
  const session = new Session();
  session.answers["a:configValidate"] = ({ node }) => (node === "a" ? valid : never());
  await session.refuses({ patch: { nodes: { z: workMem("1MB") } } }, { code: "not-validated" });
});

test("a common value is checked even if every running node overrides it", async () => {
  const session = new Session({ nodes: { a: workMem("1MB"), b: workMem("2MB") } });
  await session.refuses({ patch: common({ work_mem: "bad" }) }, { message: /^postgresql.parameters.work_mem: / });
  assert.equal((await session.change(setWorkMem)).version, 2);
});

test("a node whose disk was replaced is asked once", async () => {
  const session = new Session();
  session.cluster.add(newMember("b", { incarnation: "new disk" }));
  assert.equal((await session.change(setWorkMem)).nodes.length, 2);
  assert.deepEqual(session.checks, ["a:a", "b:b"]);
});

test("a node's result shows a failure, a missing answer, and the restarts that this change needs", async () => {
  const pending = { state: "pending", pending_restart: [], error: null };
  const cases: Array<[() => unknown, object]> = [
    [
      () => ({ ...applied, pendingRestart: ["max_connections", "shared_buffers"] }),
      { state: "applied", pending_restart: ["shared_buffers"], error: null },
    ],
    [() => ({ ...applied, error: "disk full" }), { state: "failed", pending_restart: [], error: "disk full" }],
    [() => null, pending],
    [never, pending],
  ];
  for (const [answer, result] of cases) {
    const session = new Session();
    session.answers["b:awaitConfig"] = answer;
    const { nodes } = await session.change({ patch: common({ shared_buffers: "1GB" }) });
    assert.deepEqual(nodes[1], { node: "b", ...result });
  }
});

test("a quorum rule is refused unless the mode and the members can keep it", async () => {
  const quorumMode = common({ "pg_replica.synchronous": "quorum" });
  const session = new Session();
  await session.refuses({ patch: { quorum: { acks: 1 } } }, { message: /^quorum.acks: .*asynchronous mode/ });
  await session.refuses({ patch: { ...quorumMode, quorum: { acks: 2 } } }, { message: /^quorum.acks: .*only 1$/ });
  assert.equal((await session.change({ patch: { ...quorumMode, quorum: { acks: 1 } } })).version, 1);
});

test("a document that omits the mode keeps it, and so does a rollback from quorum mode", async () => {
  const modeOf = ({ document }: Session) => document.postgresql?.parameters?.["pg_replica.synchronous"];
  for (const mode of ["async", "quorum"]) {
    const session = new Session(common({ jit: "off" }), common({ "pg_replica.synchronous": mode }));
    const { differences, warnings } = await session.change({ document: common({ work_mem: "9MB" }) });
    assert.deepEqual([differences.length, warnings, modeOf(session)], [1, [], mode]);
    await session.change({ rollback: 1 });
    assert.equal(modeOf(session), mode === "quorum" ? mode : undefined);
  }
});

test("a patched document that omits the mode removes it", async () => {
  const session = new Session(common({ jit: "off", "pg_replica.synchronous": "async" }));
  await session.change({ document: common({ jit: "off" }), is_patched: true });
  assert.deepEqual(session.document, common({ jit: "off" }));
});

test("a change that ends quorum mode, or may end it, says so before it is made", async () => {
  const session = new Session(common({ "pg_replica.synchronous": "quorum" }));
  session.cluster.apply({ type: "durabilityMode", mode: "quorum" });
  const warning = async (value: string | null) => {
    const patch = { postgresql: { parameters: { "pg_replica.synchronous": value } } };
    return (await session.change({ patch, dry_run: true })).warnings.join();
  };
  assert.match(await warning("async"), /^this ends quorum mode: a failover can then lose/);
  assert.match(await warning(null), /^this ends quorum mode if every node's own files/);
  assert.equal(await warning("quorum"), "");
});

test("a rule that the members can no longer keep does not block other changes", async () => {
  const session = new Session({ sites: { preferred: "closed" } });
  assert.equal((await session.change(setWorkMem)).version, 2);
});

const appRule = "host orders app 10.0.1.0/24 scram-sha-256";
const lookupRule = "host orders lookup_a 10.0.1.0/24 scram-sha-256 # generated for a pooler";
const otherRule = "host all admin 10.0.2.0/24 scram-sha-256";
const allowOther = { allow: { network: "10.0.2.0/24", user: "admin", ssl: false } };

function sessionWithPooler(): Session {
  const session = new Session({ postgresql: { pg_hba: [appRule, lookupRule] } });
  session.cluster.apply({ type: "poolerKey", digest: "digest", valid: true });
  return session;
}

test("a rule for a pooler's role is followed by one for the lookup role that the primary names", async () => {
  const session = sessionWithPooler();
  const { warnings } = await session.change({ document: { postgresql: { pg_hba: [otherRule, appRule] } } });
  assert.deepEqual([session.document.postgresql?.pg_hba, warnings], [[otherRule, appRule, lookupRule], []]);
});

test("generated rules disappear with the last pooler", async () => {
  const session = sessionWithPooler();
  session.cluster.apply({ type: "poolerKey", digest: "digest", valid: false });
  const { warnings } = await session.change(allowOther);
  assert.deepEqual([session.document.postgresql?.pg_hba, warnings], [[appRule, otherRule], []]);
});

test("generated rules stay if no primary answers, and a change of rules warns about it", async () => {
  const cases: Array<(session: Session) => unknown> = [
    ({ cluster }) => cluster.begin(),
    ({ answers }) => {
      answers["a:poolerLookups"] = never;
    },
    ({ answers }) => {
      answers["a:poolerLookups"] = () => Promise.reject(new CommandError("no-server", "the server is not running"));
    },
  ];
  for (const prepare of cases) {
    const session = sessionWithPooler();
    prepare(session);
    assert.deepEqual((await session.change(setWorkMem)).warnings, []);
    assert.match((await session.change(allowOther)).warnings.join(), /^the primary did not answer/);
    assert.deepEqual(session.document.postgresql?.pg_hba, [appRule, lookupRule, otherRule]);
  }
});

test("only the first version with parameters or rules takes over those that another cluster left", async () => {
  const rule = "hostssl all app 10.0.0.0/8 scram-sha-256";
  const after = async (request: ChangeRequest, ...history: ConfigDocument[]) => {
    const session = new Session(...history);
    session.answers["b:configInherited"] = () => ({ parameters: { ssl: "on" }, pg_hba: [rule], pg_ident: [] });
    await session.change(request);
    return session.document.postgresql;
  };
  for (const request of [setWorkMem, { document: setWorkMem.patch }])
    assert.deepEqual(await after(request), { parameters: { ssl: "on", work_mem: "64MB" }, pg_hba: [rule] });
  const noRules = { postgresql: { parameters: { work_mem: "64MB" }, pg_hba: [] } };
  for (const request of [{ patch: noRules }, { document: noRules }])
    assert.deepEqual(await after(request), { parameters: { ssl: "on", work_mem: "64MB" } });
  const allow = { allow: { network: "10.0.1.0/24", ssl: false } };
  const added = "host all all 10.0.1.0/24 scram-sha-256";
  assert.deepEqual((await after(allow))?.pg_hba, [rule, added]);
  assert.deepEqual((await after(allow, setWorkMem.patch))?.pg_hba, [added]);
});
