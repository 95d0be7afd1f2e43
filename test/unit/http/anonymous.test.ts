// A login name, a repository, a parameter and a session are planted wherever the view can have them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { newOperation } from "../../../src/control/operations/progress.js";
import { warning } from "../../../src/control/values/findings.js";
import type { CoreView, NodeView } from "../../../src/control/view/node-view.js";
import { planClusterRestore } from "../../../src/features/restore/state/operation.js";
import { fields, hidden, shown } from "../../../src/http/allow-list.js";
import { anonymousView } from "../../../src/http/anonymous/view.js";
import { httpFeatures } from "../../../src/http/features.js";
import { knownPaths } from "../../../src/http/reads.js";
import { createApp } from "./app.js";
import { fakeMember, primaryView } from "./fake-view.js";

const [login, location, value] = ["ann lee", "s3://vault/shop", "77MB"];
const requester = `${login} on node a`;
const cause = `could not read ${location}`;
const session = "pid 7 (user payroll, database payroll, application payroll)";
const token = "0123456789abcdef0123456789abcdef";

const backup = { label: "F", kind: "full", timeline: 2, startLsn: "0/1", stopLsn: "0/2", stoppedAtMs: 0 } as const;
const restore = planClusterRestore({
  node: "b",
  primary: "a",
  timeoutMs: 1000,
  source: { backup, stop: { kind: "latest" }, timeline: 2 },
} as Parameters<typeof planClusterRestore>[0]);
const step = { action: "restart", node: "b", text: "restart b" } as const;
const lowering = { ...step, text: `restart b in place to lower ${value}, which interrupts writes` };
const restart = { kind: "rollingRestart", primary: "a", timeoutMs: 1000, steps: [step, lowering] } as const;

const events = {
  setRepository: `Backups were set up in ${location}.`,
  failBackupJob: `The full backup did not complete: canceled by ${requester}.`,
  startOperation: `Operation 1 (rolling restart) was started by ${requester}.`,
  completeStep: `Operation 1 (rolling restart) was canceled at step 2 of 2 (restart b) by ${requester}.`,
  abortOperation: `Operation 2 (restore) failed at step 2 of 6 (restore): ${cause}.`,
  dismissRotation: `The warnings about the credentials were dismissed by ${requester}.`,
  notice: `Node b disabled line 3 of "postgresql.conf" because it blocked a reload (invalid value "${value}").`,
  cancelHandover: `The switchover was canceled: the drain timed out after 5 s waiting for ${session}.`,
  release: `Node a gave up its promotion: ${cause}.`,
  configure: "Configuration version 4: set work_mem.",
  ofANewerNode: session,
  promote: "Promoting node a.",
};

const planted = primaryView({
  configVersion: 4,
  self: { unfit: cause },
  waitingFor: `a gave up its promotion; ${cause}`,
  losses: [{ node: "b", atMs: 1, transactions: 2, text: `b keeps its WAL in ${location}`, advice: "", isRecent: true }],
  credentials: { removed: [], unfinished: ["ca"], leftOut: [], freshFrom: 0, rotatedRoles: [login] },
  differenceCount: 1,
  history: Object.entries(events).map(([kind, text], index) => ({
    index,
    atMs: 1,
    kind,
    token: null,
    node: null,
    text,
  })),
  operations: [
    {
      ...newOperation(1, restart, requester, 0),
      status: "canceled",
      canceledBy: requester,
      reports: [{ messages: [`confirmed by ${requester}`, session], warnings: [] }],
    },
    {
      ...newOperation(3, restart, requester, 0),
      status: "failed",
      reports: [{ messages: [], warnings: [value] }],
      failure: { code: "not-ready", message: `invalid value "${value}"`, hint: value, isRefusal: true },
    },
    {
      ...newOperation(2, restore, requester, 0),
      status: "failed",
      reports: [{ messages: [cause], warnings: [cause] }],
      failure: { code: "restore-failed", message: cause, hint: cause, isRefusal: false },
    },
  ],
  members: [
    fakeMember(1, "a", { role: "primary", findings: [warning("backup", "repository", cause, cause)] }),
    fakeMember(2, "b", {
      dsn: "user=payroll",
      version: "0.11.9",
      held: cause,
      problem: cause,
      pendingSettings: ["work_mem"],
      mismatches: [warning("generation", "b", cause, "")],
      findings: [
        ...["configuration", "settings", "memory", "restart", "resources", "lag", "login", "of-a-newer-node"].map(
          (check) => ({ ...warning("config", "config_file", `work_mem is "${value}"`, value), check }),
        ),
        ...(["compare", "replay", "shutdown", "slots", "streams"] as const).map((check) =>
          warning(check, "payroll", session, session),
        ),
        warning("clock", "a", "the clocks differ", "Run NTP."),
      ],
    }),
  ],
  backups: {
    location,
    stanza: "main",
    jobs: 2,
    overdue: [],
    ended: [],
    lastBackup: { atMs: 1, kind: "full", label: "F", bytes: 1, warnings: [cause] },
    lastVerification: { atMs: 1, node: "b", label: "F", text: cause },
    failures: [
      { kind: "full", atMs: 2, message: cause },
      { kind: "verify", atMs: 2, message: `canceled by ${requester}` },
    ],
    recoverable: null,
    running: null,
  },
} as Parameters<typeof primaryView>[0]);

