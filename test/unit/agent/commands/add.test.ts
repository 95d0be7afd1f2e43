import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import type { CommandError } from "../../../../src/agent/errors.js";
import { Invitation, type Invited } from "../../../../src/agent/membership/invitation.js";
import type { Args, CommandContext } from "../../../../src/agent/requests/context.js";
import type { CandidateAccess } from "../../../../src/agent/requests/host.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import { emptyControlState } from "../../../../src/control/state/control-state.js";
import type { Member } from "../../../../src/control/state/member.js";
import type { MemberView } from "../../../../src/control/view/node-view.js";
import type { Candidate } from "../../../../src/postgres/client/remote-server.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { runCommand } from "./fake-context.js";

const tags = { nofailover: false, failoverPriority: 100, nosync: false, noloadbalance: false };
const member = (id: number, name: string): Member => ({
  id,
  name,
  incarnation: `i${id}`,
  address: `10.0.0.${id}:7400`,
  dsn: `host=10.0.0.${id}`,
  httpAddress: null,
  kind: "data",
  tags,
});

const state: ControlState = {
  ...emptyControlState(),
  clusterId: "c1",
  systemIdentifier: "7",
  serverMajor: 15,
  members: [member(1, "a"), member(2, "b")],
};

const good: Candidate = {
  systemIdentifier: "7",
  versionNum: 150018,
  inRecovery: true,
  isLoaded: true,
  nodeId: "d",
  advertiseDsn: "host=10.0.0.4",
  hasSsl: false,
  role: "postgres",
  isSuperuser: true,
  hasExtension: true,
};

const dsn = "host=10.0.0.4 user=postgres dbname=postgres passfile=/p";

interface World {
  readonly candidate?: Partial<Candidate>;
  readonly before?: Partial<Invited>;
  readonly after?: Partial<Invited>;
  readonly members?: readonly MemberView[];
  readonly quorum?: boolean;
  readonly state?: Partial<ControlState>;
  readonly unreachable?: string;
  readonly refuses?: Error;
  readonly dead?: readonly number[];
}

function world(options: World) {
  const told: object[] = [];
  const voter = fakeMember(4, "d", { raftRole: "voter" });
  const now: ControlState = { ...state, ...options.state };
  const views = options.members ?? [fakeMember(1, "a"), fakeMember(2, "b")];
  const context = {
    clock: systemClock,
    state: () => now,
    view: () => ({
      ...primaryView({ quorum: options.quorum ?? true }),
      // It votes as soon as it was told.
      members: told.length < 2 ? views : [...views, voter],
    }),
    voters: () => [1, 2],
    isAlive: (id: number) => !(options.dead ?? []).includes(id),
    selfId: 1,
  } as unknown as CommandContext;
  const access: CandidateAccess = {
    inspect: async () => {
      if (options.unreachable !== undefined) throw new Error(options.unreachable);
      return { ...good, ...options.candidate };
    },
    ask: async (_dsn, command, args) => {
      assert.equal(command, "join");
      told.push(args);
      if (options.refuses !== undefined) throw options.refuses;
      const waiting = { node: "d", clusterId: null, memberId: null };
      const joined = { node: "d", clusterId: "c1", memberId: 4 };
      return "dry_run" in args ? { ...waiting, ...options.before } : { ...joined, ...options.after };
    },
  };
  return {
    told,
    add: (args: Args = { dsn }) => runCommand(context, "add", args, { host: { candidateAccess: () => access } }),
  };
}

async function refused(options: World, args?: Args): Promise<string> {
  const { told, add } = world(options);
  const error = await add(args).then(
    () => assert.fail("it was added"),
    (problem: CommandError) => problem,
  );
  const changes = told.filter((one) => !("dry_run" in one));
  if (options.after === undefined) assert.deepEqual(changes, [], "nothing was told to join");
  return `${error.message} | ${error.hint}`;
}

test("a standby without a cluster is invited and becomes a voter", async () => {
  const { told, add } = world({});
  assert.deepEqual(await add(), { node: "d", memberId: 4, text: "node d joined as member 4, has caught up and votes" });
  assert.deepEqual(told, [{ dry_run: true }, { addresses: ["10.0.0.1:7400", "10.0.0.2:7400"] }]);
});

test("a dry run performs all checks but sends no invitation", async () => {
  const { told, add } = world({});
  const plan = await add({ dsn, dry_run: true });
  assert.match(plan.text, /^add node d \(host=10\.0\.0\.4 user=postgres .*\) to cluster c1$/);
  assert.deepEqual(told, [{ dry_run: true }]);
});

