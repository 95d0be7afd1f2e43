/**
 * Members always share credentials, new ones reach only members, and a finished rotation leaves no old one.
 * Checks invariant rotation-keeps-members.
 */

import { activeOperation } from "../../../src/control/operations/progress.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import { type SecuringStage, securingStages } from "../../../src/features/rotation/state/operation.js";
import { activeRotation } from "../../../src/features/rotation/state/rotation.js";
import { Violation } from "../../engine/violation.js";
import type { AgentHost } from "../../world/agent/host.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { type CredentialFiles, secretMark, securedRole, verifierOf } from "../../world/cluster/credentials.js";
import type { CommitPromise } from "../promise/commits.js";

export class CredentialChecks {
  readonly #cluster: Cluster;
  #checkedVersion = 0;
  /** What each machine had when the newest operation started. */
  #before: readonly CredentialFiles[] = [];
  readonly #commits: Pick<CommitPromise, "isBeyondRecovery">;
  /** The replication role is a commit like any other, and goes with its last copy. */
  #isRoleLost = false;

  constructor(cluster: Cluster, commits: Pick<CommitPromise, "isBeyondRecovery">) {
    this.#cluster = cluster;
    this.#commits = commits;
  }

  get #hosts(): AgentHost[] {
    return this.#cluster.truth.members.flatMap(({ id }) => this.#cluster.servers[id] ?? []);
  }

  /** Any process may restart at any time, so the files count as well as what is loaded. */
  check(): void {
    const { credentials: model } = this.#cluster;
    if (model.version === this.#checkedVersion) return;
    this.#checkedVersion = model.version;
    const sides = this.#hosts.flatMap((host) => [
      { host, isAgent: true, files: model.files(host.id) },
      { host, isAgent: true, files: model.loadedBy("agent", host) },
      { host, isAgent: false, files: model.loadedBy("server", host) },
    ]);
    for (const { host: from, isAgent: dials, files: own } of sides) {
      for (const { host: to, isAgent: listens, files: other } of sides) {
        if (own === null || other === null || from === to) continue;
        const rejected = [
          dials && listens && !other.secrets.includes(own.secrets[0] ?? "") && "secret",
          dials && listens && !isChannelAccepted(own, other) && "kind of connection",
          !other.authorities.includes(own.issuer) && "certificate",
          listens && other.peerKeys?.includes(`key ${from.id}`) === false && "key",
        ].find(Boolean);
        if (rejected) throw new Violation("cut-off", `node ${to.id} would reject the ${rejected} of node ${from.id}`);
      }
    }
  }

  committed(command: Command, before: ControlState): void {
    const { credentials: model, knobs } = this.#cluster;
    if (!knobs.rotates) return;
    if (JSON.stringify(command).includes(secretMark)) throw new Violation("leak", `${command.type} contains a secret`);
    if (command.type === "startOperation") this.#before = this.#hosts.map(({ id }) => model.files(id));
    const step = command.type === "rotationProgress" ? activeRotation(before)?.step : undefined;
    const lacksRole = this.#hosts.find(
      (host) =>
        host.phase === "primary" && hasReached(model.files(host.id), "connect") && !model.hasRole(host, securedRole),
    );
    this.#isRoleLost ||= model.recordsOf(securedRole).some((record) => this.#commits.isBeyondRecovery(record));
    if (lacksRole && !this.#isRoleLost)
      throw new Violation("cut-off", `primary ${lacksRole.id} advertises a role that it does not have`);
    if (step?.action === "secure") return;
    // A cancellation lifts the restriction, but this entry is refused after one.
    for (const host of step === undefined ? [] : this.#hosts) {
      const files = model.files(host.id);
      const agent = model.loadedBy("agent", host) ?? files;
      if (agent.peerKeys === null)
        throw new Violation("unrestricted", `node ${host.id} admits strangers during a rotation`);
      if (step?.action === "drop" && this.#keepsOld(host, step.credential, [files, agent]))
        throw new Violation("old-credential", `node ${host.id} still accepts an old ${step.credential}`);
    }
  }

  #keepsOld(host: AgentHost, credential: string, copies: readonly CredentialFiles[]): boolean {
    const { credentials: model } = this.#cluster;
    const before = this.#before;
    if (credential === "secret")
      return copies.some(
        ({ secrets }) => secrets.length > 1 || before.some((old) => old.secrets.includes(secrets[0] ?? "")),
      );
    if (credential === "ca") {
      const server = model.loadedBy("server", host);
      return [...copies, ...(server ? [server] : [])].some(
        ({ authorities }) => authorities.length > 1 || authorities[0] === "CA 0",
      );
    }
    // A server that is being rewound or re-cloned accepts nobody.
    if (host.absent || host.rejoin !== null) return false;
    // A bad disk can take the new password from a node after the rotation has seen it there.
    if (host.lostRecords !== null) return false;
    // A rotation does not wait for a delayed standby, but must name it in a warning.
    const warnings = activeOperation(this.#cluster.truth)?.reports.flatMap((report) => report.warnings) ?? [];
    if (warnings.some((text) => text.startsWith(`node "n${host.id}" accepts the old password`))) return false;
    const whole = { branch: host.branch, replayed: host.written };
    return (activeRotation(this.#cluster.truth)?.plan.roles ?? []).some((role) =>
      before.some(({ passwords }) => verifierOf(passwords[role] ?? "") === model.loginOn(whole, role).verifier),
    );
  }

  whyNotRecovered(): string | null {
    const { credentials: model } = this.#cluster;
    const host = this.#hosts.find((one) => model.files(one.id).peerKeys ?? model.loadedBy("agent", one)?.peerKeys);
    return host === undefined ? null : `node ${host.id} still admits only the nodes of a rotation`;
  }
}

function hasReached({ secured }: CredentialFiles, stage: SecuringStage): boolean {
  return secured !== undefined && secured.stage >= securingStages.indexOf(stage);
}

function isChannelAccepted(dialer: CredentialFiles, listener: CredentialFiles): boolean {
  if (!hasReached(dialer, "use")) return !hasReached(listener, "require");
  return hasReached(listener, "accept") && listener.secured?.ca === dialer.secured?.ca;
}
