// The journals, notes and records that every release has left on a node. test/stored/node.mjs has their values.
import "../../support/features.js";
import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import {
  credentialFiles,
  readClusterFacts,
  readManualNode,
  readSecuring,
} from "../../../src/agent/adapters/provisioning/files.js";
import { systemStore } from "../../../src/agent/adapters/system-store.js";
import { readVoteOnlyConfig } from "../../../src/agent/adapters/vote-only-config.js";
import { ChangedSettings } from "../../../src/agent/config/changed-settings.js";
import { Staging, type StagingOptions } from "../../../src/agent/generation/staging.js";
import { RestartInPlace, type RestartInPlaceOptions } from "../../../src/agent/server/restart-in-place.js";
import { RestartSchedule, type RestartScheduleOptions } from "../../../src/agent/server/restart-schedule.js";
import { recordedPeers, recordVariables } from "../../../src/cli/container/creation-variables.js";
import type { Container } from "../../../src/cli/container/environment.js";
import { isFromOtherCluster, type KubernetesIdentity } from "../../../src/cli/container/kubernetes-origin.js";
import { readDeparture } from "../../../src/cli/leave/departure.js";
import type { SetupFlags } from "../../../src/cli/setup/flags.js";
import {
  inheritedEnvironmentFile,
  nodeEnvironmentFile,
  type Plan,
  parseEnvironment,
  readPlan,
} from "../../../src/cli/setup/layout.js";
import { withPatroni } from "../../../src/cli/setup/patroni-move.js";
import type { AgentConfig } from "../../../src/control/config/agent-config.js";
import { originsFile, parseOrigins } from "../../../src/control/retention/origins.js";
import { upstreamSchema } from "../../../src/control/state/standby.js";
import { parse } from "../../../src/control/values/schema.js";
import { comparisonAccess } from "../../../src/features/compare/adapters/access.js";
import { CredentialFiles } from "../../../src/features/rotation/adapters/credential-files.js";
import { undoUpgrade } from "../../../src/features/upgrade/tasks/journal.js";
import { Workspace } from "../../../src/features/upgrade/tasks/workspace.js";
import { wasPostponed, without } from "../../../src/lifecycle/record.js";
import { StartFallback } from "../../../src/postgres/cluster-config/fallback.js";
import { readOriginals } from "../../../src/postgres/directory/originals.js";
import { retiredDirectory } from "../../../src/postgres/directory/places.js";
import { swapData } from "../../../src/postgres/generation/swap.js";
import { readSavedNode } from "../../../src/postgres/prepare/saved-node.js";
import * as rejoin from "../../../src/postgres/prepare/state.js";
import { upstreamFile } from "../../../src/postgres/standby-cluster/input.js";
import { readTablespaceRecords } from "../../../src/postgres/volumes/records.js";
import {
  checkDivergedWal,
  checkUnkeptWal,
  DivergedWal,
  expiringCopies,
} from "../../../src/postgres/wal/diverged-wal.js";
import { readRelaxedToken } from "../../../src/postgres/wal/lost-commits.js";
import { migrateNode, readSuperseded } from "../../../src/storage/index.js";
import { readLifecycle, updateLifecycle } from "../../../src/storage/lifecycle-file.js";
import { readTextSync } from "../../../src/storage/limited-read.js";
import { readLocation } from "../../../src/storage/location.js";
import { ownEntries } from "../../../src/storage/own-entries.js";
import { isNotedAsRemoved } from "../../../src/storage/removal.js";
import { isSuccessor } from "../../../src/transport/endorsement.js";
import { isOwnAuthority } from "../../../src/transport/pki.js";
import { SteppedClock } from "../agent/stepped-clock.js";
import { assertKeeps, redirectFixedPaths, testSample } from "./samples.js";

type Given = Readonly<Record<string, object | undefined>>;

const stateDirOf = (...pgdata: string[]) => join(...pgdata, "pg_replica");
const migrate = (pgdata: string) =>
  migrateNode({ stateDir: stateDirOf(pgdata), pgdata, configFile: join(pgdata, "postgresql.conf") });
const textOf = (...path: string[]) => readFileSync(join(...path), "utf8");

/** What the agent's components need to load their files. A warning would mean that one has ignored its file. */
function agentOn(config: AgentConfig) {
  const log = { warning: assert.fail } as unknown as StagingOptions["log"];
  return { store: systemStore(config), config: () => config, clock: new SteppedClock(), log };
}