const { election = assert.fail() } = planted;
const heard = election.heard.map((node) => ({ ...node, gossip: { ...node.gossip, held: cause, waitingFor: cause } }));
const view = { ...planted, election: { ...election, heard } };

const parameters = { work_mem: value };
const slots = { cdc: { type: "logical", database: "payroll", plugin: "pgoutput" } };
const document = { name: "shop", slots, postgresql: { parameters }, nodes: { b: { parameters } } };

async function everything(isConfigured: boolean, headers: Record<string, string> = {}): Promise<string> {
  const writes = {
    isConfigured: () => isConfigured,
    token: async () => (isConfigured ? token : null),
    command: async () => ({ version: 4, document }),
  };
  const app = createApp({ view: () => view, onRequestError: assert.fail, writes });
  let text = "";
  for await (const chunk of (await app.request("/events", { headers })).body ?? []) {
    text += Buffer.from(chunk).toString();
    if (/event: state\n.*\n\n/.test(text)) break;
  }
  for (const path of knownPaths) text += await (await app.request(path, { headers })).text();
  return text;
}

test("an anonymous reader sees the cluster's state, but no login name, repository, parameter or session", async () => {
  for (const isConfigured of [false, true]) {
    const text = await everything(isConfigured);
    for (const secret of [/.{0,80}(ann|lee)\b/, /.{0,80}vault/, /.{0,80}(77MB|work_mem)/, /.{0,80}payroll/])
      assert.equal(secret.exec(text)?.[0], undefined);
    assert.equal(text.includes("0.11.9"), !isConfigured);
    for (const kept of [
      "Promoting node a",
      "by an operator on node a",
      "The switchover was canceled.",
      "lost 2 committed",
      "the clocks differ",
      "restore-failed",
    ])
      assert(text.includes(kept), kept);
    assert.match(text, /the check \\"backup\\" has found a problem/);
    assert.match(text, /"config_version": ?4/);
  }
});

test("an anonymous reader sees which standbys a new primary waits for", () => {
  const waitingFor = "waiting for b to accept writes: its first commit has to reach c";
  assert.equal(anonymousView(primaryView({ waitingFor })).waitingFor, waitingFor);
});

test("a reader with the HTTP token sees them", async () => {
  const text = await everything(true, { Authorization: `Bearer ${token}` });
  for (const secret of [requester, location, value, ...Object.values(events)])
    assert(text.includes(JSON.stringify(secret).slice(1, -1)), secret);
});

test("monitors and load balancers get the same without the token, apart from versions", async () => {
  const writes = { isConfigured: () => true, token: async () => token, command: assert.fail };
  const app = createApp({ view: () => view, onRequestError: assert.fail, writes });
  const read = async (path: string, headers: Record<string, string>) =>
    (await (await app.request(path, { headers })).text())
      .replace(/,?"(server_version|pg_replica|last_seen)":(\{.*?\}|[^,}]+)/g, "")
      .replace(/^.*(version|last_seen|pg_replica_info).*\n|^#.*\n|^\n/gm, (line) => (line.startsWith("{") ? line : ""));
  for (const path of ["/metrics", "/cluster", "/patroni", "/primary", "/history"])
    assert.equal(await read(path, {}), await read(path, { Authorization: `Bearer ${token}` }), path);
});

// The compiler makes half of the next two tests: it rejects the build once a type has a field without a rule.
test("a field that has not been classified does not compile, and reaches no anonymous reader", () => {
  // @ts-expect-error: `added` has no rule.
  const incomplete = fields<{ known: number; added?: string }>({ known: shown });
  assert.deepEqual(incomplete({ known: 1, added: session }), { known: 1 });
  // @ts-expect-error: an object needs a table of its own.
  fields<{ nested: { added: string } }>({ nested: shown });
  // @ts-expect-error: a required field needs a replacement.
  fields<{ required: string }>({ required: hidden });

  const withAddedField = (value: unknown): unknown => {
    if (Array.isArray(value)) return value.map(withAddedField);
    if (typeof value !== "object" || value === null) return value;
    const entries = Object.entries(value).map(([name, inner]) => [name, withAddedField(inner)]);
    return { ...Object.fromEntries(entries), added: session };
  };
  const printable = (shownView: NodeView) =>
    JSON.stringify(shownView, (name, value) => (name === "election" || name === "facts" ? undefined : value));
  assert.equal(printable(anonymousView(withAddedField(view) as NodeView)), printable(anonymousView(view)));
});

test("each field that a feature adds to the view has a rule", () => {
  const added: Record<Exclude<keyof NodeView, keyof CoreView>, true> = {
    backups: true,
    credentials: true,
    differenceCount: true,
    plainPoolers: true,
    poolerKeyCount: true,
    poolers: true,
  };
  const classified = httpFeatures.merge(({ anonymous }) => anonymous);
  assert.deepEqual(Object.keys(classified).sort(), Object.keys(added).sort());
});
