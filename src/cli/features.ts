/** What an optional feature adds to the command line. */

import type { Command } from "commander";
import type pg from "pg";
import type { ControlState } from "../control/state/control-state.js";
import type { Finding } from "../control/values/findings.js";
import { Seam } from "../control/values/seam.js";
import type { NodeView } from "../control/view/node-view.js";
import type { CloneOptions } from "../postgres/bootstrap/clone.js";
import type { ConfigPaths } from "../postgres/config/start-settings.js";
import type { AgentClient, TargetOptions } from "./client/agent-client.js";
import type { Terminal } from "./output/terminal.js";

/** The places in `--help`: before and after `operation`, and after `haproxy`. */
export type CommandPlace = "operations" | "data" | "routing";

/** An addition to a command's output, for programs and for people. */
interface Section {
  readonly data: object;
  readonly lines: readonly string[];
}

/** By the full name of the command. The section is a path below docs/. */
export type Examples = Readonly<Record<string, readonly [section: string, example: string, ...more: string[]]>>;

interface FeatureSetupFlags {
  readonly proxies?: boolean;
}

/** Which of a machine's services `leave` ends. */
export interface LeavingScope {
  /** The HTTP addresses, as host:port, of the cluster that the machine's node leaves. Null on a machine without a node. */
  readonly agents: readonly string[] | null;
  /** Selects one set of proxies, and nothing else. */
  readonly pooledPort?: number | undefined;
}

/** A feature's part in `leave`. `directory` is for the files that the server goes on using. Each step must be repeatable. */
export interface LeavingFeature {
  /** Returns rows for the plan, by their label. `node` is null on a machine without a server. */
  describe(node: ConfigPaths | null, directory: string, scope: LeavingScope): Readonly<Record<string, string>>;
  /** Ends the feature's services on this machine. */
  stop?(scope: LeavingScope): Promise<void>;
  /** Says afterwards what still needs the package, or returns null. */
  describeRemains?(): string | null;
  /** Runs as the server's user while the server is down, before the state directory is deleted. */
  detach?(node: ConfigPaths, directory: string): Promise<void>;
  /** Runs on the primary, after it has started without pg_replica. */
  clean?(client: pg.Client): Promise<void>;
}

export interface CliFeature {
  readonly commands: { readonly [P in CommandPlace]?: (program: Command, terminal: Terminal) => void };
  readonly examples: Examples;
  setupOptions?(setup: Command): void;
  /** Lets `setup` fail before it has changed anything. */
  beforeSetup?(flags: FeatureSetupFlags): Promise<void>;
  /** A dry run calls this instead of `afterSetup`. Returns true if that would change something. */
  previewSetup?(flags: FeatureSetupFlags, terminal: Terminal): Promise<boolean>;
  /** `setup` calls this once the node is running. Returns true if it has changed something. */
  afterSetup?(flags: FeatureSetupFlags, node: TargetOptions, terminal: Terminal): Promise<boolean>;
  leaving?(): Promise<LeavingFeature>;
  list?(view: NodeView): Section | undefined;
  doctor?(view: NodeView): Section | undefined;
  /** For `doctor` on a machine without a node. Returns a result for each service that the feature runs there. */
  checkWithoutNode?(): Promise<ReadonlyArray<{ readonly subject: string; readonly findings: readonly Finding[] }>>;
  hasStaleCredentials?(view: NodeView, node: string): boolean;
  afterRemoval?(agent: AgentClient, node: string, keepsCredentials: boolean, terminal: Terminal): Promise<void>;
  /** What the operator must know before confirming `force-quorum`. */
  describeForceQuorum?(state: ControlState, revokesKeys: boolean): string[];
  /** For `join --from-repository`. Returns the function that fills the clone's staging directory. */
  repositoryFiller?(
    node: TargetOptions & { readonly pgdata: string; readonly from: string },
    cluster: { readonly systemIdentifier: string; readonly serverMajor: number },
  ): Promise<NonNullable<CloneOptions["fill"]>>;
  /** `prepare` calls this before it waits for a hold to end. */
  beforeHold?(pgdata: string): Promise<void>;
  /** `prepare` calls this when the data directory has the version that will start. */
  beforeStart?(pgdata: string, configFile: string | undefined, terminal: Terminal): Promise<void>;
}

export const cliFeatures = new Seam<CliFeature>();

export function leavingFeatures(): Promise<LeavingFeature[]> {
  return Promise.all(cliFeatures.parts.flatMap((feature) => feature.leaving?.() ?? []));
}