testSample<Given>(
  "an unfinished rejoin keeps its request and progress",
  { sample: "rejoin", since: "0.1.0" },
  async ({ root, given }) => {
    for (const name of readdirSync(root)) await migrate(join(root, name));
    for (const [phase, journal] of Object.entries(given.journals!))
      assert.deepEqual(readLifecycle(stateDirOf(root, phase)).journal, { ...journal, kind: "rejoin" });
    const dir = stateDirOf(root, "rewind");
    assert.deepEqual(readLifecycle(dir).order, given.intent);
    assert.deepEqual(readLifecycle(dir).layout, given.layout);
    assert.deepEqual(rejoin.readRewindRecord(dir), given.record);
    assert.equal(wasPostponed(readLifecycle(dir), "2.40", "unclean"), given.record !== null);
    for (const ending of ["given-up", "unchanged", "complete"])
      assert.deepEqual(readLifecycle(stateDirOf(root, ending)).outcome, { ending, token: "2.40", unfinished: "2.30" });
  },
);

testSample<{ lasting: string; expiring: string }>(
  "copies of diverged WAL keep their lifetime, and a failed one is still reported",
  { sample: "divergedWal", since: "0.10.0" },
  async ({ root, given }) => {
    const dir = stateDirOf(root);
    assert.deepEqual(expiringCopies(dir), [given.expiring]);
    assert.deepEqual(await new DivergedWal(dir, { maxAgeMs: 0, maxBytes: 0 }).prune(), [given.expiring]);
    assert.equal(textOf(given.lasting, "000000030000000000000003"), "the segment\n");
    assertKeeps(await checkDivergedWal(dir), [{ check: "loss" }]);
    const [unkept] = await checkUnkeptWal(dir, "2.40", "a");
    assert.match(unkept?.problem ?? "", /past 0\/3000300: the disk has failed$/);
  },
);

testSample(
  "an unfinished clone keeps its phase until it ends",
  { sample: "clone", since: "0.1.0" },
  async ({ root }) => {
    for (const phase of ["copy", "move-in"]) {
      await migrate(join(root, phase));
      assert.equal(rejoin.readClonePhase(join(root, phase)), phase);
      await updateLifecycle(stateDirOf(root, phase), (record) => without(record, "journal"));
      assert.deepEqual(readdirSync(stateDirOf(root, phase)), []);
    }
  },
);

testSample<{ endLsn: string }>(
  "an interrupted swap is finished",
  { sample: "swap", since: "0.4.0" },
  async ({ root, given }) => {
    for (const pgdata of [join(root, "out"), join(root, "in")]) {
      await migrate(pgdata);
      assert.equal(existsSync(join(pgdata, "PG_VERSION")), false);
      assert.equal(await swapData({ pgdata, stateDir: stateDirOf(pgdata), endLsn: given.endLsn }), true);
      for (const file of ["base/data", "global/data"]) {
        assert.equal(textOf(pgdata, file), "# new\n");
        assert.equal(textOf(retiredDirectory(pgdata), file), "# old\n");
      }
      assert.equal(textOf(pgdata, "PG_VERSION"), "15\n");
      assert.equal(readLifecycle(stateDirOf(pgdata)).journal, undefined);
    }
  },
);

testSample<Given>(
  "an interrupted major upgrade is undone",
  { sample: "majorUpgrade", since: "0.4.0" },
  async ({ root, given }) => {
    const staging = new Staging(agentOn({ stateDir: stateDirOf(root) } as AgentConfig) as unknown as StagingOptions);
    await staging.load();
    assert.equal(staging.stagedFor, 4);
    const space = new Workspace(root);
    assertKeeps(space.readSpec(), given.spec);
    await undoUpgrade(root);
    assert.equal(textOf(root, "postmaster.opts"), "the last start\n");
    assert.equal(existsSync(space.root), false);
  },
);

const notes = (since: string) => ({ sample: "notes", since });

