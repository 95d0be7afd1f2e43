/**
 * The cluster configuration as it is stored in the Raft log. Field names follow Patroni's dynamic configuration.
 *
 * To add a section, add it to `CoreDocument` and `coreSections` here and to `sections` in `input.ts`. Once a release
 * exists that does not know the section, also list it in `commandVersions`.
 */

import type { Millis } from "../../raft/types.js";
import * as c from "../values/check.js";
import { Seam } from "../values/seam.js";
import { checkQuorumPolicy, checkSitePolicy, type QuorumPolicy, type SitePolicy } from "./policy.js";

/** Empty sections are absent, so that equivalent documents are equal. */
export interface ConfigDocument extends CoreDocument {}

/** A section that a feature adds. */
export interface ConfigSection {
  readonly name: string;
  readonly keys: readonly string[];
  readonly check: c.Check<unknown>;
  /** Reads it as a user wrote it. Returns undefined if it is empty. @throws ConfigError */
  parse(value: unknown, path: ReadonlyArray<string | number>): unknown;
}

export const featureSections = new Seam<ConfigSection>();

export interface CoreDocument {
  readonly name?: string;
  readonly postgresql?: ServerConfig;
  /** By node name. A node's parameters replace those in `postgresql`, and its rules come first. */
  readonly nodes?: Readonly<Record<string, ServerConfig>>;
  /** Permanent replication slots by name. */
  readonly slots?: Readonly<Record<string, SlotConfig>>;
  readonly sites?: SitePolicy;
  readonly quorum?: QuorumPolicy;
}

export interface ServerConfig {
  /** Unquoted values by lower-case name. */
  readonly parameters?: Readonly<Record<string, string>>;
  readonly pg_hba?: readonly string[];
  readonly pg_ident?: readonly string[];
}

export type SlotConfig =
  | { readonly type: "physical" }
  | { readonly type: "logical"; readonly database: string; readonly plugin: string };

export interface ConfigRevision {
  /** Counts from 1. Version 0 is the empty document. */
  readonly version: number;
  readonly atMs: Millis;
  /** The node on which the change was requested. */
  readonly by: string;
  /** Names what changed, without any value. */
  readonly summary: string;
  /** May contain secrets. */
  readonly document: ConfigDocument;
}

/** The current revision, with earlier ones for `config rollback`. */
export interface ClusterConfig extends ConfigRevision {
  /** Oldest first. */
  readonly earlier: readonly ConfigRevision[];
}

/** The limit for a document as JSON. */
export const maxDocumentBytes = 128 * 1024;

export function documentBytes(document: unknown): number {
  return new TextEncoder().encode(JSON.stringify(document)).length;
}

const serverConfig = c.object<ServerConfig>({
  parameters: c.optional(c.record(c.text)),
  pg_hba: c.optional(c.list(c.text)),
  pg_ident: c.optional(c.list(c.text)),
});

const slot = c.tagged<SlotConfig>("type", {
  physical: c.object({ type: c.oneOf("physical") }),
  logical: c.object({ type: c.oneOf("logical"), database: c.name, plugin: c.name }),
});

const coreSections: c.Shape<CoreDocument> = {
  name: c.optional(c.name),
  postgresql: c.optional(serverConfig),
  nodes: c.optional(c.record(serverConfig)),
  slots: c.optional(c.record(slot)),
  sites: c.optional(checkSitePolicy),
  quorum: c.optional(checkQuorumPolicy),
};

/** Checks the shape only, and puts the keys in canonical order. */
export const checkDocument: c.Check<ConfigDocument> = c.lazy(
  featureSections.derive(() =>
    c.object<CoreDocument>({
      ...coreSections,
      ...featureSections.merge(({ name, check }) => ({ [name]: c.optional(check) })),
    }),
  ),
);

const revision = { version: c.integer(1), atMs: c.millis, by: c.text, summary: c.text, document: checkDocument };

export const checkClusterConfig = c.object<ClusterConfig>({
  ...revision,
  earlier: c.list(c.object<ConfigRevision>(revision)),
});

export function sameDocument(a: ConfigDocument, b: ConfigDocument): boolean {
  return JSON.stringify(checkDocument(a, "")) === JSON.stringify(checkDocument(b, ""));
}

/** What a document asks of one node. */
export type NodeConfig = Required<ServerConfig>;

export function nodeConfig({ postgresql, nodes }: ConfigDocument, node: string): NodeConfig {
  const own = nodes?.[node];
  return {
    parameters: { ...postgresql?.parameters, ...own?.parameters },
    pg_hba: [...(own?.pg_hba ?? []), ...(postgresql?.pg_hba ?? [])],
    pg_ident: [...(own?.pg_ident ?? []), ...(postgresql?.pg_ident ?? [])],
  };
}

/** Begins the comment of an access rule that pg_replica maintains for this cluster alone. */
export const generatedRuleComment = " # generated for ";
