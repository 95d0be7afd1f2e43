/** The components that look after a running server. An agent without a server does not have them. */

import type { Finding } from "../control/values/findings.js";
import type { LocalServer } from "../postgres/types.js";
import { ConfigApplier } from "./config/applier.js";
import { DatabaseKeeper } from "./config/database-keeper.js";
import { DriftMonitor } from "./config/drift-monitor.js";
import { FileKeeper } from "./config/file-keeper.js";
import type { Postmaster } from "./environment.js";
import { NodeSaver } from "./membership/node-saver.js";
import { ArchivePermit } from "./server/archive-permit.js";
import { LastingHang } from "./server/lasting-hang.js";
import { SmartStop } from "./server/smart-stop.js";
import { StallMonitor } from "./server/stall-monitor.js";
import { StreamRepair } from "./server/stream-repair.js";
import { SuccessorKeeper } from "./server/successors.js";

type Needs<Component extends new (node: never) => unknown> = ConstructorParameters<Component>[0];

type Node = Needs<typeof ConfigApplier> &
  Needs<typeof DriftMonitor> &
  Needs<typeof FileKeeper> &
  Needs<typeof DatabaseKeeper> &
  Needs<typeof NodeSaver> &
  Needs<typeof SuccessorKeeper> &
  Needs<typeof ArchivePermit> &
  Needs<typeof StallMonitor> &
  Needs<typeof StreamRepair> &
  Needs<typeof LastingHang> & {
    readonly reconciler: { readonly leaving: boolean; readonly serverGone: boolean };
    readonly postmaster: Pick<Postmaster, "isStopping" | "stop">;
    readonly server: Pick<LocalServer, "countClients">;
  };

export class AttachedServer {
  readonly applier: ConfigApplier;
  readonly drift: DriftMonitor;
  readonly files: FileKeeper;
  readonly database: DatabaseKeeper;
  readonly nodeSaver: NodeSaver;
  readonly successors: SuccessorKeeper;
  readonly archivePermit: ArchivePermit;
  readonly stalls: StallMonitor;
  readonly streamRepair: StreamRepair;
  readonly lastingHang: LastingHang;
  readonly smartStop: SmartStop;
  readonly #node: Node;

  constructor(node: Node) {
    this.#node = node;
    this.applier = new ConfigApplier(node);
    this.drift = new DriftMonitor(node);
    this.files = new FileKeeper(node);
    this.database = new DatabaseKeeper(node);
    this.nodeSaver = new NodeSaver(node);
    this.successors = new SuccessorKeeper(node);
    this.archivePermit = new ArchivePermit(node);
    this.stalls = new StallMonitor(node);
    this.streamRepair = new StreamRepair(node);
    this.lastingHang = new LastingHang(node);
    this.smartStop = new SmartStop({
      log: node.log,
      isStopping: () => !node.reconciler.leaving && node.postmaster.isStopping(),
      countClients: () => node.server.countClients(),
      stopFast: () => node.postmaster.stop("fast"),
    });
  }

  get findings(): Finding[] {
    return [
      ...this.stalls.findings,
      ...this.applier.findings,
      ...this.drift.findings,
      ...this.database.findings,
      ...this.lastingHang.findings,
      ...(this.#node.reconciler.serverGone ? [] : this.smartStop.findings),
      ...this.successors.findings,
    ];
  }

  reloaded(): void {
    this.applier.reloaded();
    this.drift.reloaded();
    this.nodeSaver.reloaded();
    this.files.reloaded();
  }
}