testSample<Given>(
  "the notes in and beside a data directory keep their values",
  notes("0.1.0"),
  async ({ root, given, isSince }) => {
    const [pgdata, dir] = [join(root, "data"), stateDirOf(root, "data")];
    assert.deepEqual(ownEntries(dir), readdirSync(dir));
    await migrate(pgdata);
    const config = await readVoteOnlyConfig(dir, "rejoin");
    const agent = agentOn(config);
    assertKeeps(config, given.config);
    assert.equal(await readSuperseded(dir), "node b has replaced the cluster");
    const changed = new ChangedSettings(config, agent.log);
    await changed.resume(agent.store, () => "run-1");
    await changed.saved;
    assert.deepEqual([changed.has("synchronous"), changed.has("failoverTimeoutMs")], [true, false]);
    if (!isSince("0.3.0")) return;

    const schedule = new RestartSchedule(agent as unknown as RestartScheduleOptions, () =>
      assert.fail("it is not due"),
    );
    await schedule.load();
    assert.deepEqual(schedule.current, given.schedule);
    const restart = new RestartInPlace(agent as unknown as RestartInPlaceOptions);
    await restart.load(readLifecycle(dir));
    assert.equal(restart.isPlanned, true);
    assert.deepEqual(parse(upstreamSchema, JSON.parse(textOf(dir, upstreamFile))), given.upstream);
    assert.deepEqual([...parseOrigins(textOf(dir, originsFile))], given.origins);
    // Two starts with the new parameter have failed, so the third takes it back.
    assert.deepEqual(await new StartFallback(join(pgdata, "postgresql.conf")).starting(), ["shared_buffers"]);
    if (!isSince("0.4.0")) return;

    assert.deepEqual(await readTablespaceRecords(dir), given.volumes);
    assert.deepEqual(readSavedNode(pgdata), { ...given.savedNode, file: `${pgdata}.node` });
    if (!isSince("0.5.0")) return;

    assert.equal(isNotedAsRemoved(dir), true);
    assert.deepEqual(recordedPeers(pgdata), ["b"]);
    const container = { plan: { pgdata, nodeId: "a" }, peers: [{ name: "b" }] } as unknown as Container;
    assert.deepEqual(recordVariables(container, { POSTGRES_PASSWORD: "example" }), []);
    if (!isSince("0.6.0")) return;

    assert.deepEqual(await readLocation(dir), given.location);
    assert.deepEqual(readOriginals(pgdata), [given.original]);
    if (!isSince("0.7.0")) return;

    assert.deepEqual(readDeparture(pgdata), given.departure);
    assert.deepEqual(await comparisonAccess(() => config).loadRecord(), given.differences);
    if (!isSince("0.10.0")) return;

    assert.equal(config.isModeSet, true);
    assert.deepEqual(changed.objectors, [2]);
    assert.deepEqual(await readRelaxedToken(dir), given.relaxed);
    const identity = given.kubernetes as KubernetesIdentity;
    assert.equal(isFromOtherCluster(pgdata, { ...identity, name: "another" }), false);
    assert.equal(isFromOtherCluster(pgdata, { ...identity, account: "another" }), false);
    assert.equal(isFromOtherCluster(pgdata, { name: "another", account: "another" }), true);
  },
);

testSample<Given>("the records of setup keep their values", { sample: "setup", since: "0.3.0" }, async (sample) => {
  redirectFixedPaths(sample);
  assert.deepEqual(readPlan(), sample.given.plan);
  assert.deepEqual(parseEnvironment(readTextSync(nodeEnvironmentFile)), sample.given.environment);
  assert.deepEqual(await readClusterFacts(), sample.given.facts);
  assert.equal(isOwnAuthority(new X509Certificate(readTextSync(credentialFiles.ca))), true);
});

testSample<{ plan: Plan; variables: object }>(
  "an interrupted move from Patroni continues from its record, without a running Patroni",
  { sample: "patroniMove", since: "0.10.0" },
  async (sample) => {
    const { plan, variables } = sample.given;
    redirectFixedPaths(sample);
    assert.deepEqual(readPlan(), plan);
    assert.equal(plan.patroni?.isPaused, true);
    assertKeeps(await withPatroni({} as SetupFlags, null, readPlan()), {
      set: plan.set,
      move: { patroni: plan.patroni },
    });
    assert.deepEqual(parseEnvironment(readTextSync(inheritedEnvironmentFile)), variables);
  },
);

testSample<{ formerCa: string }>(
  "a CA's endorsements lead to it over two rotations",
  { sample: "setup", since: "0.9.0" },
  ({ root, given }) => {
    const [former, present] = [
      new X509Certificate(given.formerCa),
      new X509Certificate(textOf(root, credentialFiles.ca)),
    ];
    assert.equal(isSuccessor(present, [former]), true);
    assert.equal(isSuccessor(former, [present]), false);
  },
);

testSample<Given>(
  "an unfinished rotation keeps its credentials",
  { sample: "rotation", since: "0.4.0" },
  async (sample) => {
    redirectFixedPaths(sample);
    // Reading needs no agent or server.
    const store = new CredentialFiles(...([] as unknown as ConstructorParameters<typeof CredentialFiles>));
    assert.deepEqual(await store.readSecrets(), sample.given.secrets);
    assert.deepEqual(await store.readStaged(), sample.given.staged);
    if (!sample.isSince("0.5.0")) return;
    assert.deepEqual(await readSecuring(), sample.given.securing);
    assert.deepEqual(readManualNode(), sample.given.node);
  },
);
