/** Keeps this node's member record and the cluster-wide settings in the Raft log in step with the local settings. */

import type { AgentConfig } from "../../control/config/agent-config.js";
import { declaredSettings } from "../../control/config/parameters.js";
import { mayEverHaveHad } from "../../control/config/revisions.js";
import { protocolChange, protocols } from "../../control/consensus/protocol.js";
import { parseInheritedList } from "../../control/durability/inherited-list.js";
import { modeDisagreement, objectorsOf, wantedMode } from "../../control/durability/mode.js";
import { isDelayedStandby } from "../../control/membership/delay.js";
import type { CommandBody } from "../../control/state/entries.js";
import type { Member } from "../../control/state/member.js";
import { currentHolder } from "../../control/state/queries.js";
import { type Tags, tagsSchema } from "../../control/state/tags.js";
import { parse } from "../../control/values/schema.js";
import type { ServerObservation } from "../../postgres/observation.js";
import type { Transport } from "../../transport/types.js";
import type { ChangedSettings } from "../config/changed-settings.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import type { NodeContext } from "../context.js";
import type { Network } from "../environment.js";
import type { LeaseKeeper } from "../server/lease.js";
import type { VolumeMonitor } from "../server/volumes.js";
import { describeSelf, founderId, holdsPassword, type Identity, serverMajor } from "./bootstrap.js";

export interface MemberKeeperOptions extends NodeContext {
  readonly identity: Identity;
  readonly network: Pick<Network, "hostname">;
  readonly driver: Pick<RaftDriver, "state" | "status">;
  readonly transport: Pick<Transport, "connected" | "spoken">;
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly changed: Pick<ChangedSettings, "has" | "hasUnsavedChange" | "takenOver" | "objectors" | "noteObjectors">;
  readonly lease: Pick<LeaseKeeper, "settlement">;
  readonly serverStatus?: {
    readonly observation: Partial<Pick<ServerObservation, "replayDelayMs" | "synchronousStandbyNames">> | null;
  };
  readonly volumes?: Pick<VolumeMonitor, "needsTags">;
}

export class MemberKeeper {
  readonly #options: MemberKeeperOptions;
  #submitting = false;
  #logged: string | null = null;
  #loggedLeaseMs = 0;
  #isPasswordWarningLogged = false;
  /** The last recovery_min_apply_delay that the server reported. */
  #delayMs: number | undefined;

  constructor(options: MemberKeeperOptions) {
    this.#options = options;
  }

  /** Announces a changed address, DSN or tag; also proposes the cluster's first entry on the node that made it. */
  keepRecord(): void {
    const { driver, identity } = this.#options;
    const { meta } = identity;
    const { state } = driver;
    const config = this.#options.config();
    const wanted = describeSelf(config, meta.incarnation, this.#options.network.hostname());
    this.#warnOfPassword(config);
    if (state.clusterId === "") {
      if (meta.raftId !== founderId || driver.status().role !== "leader") return;
      this.#submit({
        type: "bootstrap",
        clusterId: meta.clusterId,
        systemIdentifier: config.server.systemIdentifier,
        serverMajor: serverMajor(config.server.versionNum),
        leaseMs: config.failoverTimeoutMs,
        member: wanted,
        protocol: protocols.newest,
        mode: config.synchronous,
        ...(identity.upstream && { upstream: identity.upstream }),
      });
      return;
    }
    const known = state.members.find((member) => member.id === meta.raftId);
    if (known === undefined) return;
    // The maintenance flag is set by an operator and does not come from this node's settings.
    const { maintenance: _, ...own } = known;
    const tags = {
      ...wanted.tags,
      ...(!wanted.tags.nofailover && this.#delayTags(known)),
      ...(this.#options.volumes?.needsTags && { nofailover: true, noloadbalance: true }),
    };
    const member = { ...wanted, id: meta.raftId, tags: parse(tagsSchema, tags) };
    if (JSON.stringify(sorted(member)) !== JSON.stringify(sorted(own))) this.#submit({ type: "updateMember", member });
  }

  /** On the Raft leader, moves the cluster to the newest peer protocol once every member speaks it. */
  keepProtocol(): void {
    const { driver, transport, selfId, readBarrier } = this.#options;
    const { role, config } = driver.status();
    if (role !== "leader" || !readBarrier.caughtUp || driver.state.clusterId === "") return;
    const change = protocolChange(driver.state, config, (id) => {
      if (id === selfId) return protocols.newest;
      // A member that is down may return with the earlier release.
      return transport.connected().includes(id) ? transport.spoken().get(id) : undefined;
    });
    if (change !== null) this.#submit(change);
  }

  #delayTags(known: Member): Partial<Tags> {
    const { serverStatus, driver } = this.#options;
    this.#delayMs = serverStatus?.observation?.replayDelayMs ?? this.#delayMs;
    // Until the server answers, the record stands.
    const delayMs = this.#delayMs ?? Number(known.tags.delayed === true);
    return isDelayedStandby(driver.state, known.id, delayMs) ? { nofailover: true, delayed: true } : {};
  }

