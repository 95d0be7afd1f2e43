// Accidents that leave the running cluster alone, and get in the way of the promotion or of the old primary's return.

import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { compareTokens, parseToken } from "../../src/control/values/token.js";
import { readFileIfThere } from "../../src/storage/durable-file.js";
import { Authority } from "../certificates.js";
import { own } from "../harness/installation.js";
import { waitFor } from "../harness/wait.js";
import { muteness } from "../lab/cuts.js";
import { signal } from "../signal.js";
import { names } from "../support/checks.js";
import { freeze } from "../support/freeze.js";
import type { Accident, Scene } from "./accidents.js";
import { rollOut } from "./file-edits.js";
import { waitForProcesses } from "./processes.js";

/** The operator installs a certificate, and rejects the nodes' logins without TLS. */
export async function tlsOnly({ cluster }: Scene): Promise<Accident> {
  const authority = new Authority();
  const certified = authority.issue();
  authority.close();
  const files = (["cert", "key"] as const).map((part) => {
    const path = join(cluster.directory, `server.${part}`);
    writeFileSync(path, certified[part], { mode: 0o600 });
    own(path);
    return `ssl_${part}_file = '${path}'`;
  });
  const rules = cluster.nodes.map(({ address }) => `hostnossl all,replication all ${address}/32 reject`);
  const disableTls = rollOut(cluster.nodes, "postgresql.conf", ["ssl = on", ...files]);
  const admitPlain = rollOut(cluster.nodes, "pg_hba.conf", rules);
  return {
    description: "pg_hba.conf admits the other nodes only with TLS",
    undo: () => {
      admitPlain();
      disableTls();
    },
  };
}

const vetoes = 2;

/** A fencing script fails on every node. No node may open until it succeeds again, so this accident ends by itself. */
export async function promotionVetoed({ cluster, operator }: Scene): Promise<Accident> {
  const [script, veto, calls] = ["sh", "veto", "calls"].map((end) => join(cluster.directory, `hook.${end}`)) as [
    string,
    string,
    string,
  ];
  writeFileSync(script, `test -e ${veto} || exit 0\necho "$PG_REPLICA_TOKEN" >> ${calls}\nexit 1\n`);
  writeFileSync(veto, "");
  rmSync(calls, { force: true });
  const undo = rollOut(cluster.nodes, "postgresql.conf", [`pg_replica.pre_promote = 'sh ${script}'`]);
  for (const node of cluster.nodes) {
    const isSet = "SELECT WHERE current_setting('pg_replica.pre_promote') <> ''";
    await waitFor(`${node.name} to load the hook`, async () => (await operator.query(node, isSet)).length > 0);
  }
  const vetoed = () => (readFileIfThere(calls) ?? "").split("\n").filter((token) => token !== "");
  const expectClosed = async () => {
    await waitFor(`${vetoes} vetoes`, () => vetoed().length >= vetoes || `${vetoed().length} so far`);
    const first = parseToken(vetoed()[0] ?? "");
    for (const node of cluster.nodes) {
      const self = (await node.view().catch(() => null))?.self;
      const hasOpened = self?.writable === true && self.token !== null && compareTokens(self.token, first) >= 0;
      assert(!hasOpened, `${node.name} opened although its pre_promote hook fails`);
    }
  };
  return {
    description: `pre_promote fails ${vetoes} times`,
    duringFailover: () => expectClosed().finally(() => rmSync(veto)),
    undo,
  };
}

/** Round trips between the nodes take 160 ms, or 16% of a shorter lease than 1 s. Up to a quarter is supported. */
export async function wanLatency({ cluster, lab, leaseMs }: Scene): Promise<Accident> {
  if (lab === null) throw new Error("wanLatency needs network namespaces");
  const delayMs = Math.min(0.08 * leaseMs, 80);
  const ways = names(cluster).flatMap((name) => muteness(name, names(cluster)));
  return {
    description: `round trips between the nodes take ${2 * delayMs} ms`,
    undo: await lab.network.worsen(ways, { loss: 0, delayMs }),
  };
}

/** The primary's last WAL reaches no standby, so that it has to be rewound in spite of the other accidents. */
export async function unsentWal({ cluster }: Scene): Promise<Accident> {
  const primary = await cluster.waitForPrimary(names(cluster));
  const senders = await waitForProcesses(primary, "walsender", cluster.nodes.length - 1);
  for (const pid of senders) freeze(pid);
  return {
    description: `${senders.length} WAL senders freeze until the crash`,
    duringFailover: async () => {
      // The crash comes first. A postmaster cannot restart while its frozen children hold the shared memory.
      await nextTurn();
      for (const pid of senders) signal(pid, "SIGKILL");
    },
  };
}
