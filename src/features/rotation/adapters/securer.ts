/** The `Securer` of a real node. Tasks change the files, and this class puts the changes into force. */

import { loadCredentials } from "../../../agent/adapters/credentials.js";
import {
  credentialFiles,
  isProvisioned,
  readClusterFacts,
  readSecuring,
} from "../../../agent/adapters/provisioning/files.js";
import type { Provisioning } from "../../../agent/adapters/provisioning/provisioning.js";
import { systemClock } from "../../../agent/adapters/system-clock.js";
import type { RunTask } from "../../../agent/adapters/tasks/protocol.js";
import type { AgentHandle } from "../../../agent/environment.js";
import { CommandError } from "../../../agent/errors.js";
import { waitUntil } from "../../../agent/runtime/clock.js";
import { modeOf } from "../../../agent/runtime/mode.js";
import type { Member } from "../../../control/state/member.js";
import { checkPeerLogin } from "../../../postgres/client/peer-login.js";
import type { LocalServer } from "../../../postgres/types.js";
import { Queue } from "../../../storage/queue.js";
import type { Securer, SecuringStatus } from "../agent/store.js";
import type { SecuredNode } from "../tasks/secured-settings.js";

export class NodeSecurer implements Securer {
  private readonly runTask: RunTask;

  constructor(
    private readonly agent: Pick<AgentHandle, "config" | "state" | "hasServer">,
    private readonly server: Pick<LocalServer, "sql" | "loginRoles" | "parser">,
    private readonly provisioning: Pick<Provisioning, "reload">,
    runTask: RunTask,
  ) {
    // A task that waits for its turn is done sooner than one that starts a second process.
    const queue = new Queue();
    this.runTask = (name, input) => queue.run(() => runTask(name, input, { isInSeries: true }));
  }

  get #node(): SecuredNode {
    const [config, state] = [this.agent.config(), this.agent.state()];
    const self = state?.members.findLast(({ name }) => name === config.nodeId);
    if (!state || self === undefined) throw new Error("it is not a member");
    // The vote-only agent does not have the server's current settings.
    if (modeOf(config).votesOnly) throw new Error("its server is not running");
    return { config, self, clusterId: state.clusterId, isStandbyCluster: state.standby !== undefined };
  }

  async status(): Promise<SecuringStatus> {
    const node = this.#node;
    const noTls = await this.server.parser?.checkSetting("ssl", "on");
    if (noTls) throw new CommandError("cannot-rotate", `cannot secure node "${node.self.name}": ${noTls}`);
    return this.runTask("inspectSecuring", node);
  }

  async generate(): Promise<void> {
    await this.runTask("generateFirstCredentials", this.#node);
  }

  async grant(member: Member, request: string): Promise<string> {
    return this.runTask("grantFirstCredentials", { member, request });
  }

  async obtain(askSource: (request: string) => Promise<string>): Promise<void> {
    const node = this.#node;
    if (isProvisioned(node.config)) return;
    const asked = await this.runTask("requestFirstCredentials", node);
    await this.runTask("storeFirstCredentials", { node, ...asked, answer: await askSource(asked.request) });
  }

  async advance(stage: Parameters<Securer["advance"]>[0]): Promise<string | null> {
    const { agent } = this;
    const usesFiles = (): boolean => isProvisioned(agent.config());
    const isFinished = usesFiles() && (await readSecuring()) === null;
    const dsn = isFinished ? null : await this.runTask("advanceSecuring", { node: this.#node, stage });
    await this.provisioning.reload(true);
    if (!modeOf(agent.config()).hasData) process.kill(process.pid, "SIGHUP");
    if (!(await soon(usesFiles))) return "it has not loaded its new settings; see its log";
    // A reload keeps the previous credentials if a file is unusable, and only logs that.
    await loadCredentials(agent.config());
    await this.provisioning.reload(false);
    if (dsn === null) return null;
    if (stage === "admit") return this.#whyNotAdmitted(dsn);
    const isPublished = await soon(() => this.#node.self.dsn.includes(credentialFiles.passwords));
    return isPublished ? null : "it has not published its new pg_replica.advertise_dsn";
  }

  /** The other nodes must not be given a connection string that does not work. */
  async #whyNotAdmitted(dsn: string): Promise<string | null> {
    // Only a delayed standby gets here without the role.
    if ((await this.server.loginRoles?.read(await this.role())) === undefined) return null;
    const [problem] = await checkPeerLogin(dsn);
    return problem === undefined ? null : `the new login to its server fails: ${problem.cause}`;
  }

  async role(): Promise<string> {
    return (await readClusterFacts()).replicationUser;
  }

  async createRole(): Promise<void> {
    await this.server.sql?.query(await this.runTask("securedRoleSql", this.#node));
  }
}

/** A reload takes a moment. Waiting for it here saves the leader from having the step repeated. */
function soon(isDone: () => boolean): Promise<boolean> {
  return waitUntil(systemClock, isDone, 3000);
}
