// A login name, a repository and a parameter are planted wherever the view can have them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { newOperation } from "../../../src/control/operations/progress.js";
import { warning } from "../../../src/control/values/findings.js";
import { planClusterRestore } from "../../../src/features/restore/state/operation.js";
import { knownPaths } from "../../../src/http/reads.js";
import { createApp } from "./app.js";
import { fakeMember, primaryView } from "./fake-view.js";

const [login, location, value] = ["ann lee", "s3://vault/shop", "77MB"];
const requester = `${login} on node a`;
const cause = `could not read ${location}`;
const token = "0123456789abcdef0123456789abcdef";

const backup = { label: "F", kind: "full", timeline: 2, startLsn: "0/1", stopLsn: "0/2", stoppedAtMs: 0 } as const;
const restore = planClusterRestore({
  node: "b",
  primary: "a",
  timeoutMs: 1000,
  source: { backup, stop: { kind: "latest" }, timeline: 2 },
} as Parameters<typeof planClusterRestore>[0]);
const step = { action: "restart", node: "b", text: "restart b" } as const;
const restart = { kind: "rollingRestart", primary: "a", timeoutMs: 1000, steps: [step, step] } as const;

const events = {
  setRepository: `Backups were set up in ${location}.`,
  failBackupJob: `The full backup did not complete: canceled by ${requester}.`,
  startOperation: `Operation 1 (rolling restart) was started by ${requester}.`,
  completeStep: `Operation 1 (rolling restart) was canceled at step 2 of 2 (restart b) by ${requester}.`,
  abortOperation: `Operation 2 (restore) failed at step 2 of 6 (restore): ${cause}.`,
  dismissRotation: `The warnings about the credentials were dismissed by ${requester}.`,
  notice: `Node b disabled line 3 of "postgresql.conf" because it blocked a reload (invalid value "${value}").`,
  promote: "Promoting node a.",
};

const view = primaryView({
  configVersion: 4,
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
      reports: [{ messages: [`confirmed by ${requester}`], warnings: [] }],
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
      findings: [
        ...["configuration", "settings", "memory", "restart", "resources", "lag", "login", "of-a-newer-node"].map(
          (check) => ({ ...warning("config", "config_file", `work_mem is "${value}"`, value), check }),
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

const parameters = { work_mem: value };
const document = { name: "shop", postgresql: { parameters }, nodes: { b: { parameters } } };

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

test("an anonymous reader sees the cluster's state, but no login name, repository or parameter", async () => {
  for (const isConfigured of [false, true]) {
    const text = await everything(isConfigured);
    for (const planted of [/.{0,80}(ann|lee)\b/, /.{0,80}vault/, /.{0,80}(77MB|work_mem)/])
      assert.equal(planted.exec(text)?.[0], undefined);
    for (const kept of ["Promoting node a", "by an operator on node a", "the clocks differ", "restore-failed"])
      assert(text.includes(kept), kept);
    assert.match(text, /the check \\"backup\\" has found a problem/);
    assert.match(text, /"config_version": ?4/);
  }
});

test("a reader with the HTTP token sees them", async () => {
  const text = await everything(true, { Authorization: `Bearer ${token}` });
  for (const planted of [requester, location, value, ...Object.values(events).slice(0, 6)])
    assert(text.includes(planted), planted);
});

test("anonymous metrics count the same findings, so an alert on a failing archive still fires", async () => {
  const writes = { isConfigured: () => true, token: async () => token, command: assert.fail };
  const app = createApp({ view: () => view, onRequestError: assert.fail, writes });
  const findings = async (headers: Record<string, string>) =>
    (await (await app.request("/metrics", { headers })).text()).match(/^pg_replica_findings\{.*/gm);
  assert.deepEqual(await findings({}), await findings({ Authorization: `Bearer ${token}` }));
});
