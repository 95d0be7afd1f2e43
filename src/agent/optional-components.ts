/**
 * The components that neither the lease nor a failover needs. The core calls them only through these handles, so that an
 * exception suspends the component instead of ending the agent. Features have their own, in running-features.ts.
 */

import type { Finding } from "../control/values/findings.js";
import { blamesOthers } from "../control/values/node-facts.js";
import type { AttachedServer } from "./attached-server.js";
import type { ScheduledSwitchovers } from "./commands/schedule.js";
import type { OperationRunner } from "./operations/runner.js";
import type { Reachability } from "./peers/reachability.js";
import type { Retention } from "./retention/retention.js";
import type { Containment, OptionalPart } from "./runtime/containment.js";
import type { JobOwner } from "./runtime/scheduler.js";
import type { HistoryNotes } from "./server/history-notes.js";
import type { ReadinessMonitor } from "./server/readiness.js";
import type { RestartSchedule } from "./server/restart-schedule.js";
import type { StorageWatch } from "./server/storage-watch.js";
import type { UpdateMonitor } from "./updates/monitor.js";

export class Contained<Component extends object> implements JobOwner {
  #findings: readonly Finding[] = [];

  /** @param component returns undefined if the agent has no server and the component needs one */
  constructor(
    readonly part: OptionalPart,
    readonly component: () => Component | undefined,
  ) {}

  /** Has the component do work, unless it is suspended. */
  run<T>(work: (component: Component) => Promise<T>): Promise<T | undefined> | undefined;
  run<T>(work: (component: Component) => T): T | undefined;
  run(work: (component: Component) => unknown): unknown {
    return this.part.isSuspended ? undefined : this.read(work);
  }

  /** Like `run`, but also during a suspension. Use it to read a status or to note an event. */
  read<T>(read: (component: Component) => T): T | undefined {
    const component = this.component();
    return component && this.part.attempt(() => read(component));
  }

  /** Reads evidence for a decision, such as a repair. A failing component has none, because its observations may be old. */
  evidence<T>(read: (component: Component) => T): T | undefined {
    return this.part.isFailing ? undefined : this.read(read);
  }

  /** A failing component's job stays awake, so that it is retried. */
  get hasWork(): boolean {
    return this.part.isFailing || this.read((component) => "hasWork" in component && component.hasWork) !== false;
  }

  /** A failing component keeps its findings about this node, and so does not vouch for it. It stops blaming other nodes. */
  get findings(): readonly Finding[] {
    if (this.component() === undefined) return [];
    const current = this.read((component) => ("findings" in component ? (component.findings as Finding[]) : []));
    this.#findings = current ?? this.#findings;
    const isOwn = ({ peer, facts }: Finding) => peer === undefined && !blamesOthers(facts);
    return this.part.isFailing ? this.#findings.filter(isOwn) : this.#findings;
  }
}

/** Read at each use, because some are built later, and others change when the agent detaches its server. */
interface Node {
  readonly attached: AttachedServer | null;
  readonly notes: HistoryNotes;
  readonly operations: OperationRunner;
  readonly reachability: Reachability;
  readonly readiness: ReadinessMonitor;
  readonly restartSchedule: RestartSchedule;
  readonly retention: Retention;
  readonly storageWatch: StorageWatch;
  readonly switchovers: ScheduledSwitchovers;
  readonly updates: UpdateMonitor;
}

export type OptionalComponents = Readonly<ReturnType<typeof optionalComponents>>;

export function optionalComponents(containment: Containment, node: Node) {
  const contain = <Component extends object>(name: string, component: () => Component | undefined) =>
    new Contained(containment.part(name), component);
  return {
    notes: contain("the notes for the history", () => node.notes),
    operations: contain("operations", () => node.operations),
    reachability: contain("the checks of connections", () => node.reachability),
    readiness: contain("the readiness checks", () => node.readiness),
    restartSchedule: contain("scheduled restarts", () => node.restartSchedule),
    retention: contain("the upkeep of slots and the archive", () => node.retention),
    storageWatch: contain("the checks of storage", () => node.storageWatch),
    switchovers: contain("scheduled switchovers", () => node.switchovers),
    updates: contain("the checks for updates", () => node.updates),
    addresses: contain("the watch on this host's addresses", () => node.attached?.addresses),
    applier: contain("the cluster configuration", () => node.attached?.applier),
    archivePermit: contain("the archiving of new timelines", () => node.attached?.archivePermit),
    collations: contain("the comparison of collations", () => node.attached?.collations),
    database: contain("the upkeep of the agents' database", () => node.attached?.database),
    divergedWal: contain("the removal of diverged WAL", () => node.attached?.divergedWal),
    drift: contain("the comparison of settings", () => node.attached?.drift),
    files: contain("the repair of configuration files", () => node.attached?.files),
    lastingHang: contain("the report of a hung server", () => node.attached?.lastingHang),
    lostClients: contain("the search for lost clients", () => node.attached?.lostClients),
    nodeSaver: contain("the saved copy of this node's settings", () => node.attached?.nodeSaver),
    smartStop: contain("the completion of smart shutdowns", () => node.attached?.smartStop),
    stalls: contain("the checks for stalls", () => node.attached?.stalls),
    successors: contain("the list of standbys for logical replication", () => node.attached?.successors),
  };
}
