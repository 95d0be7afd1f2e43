/**
 * The cluster configuration as it is stored in the Raft log. Field names follow Patroni's dynamic configuration.
 *
 * To add a section, add it to `coreDocumentSchema` here and to `sections` in `input.ts`, and make it wait for a new peer protocol.
 */

import * as v from "valibot";
import * as s from "../values/schema.js";
import { Seam } from "../values/seam.js";
import { quorumPolicySchema, sitePolicySchema } from "./policy.js";

/** Empty sections are absent, so that equivalent documents are equal. */
export interface ConfigDocument extends CoreDocument {}

/** A section that a feature adds. */
export interface ConfigSection {
  readonly name: string;
  readonly keys: readonly string[];
  readonly schema: s.Schema<unknown>;
  /** Reads it as a user wrote it. Returns undefined if it is empty. @throws ConfigError */
  parse(value: unknown, path: ReadonlyArray<string | number>): unknown;
}

export const featureSections = new Seam<ConfigSection>();

const serverConfigSchema = s.object({
  /** Unquoted values by lower-case name. */
  parameters: s.optional(s.record(s.text)),
  pg_hba: s.optional(s.list(s.text)),
  pg_ident: s.optional(s.list(s.text)),
});
export type ServerConfig = s.Infer<typeof serverConfigSchema>;

const slotSchema = s.variant("type", [
  s.object({ type: v.literal("physical") }),
  s.object({ type: v.literal("logical"), database: s.name, plugin: s.name }),
]);
export type SlotConfig = s.Infer<typeof slotSchema>;

const coreDocumentSchema = s.object({
  name: s.optional(s.name),
  postgresql: s.optional(serverConfigSchema),
  /** By node name. A node's parameters replace those in `postgresql`, and its rules come first. */
  nodes: s.optional(s.record(serverConfigSchema)),
  /** Permanent replication slots by name. */
  slots: s.optional(s.record(slotSchema)),
  sites: s.optional(sitePolicySchema),
  quorum: s.optional(quorumPolicySchema),
});
export type CoreDocument = s.Infer<typeof coreDocumentSchema>;

/** Checks the shape only, and puts the keys in canonical order. */
export const documentSchema: s.Schema<ConfigDocument> = v.lazy(
  featureSections.derive(() => {
    const added = featureSections.merge<object>(({ name, schema }) => ({ [name]: s.optional(schema) }));
    return s.object({ ...coreDocumentSchema.entries, ...added });
  }),
);

const revisionSchema = s.object({
  /** Counts from 1. Version 0 is the empty document. */
  version: s.integer(1),
  atMs: s.millis,
  /** The node on which the change was requested. */
  by: s.text,
  /** Names what changed, without any value. */
  summary: s.text,
  /** May contain secrets. */
  document: documentSchema,
});
export type ConfigRevision = s.Infer<typeof revisionSchema>;

/** The current revision, with earlier ones for `config rollback`. */
export const clusterConfigSchema = s.object({
  ...revisionSchema.entries,
  /** Oldest first. */
  earlier: s.list(revisionSchema),
});
export type ClusterConfig = s.Infer<typeof clusterConfigSchema>;

/** The limit for a document as JSON. */
export const maxDocumentBytes = 128 * 1024;

export function documentBytes(document: unknown): number {
  return new TextEncoder().encode(JSON.stringify(document)).length;
}

export function sameDocument(a: ConfigDocument, b: ConfigDocument): boolean {
  return JSON.stringify(s.parse(documentSchema, a)) === JSON.stringify(s.parse(documentSchema, b));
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
