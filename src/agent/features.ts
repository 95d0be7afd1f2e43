/** What an optional feature adds to the agent, and what it may use. */

import type { Difference } from "../control/config/diff.js";
import type { Gossip, SwitchoverProgress } from "../control/peers/gossip.js";
import type { ConfigDocument } from "../control/state/config.js";
import type { ControlState } from "../control/state/control-state.js";
import type { CommandBody } from "../control/state/entries.js";
import type { Member } from "../control/state/member.js";
import type { Finding } from "../control/values/findings.js";
import { Seam } from "../control/values/seam.js";
import type { Token } from "../control/values/token.js";
import type { NodeView } from "../control/view/node-view.js";
import type { RuleReview } from "../postgres/cluster-config/types.js";
import type { LocalServer } from "../postgres/types.js";
import type { NodeId } from "../raft/types.js";
import type { NodeContext } from "./context.js";
import type { FeatureAccess, Network } from "./environment.js";
import type { DrainParticipants } from "./failover/switchover.js";
import type { AnyCommand } from "./requests/command.js";
import type { OptionalPart } from "./runtime/containment.js";
import type { ServerStatus } from "./server/status.js";
import type { Kind } from "./steps/step.js";

/** The small part that is always loaded. */
export interface AgentFeature {
  /** For messages. */
  readonly name: string;
  /** A request for one of these commands starts the feature. */
  readonly commands: readonly string[];
  /** Its field of the replicated state. It may propose the entries that are declared with that field. */
  readonly field?: keyof ControlState;
  /** The entries of the core that it may propose, and the commands of the core that it may run. */
  readonly coreEntries?: readonly CommandBody["type"][];
  readonly coreCommands?: readonly string[];
  /** The kind of operation whose steps it has. */
  readonly operation?: string;
  /** Wrap the import() in `once`. */
  readonly load: () => Promise<FeatureCode>;
  /** True if its findings state facts that protect data. The node's facts are then stale while the feature starts or fails. */
  readonly protectsData?: true;
  /** True if the feature has work to do without being asked. */
  isInUse?(state: ControlState): boolean;
  /** Searches for what an earlier use has left outside the state, once for each token. Returns null if it cannot check now. */
  hasLeftovers?(member: FeatureMember): Promise<boolean> | null;
  /** Called before each attempt to change the cluster configuration. */
  generatedConfig?(
    state: ControlState,
    ask: (member: Member, command: string) => Promise<unknown>,
  ): Promise<GeneratedConfig>;
  /** True if a member that is removed keeps credentials that the feature tracks. */
  keepsCredentials?(access: FeatureAccess): boolean;
}

export interface GeneratedConfig {
  update?(document: ConfigDocument): ConfigDocument;
  warnings?(differences: readonly Difference[]): string[];
}

/** The part that is loaded at first use. `Node` is what its commands need. */
export interface FeatureCode<Node = unknown> {
  readonly commands: Readonly<Record<string, AnyCommand<Node>>>;
  readonly steps?: Kind<never>;
  start(member: FeatureMember): Promise<Running<Node>>;
}

export interface Running<Node = unknown> {
  /** Passed to the handlers of its commands. */
  readonly node: Node;
  /** Called after each change of the state, and at the interval of `pollEveryMs` while it has work. */
  poll?(): void;
  readonly pollEveryMs?: number;
  /** Only a change of the state or one of its commands may make this true. */
  hasWork?(): boolean;
  /** Called before this node sends its gossip. */
  beforeGossip?(): void;
  /** Called instead of the above while the feature is suspended. It must cancel any work that could delete something. */
  suspend?(): void;
  /** Renews the findings. @param isForDoctor false before a switchover or restart, which needs only those that refuse it */
  check?(isForDoctor: boolean): Promise<void>;
  findings?(): readonly Finding[];
  readonly reviewRules?: RuleReview;
  gossip?(): Partial<Gossip>;
  view?(): Partial<NodeView>;
  /** Called when what clients are told may have changed. This and `drain` go on while the feature is suspended. */
  wakeClients?(): void;
  readonly drain?: DrainParticipants;
}

/** See feature-powers.ts. */
export interface FeatureMember extends NodeContext {
  readonly access: FeatureAccess;
  readonly network: Pick<
    Network,
    "request" | "addressesOf" | "whyNoPrimary" | "isAuthenticated" | "peerCa" | "servesOtherCertificate"
  >;
  readonly server: Pick<LocalServer, "inspect" | "writeRecord" | "loginRoles">;
  readonly startedAtMs: number;
  readonly driver: { status(): { readonly applied: number } };
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly gossipTable: { isAlive(id: NodeId): boolean };
  readonly lease: { readonly token: Token | null; readonly live: boolean; readonly open: boolean };
  readonly serverStatus: Pick<ServerStatus, "leaving" | "serverGone">;
  readonly switchoverProgress: () => SwitchoverProgress | null;
  readonly runningFeatures: () => readonly Running[];
  readonly isServerUp: () => boolean;
  readonly view: () => NodeView;
  /** Returns a part that fails and is suspended on its own. The part with the feature's name is the feature itself. */
  readonly part: (name: string) => OptionalPart;
}

export const agentFeatures = new Seam<AgentFeature>();

export function featureWithCommand(name: string): AgentFeature | undefined {
  return agentFeatures.parts.find(({ commands }) => commands.includes(name));
}

/** Each import() takes real time. With this, the simulator can get that over with before its first schedule. */
export function once<T>(load: () => Promise<T>): () => Promise<T> {
  let loaded: Promise<T> | undefined;
  return () =>
    (loaded ??= load().catch((error: unknown) => {
      loaded = undefined;
      throw error;
    }));
}