  #warnOfPassword(config: AgentConfig): void {
    const holds = holdsPassword(config);
    if (holds && !this.#isPasswordWarningLogged) {
      this.#options.log.warning(
        "pg_replica.advertise_dsn contains a password, which is not sent to the other nodes; use passfile=FILE with a file that exists on every node",
      );
    }
    this.#isPasswordWarningLogged = holds;
  }

  /** Proposes settings that are made on one node but apply to the whole cluster. */
  keepSettings(): void {
    if (!this.#options.readBarrier.caughtUp || this.#options.changed.hasUnsavedChange) return;
    this.#keepInheritedRules();
    this.#keepMode();
    this.#keepLease();
  }

  /**
   * Gives an adopted cluster the quorum rules that its list of synchronous standbys implied. PostgreSQL never lets such a primary
   * commit alone. Another change of the configuration can come first, but rules that an operator has removed must not return.
   */
  #keepInheritedRules(): void {
    const { driver, selfId, serverStatus } = this.#options;
    const { clusterId, config } = driver.state;
    const isProposer = selfId === founderId || selfId === currentHolder(driver.state);
    if (!isProposer || clusterId === "" || mayEverHaveHad(config, ({ quorum }) => quorum)) return;
    const acks = parseInheritedList(serverStatus?.observation?.synchronousStandbyNames ?? "")?.acks;
    if (acks === undefined) return;
    const document = { ...config?.document, quorum: { ...(acks > 1 && { acks }), strict: true } };
    const summary = "quorum rules from synchronous_standby_names";
    this.#submit({ type: "configure", base: config?.version ?? 0, document, summary });
  }

  /** Proposes only a changed value, so that nodes with the old setting do not undo it at the next failover. */
  #keepLease(): void {
    const { config, changed, driver, lease, log } = this.#options;
    const { state } = driver;
    const settlement = lease.settlement(state);
    if (settlement !== null) this.#submit(settlement);
    const wantedMs = config().failoverTimeoutMs;
    const { leaseMs } = declaredSettings(state.config?.document);
    if (leaseMs !== undefined) {
      changed.takenOver("failoverTimeoutMs");
      const isProposer =
        (state.standby?.leader ?? currentHolder(state)) === this.#options.selfId || driver.status().role === "leader";
      if (isProposer && leaseMs !== state.leaseMs) this.#submit({ type: "settings", leaseMs });
    } else if (state.clusterId === "" || state.leaseMs === wantedMs) {
      changed.takenOver("failoverTimeoutMs");
      this.#loggedLeaseMs = 0;
    } else if (changed.has("failoverTimeoutMs")) {
      this.#submit({ type: "settings", leaseMs: wantedMs }, () => {
        if (config().failoverTimeoutMs === wantedMs) changed.takenOver("failoverTimeoutMs");
      });
    } else if (this.#loggedLeaseMs !== state.leaseMs) {
      this.#loggedLeaseMs = state.leaseMs;
      log.warning(
        `pg_replica.failover_timeout_ms is ${wantedMs} ms here, but ${state.leaseMs} ms in the cluster, whose value applies. Set it to the cluster's value, or change it and reload to change it for all nodes`,
      );
    }
  }

  /** The primary proposes its configured mode. Other nodes only log a mismatch. */
  #keepMode(): void {
    const { changed, driver, identity, gossip, log } = this.#options;
    const selfId = identity.meta.raftId;
    const { state } = driver;
    const { synchronous: configured, isModeSet: isSet = false } = this.#options.config();
    const declared = declaredSettings(state.config?.document).mode;
    if (state.durability.mode === (declared ?? configured)) changed.takenOver("synchronous");
    const isChanged = changed.has("synchronous");
    const { objectors } = changed;
    const input = { state, selfId, configured, isSet, isChanged, objectors, gossip, now: this.#options.clock.now() };
    changed.noteObjectors(objectorsOf(input));
    const mode = wantedMode(input);
    if (mode !== null) this.#submit({ type: "durabilityMode", mode });
    const disagreement = modeDisagreement(input);
    if (disagreement !== null && disagreement !== this.#logged) log.warning(disagreement);
    this.#logged = disagreement;
  }

  /** Drops the command if another is pending. Callers retry. */
  #submit(command: CommandBody, accepted: () => void = () => undefined): void {
    if (this.#submitting) return;
    this.#submitting = true;
    this.#options
      .submit(command)
      .then((outcome) => {
        if (outcome.ok) accepted();
        else this.#options.log.warning(`${command.type} was not accepted: ${outcome.message}`);
      })
      .finally(() => {
        this.#submitting = false;
      });
  }
}

function sorted(record: object): unknown {
  return Object.fromEntries(Object.entries(record).sort(([a], [b]) => (a < b ? -1 : 1)));
}