const dsns: ReadonlyArray<readonly [unknown, RegExp]> = [
  [undefined, /no connection string was given for the new server \| Use a connection string such as 'host=/],
  ["  ", /no connection string/],
  [
    "host=h password=x",
    /contains a password, which would appear in logs .* \| Store the password in a file .*passfile=FILE/,
  ],
  ["port=5432", /names no host, so it would connect to this node/],
  ["host=a,b", /names several hosts \| One node is added at a time/],
  ["host=a hots=b", /invalid connection string: .*hots/],
  ["host='a", /invalid connection string: /],
];
for (const [text, wanted] of dsns) {
  test(`the connection string ${JSON.stringify(text)} is refused with a hint`, async () => {
    assert.match(await refused({}, { dsn: text }), wanted);
  });
}

const servers: ReadonlyArray<readonly [string, World, RegExp]> = [
  [
    "that can not be reached",
    { unreachable: "connect ECONNREFUSED 10.0.0.4:5432" },
    /could not query .*: connect ECONNREFUSED .* \| Check that the server is running and that its pg_hba\.conf admits/,
  ],
  [
    "of another major version",
    { candidate: { versionNum: 160001 } },
    /is PostgreSQL 16, but the cluster runs 15 \| Physical replication/,
  ],
  [
    "of another database",
    { candidate: { systemIdentifier: "8" } },
    /is not a copy of this database: it has system identifier 8, but the cluster has 7 \| Stop it, move its data directory aside/,
  ],
  [
    "without the library",
    { candidate: { isLoaded: false } },
    /runs without pg_replica \| Stop it and run pg_replica join there, which adopts/,
  ],
  ["without a name", { candidate: { nodeId: "" } }, /pg_replica\.node_id is not set on .* \| Set it to a unique name/],
  [
    "out of recovery",
    { candidate: { inRecovery: false } },
    /\(node d\) is not in recovery, so adding it would discard its own changes/,
  ],
  [
    "asked by an ordinary user",
    { candidate: { isSuperuser: false, role: "joe" } },
    /"joe" is not a superuser on the server/,
  ],
  [
    "in a database without the extension",
    { candidate: { hasExtension: false } },
    /extension pg_replica is not installed .* \| Connect to the database/,
  ],
  ["that is a member", { before: { clusterId: "c1", memberId: 2 } }, /is already node d of this cluster/],
  [
    "of another cluster",
    { before: { clusterId: "c2", memberId: 2 } },
    /node d of another cluster \(c2, this one is c1\) \| Remove it there first/,
  ],
  [
    "under a living node's name",
    { candidate: { nodeId: "b" } },
    /node "b" is already running at 10\.0\.0\.2:7400 \| Give the new server another/,
  ],
  [
    "that joined where its peers led it",
    { after: { clusterId: "c2" } },
    /joined cluster c2 through its pg_replica\.peers/,
  ],
];
for (const [what, options, wanted] of servers) {
  test(`a server ${what} is refused with a hint`, async () => {
    assert.match(await refused(options), wanted);
  });
}

test("a cluster that requires TLS adds only a server that offers and requires it", async () => {
  const secure = { members: state.members.map((one) => ({ ...one, dsn: `${one.dsn} sslmode=require` })) };
  const advertiseDsn = "host=10.0.0.4 sslmode=require";
  for (const candidate of [{ hasSsl: true }, { hasSsl: true, advertiseDsn: "" }, { advertiseDsn }])
    assert.match(await refused({ state: secure, candidate }), /require TLS, but node d does not \| .* turn ssl on/);
  const { told, add } = world({ state: secure, candidate: { hasSsl: true, advertiseDsn } });
  await add();
  assert.equal(told.length, 2);
});

test("the other agent's error is passed on", async () => {
  const error = Object.assign(new Error("it was told where the cluster is and has not joined"), {
    hint: "Do its secrets fit?",
  });
  assert.equal(await refused({ refuses: error }), `node d: ${error.message} | Do its secrets fit?`);
});

test("the name of a dead node is taken over", async () => {
  const { add } = world({ candidate: { nodeId: "b" }, dead: [2] });
  assert.equal((await add()).memberId, 4);
});

test("members are changed one at a time", async () => {
  const learner = fakeMember(3, "c", { raftRole: "learner" });
  const members = [fakeMember(1, "a"), fakeMember(2, "b"), learner];
  assert.match(await refused({ members }), /^c is still being added, and only one .* at a time \| Wait until/);
  assert.match(await refused({ state: { leaving: [2] } }), /^b is still being removed/);
  // A dead one that never voted stands in nobody's way.
  assert.equal((await world({ members, dead: [3] }).add()).memberId, 4);
});

test("no node is added without a leader", async () => {
  assert.match(await refused({ quorum: false, dead: [2] }), /no majority of the members is reachable/);
  assert.match(await refused({ quorum: false }), /no Raft leader is known/);
});

test("a node that is told to join answers when it has joined", async () => {
  const invitation = new Invitation();
  let now: Invited = { node: "d", clusterId: null, memberId: null };
  assert.deepEqual(await invitation.answer(systemClock, { dry_run: true }, () => now), now);
  assert.deepEqual(invitation.addresses, []);
  for (const addresses of [undefined, [], ["nowhere"], ["h:1", 5]]) {
    await assert.rejects(
      invitation.answer(systemClock, { addresses }, () => now),
      /takes the addresses of the cluster's agents/,
    );
  }
  const answer = invitation.answer(systemClock, { addresses: ["10.0.0.1:7400"] }, () => now);
  assert.deepEqual(invitation.addresses, ["10.0.0.1:7400"]);
  now = { node: "d", clusterId: "c1", memberId: 4 };
  assert.deepEqual(await answer, now);
  assert.deepEqual(
    await invitation.answer(systemClock, { addresses: "ignored" }, () => now),
    now,
    "a member says what it is",
  );
});
