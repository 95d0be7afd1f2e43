/** The local server's side of the cluster configuration. */

import type { ConfigProfile } from "../../control/config/drift.js";
import type { HbaRule } from "../../control/hba/rules.js";
import type { NodeConfig, ServerConfig } from "../../control/state/config.js";
import type { Member } from "../../control/state/member.js";

/** Why a node refuses a configuration. Contains no sensitive value. */
export interface Objection {
  readonly cause: string;
  /** A parameter name or a rule's position in the `NodeConfig`; absent if no single entry is at fault. */
  readonly entry?: readonly [section: keyof NodeConfig, key: string | number];
}

export interface Validation {
  /** False from an agent of 0.9.0 without background workers, which could not ask PostgreSQL. */
  readonly isComplete: boolean;
  readonly objection: Objection | null;
  readonly warnings: readonly string[];
}

/** Returns warnings about a proposed change of this node's pg_hba.conf. */
export type RuleReview = (before: readonly HbaRule[], after: readonly HbaRule[]) => Promise<string[]>;

/**
 * Given for a change that is not committed yet. Only such a change is refused for removing a rule without effect, because a node
 * that kept its files would admit even more.
 */
export interface Review {
  readonly ruleReviews: readonly RuleReview[];
}

/** The data nodes that must remain able to log in to `self`. */
export interface Membership {
  readonly self: Member;
  readonly peers: readonly Member[];
}

export interface Effect {
  readonly pendingRestart: readonly string[];
  /** Parameters to which ALTER SYSTEM or the command line gives another value. */
  readonly overridden: readonly string[];
}

export interface ServerConfiguration {
  /** True if the server is running with earlier settings because it did not start with the installed ones. */
  hasFallenBack(): Promise<boolean>;
  /** Records that the server came up. Call it before the first `install`. */
  confirmStart(): Promise<void>;
  /** Changes nothing. @param membership null for another node's configuration, of which only the syntax is checked */
  validate(config: NodeConfig, membership: Membership | null, review?: Review): Promise<Validation>;
  isInstalled(config: NodeConfig): Promise<boolean>;
  /** The rules and TLS parameters in the generated files. Absent in a model. */
  installedAccess?(): Promise<NodeConfig>;
  /** Replaces the files one at a time, each atomically. */
  install(config: NodeConfig): Promise<void>;
  /** See src/postgres/config/own-lines.ts. Absent in a model. */
  restoreOwnLines?(quietForMs: number, onRepair: (message: string) => void): Promise<void>;
  /** Resolves when new sessions see the files' contents. */
  reload(): Promise<void>;
  effect(config: NodeConfig): Promise<Effect>;
  /** `digest` changes with the profile. */
  profile(overrides: ServerConfig, self: Member): Promise<{ readonly profile: ConfigProfile; readonly digest: string }>;
}
