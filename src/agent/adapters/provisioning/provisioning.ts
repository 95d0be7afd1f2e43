/** The agent's work on a node after `setup` or `secure`: enrollment, certificate renewal and the peer list. */
import { describeError } from "../../../control/errors.js";
import { writeIncludedSettings } from "../../../postgres/config/settings.js";
import { reloadServer } from "../../../postgres/server/postmaster.js";
import { asksForInvitation } from "../../../transport/invitation.js";
import type { EnrollmentHandler } from "../../../transport/types.js";
import type { AgentHandle, Network } from "../../environment.js";
import { CommandError, describeWithHint } from "../../errors.js";
import type { Provisioner } from "../../requests/host.js";
import { modeOf } from "../../runtime/mode.js";
import type { Scheduler } from "../../runtime/scheduler.js";
import { createToken, enroll, listTokens } from "./enroll.js";
import { isProvisioned } from "./files.js";
import { readInheritedConfig } from "./inherited-config.js";
import { invite } from "./join-secret.js";
import { findRenewal, installCertificate } from "./own-certificate.js";
import { updatedPeerList } from "./peer-list.js";
import { isRenewalDue, renewCertificate, signCertificate } from "./renewal.js";

const tickMs = 5000;
const followSourceEveryMs = 10_000;
const checkRenewalEveryMs = 3_600_000;
/** Anyone can cause a rejection, so they must not be able to fill the log. */
const logRejectionEveryMs = 10_000;

export class Provisioning {
  readonly #agent: AgentHandle;
  readonly #network: Pick<Network, "request">;
  readonly #reloadCredentials: () => Promise<void>;
  #renewal: Promise<string> | null = null;
  /** Kept until provisioning begins, which `secure` can cause in a running agent. */
  #unusedScheduler: Pick<Scheduler, "every"> | null = null;
  #isFollowingSource = false;
  #nextRenewalCheckMs = 0;
  #nextRejectionLogMs = 0;
  #writtenPeers: string | null = null;

  constructor(agent: AgentHandle, network: Pick<Network, "request">, reloadCredentials: () => Promise<void>) {
    this.#agent = agent;
    this.#network = network;
    this.#reloadCredentials = reloadCredentials;
  }

  /** Null if the credentials are the operator's. */
  get provisioner(): Provisioner | null {
    const config = this.#agent.config();
    if (!isProvisioned(config)) return null;
    return {
      createToken: (context, { uses, ttl }) => createToken(context, uses, ttl),
      listTokens,
      enroll: (context, applicant) => enroll(context, config, applicant),
      signCertificate,
      renewCertificate: () => this.renew(),
      inheritedConfig: () => readInheritedConfig(config.server),
    };
  }

  /** Undefined if this node has no credentials to hand out. */
  get enrollmentHandler(): EnrollmentHandler | undefined {
    const config = this.#agent.config();
    if (!isProvisioned(config) || !modeOf(config).hasData) return undefined;
    return async (args, remote, session) => {
      try {
        if (asksForInvitation(args)) return { ok: true, result: await invite(this.#agent, args, session) };
        return { ok: true, result: await this.#agent.command({ kind: "applicant" }, "enroll", args) };
      } catch (error) {
        const isRejection = error instanceof CommandError;
        if (!isRejection || performance.now() >= this.#nextRejectionLogMs) {
          this.#nextRejectionLogMs = performance.now() + logRejectionEveryMs;
          this.#agent.log.warning(`could not enroll the machine at ${remote}: ${describeError(error)}`);
        }
        if (isRejection) return { ok: false, code: error.code, message: error.message, hint: error.hint };
        return { ok: false, code: "internal", message: "could not issue credentials", hint: "See that node's log." };
      }
    };
  }

  /** A data node whose certificate expired while it was down renews it before connecting to anyone. */
  async prepare(): Promise<void> {
    await this.#followSource();
    if (modeOf(this.#agent.config()).hasData) await this.#renewIfDue();
  }

  start(scheduler: Pick<Scheduler, "every">): void {
    this.#unusedScheduler = isProvisioned(this.#agent.config()) ? null : scheduler;
    if (this.#unusedScheduler !== null) return;
    scheduler.every(followSourceEveryMs, () => void this.#followSource());
    scheduler.every(tickMs, () => {
      if (performance.now() >= this.#nextRenewalCheckMs) void this.#renewIfDue();
      this.#updatePeerList().catch((error: unknown) =>
        this.#agent.log.warning(`could not update pg_replica.peers: ${describeError(error)}`),
      );
    });
  }

  /** The certificate or the node's address may have changed. */
  reloaded(): void {
    this.#nextRenewalCheckMs = 0;
    if (this.#unusedScheduler !== null) this.start(this.#unusedScheduler);
  }

  /** Installs a certificate that the operator has renewed in the files that `setup` was given. */
  async #followSource(): Promise<void> {
    const { config, log } = this.#agent;
    if (this.#isFollowingSource || !isProvisioned(config())) return;
    this.#isFollowingSource = true;
    try {
      // The readiness checks report a renewal that cannot be used.
      const renewal = await findRenewal(config()).catch(() => null);
      if (renewal === null) return;
      await installCertificate(renewal);
      await this.reload(true);
    } catch (error) {
      log.warning(`could not install this node's renewed certificate: ${describeError(error)}`);
    } finally {
      this.#isFollowingSource = false;
    }
  }

  async #renewIfDue(): Promise<void> {
    const { config, log } = this.#agent;
    this.#nextRenewalCheckMs = performance.now() + checkRenewalEveryMs;
    try {
      if (isProvisioned(config()) && (await isRenewalDue(config()))) await this.renew();
    } catch (error) {
      log.warning(`could not renew this node's certificate: ${describeWithHint(error)}`);
    }
  }

  /** Resolves when the agent uses the files as they are now, and the server has been told to if asked. */
  async reload(withServer: boolean): Promise<void> {
    await this.#reloadCredentials();
    if (withServer) await this.#reloadServer();
  }

  /** Resolves with the certificate's new expiry time. */
  renew(): Promise<string> {
    const agent = this.#agent;
    this.#renewal ??= renewCertificate(agent.config(), this.#network, agent.state()?.members ?? [])
      .then(async (expires) => {
        agent.log.info(`renewed this node's certificate, which now expires at ${expires}`);
        await this.reload(true);
        return expires;
      })
      .finally(() => {
        this.#renewal = null;
      });
    return this.#renewal;
  }

  async #updatePeerList(): Promise<void> {
    const agent = this.#agent;
    const state = agent.state();
    if (!agent.hasServer || state?.phase.kind !== "steady") return;
    const peers = updatedPeerList(agent.config(), state);
    // A value that was written without effect is overridden elsewhere.
    if (peers === null || peers === this.#writtenPeers || !agent.view().quorum) return;
    this.#writtenPeers = peers;
    writeIncludedSettings({ "pg_replica.peers": peers }, agent.config().server.configFile);
    await this.#reloadServer();
  }

  async #reloadServer(): Promise<void> {
    const { pgdata, postmasterPid } = this.#agent.config().server;
    if (this.#agent.hasServer) await reloadServer(pgdata, postmasterPid);
  }
}
