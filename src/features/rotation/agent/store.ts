/** A node's credential files, as a rotation sees them. Each write is atomic and durable, but takes effect only at `reload`. */

import * as v from "valibot";
import type { Member } from "../../../control/state/member.js";
import type { Credential } from "../state/names.js";
import type { SecuringStage } from "../state/operation.js";

/** Names the rotation that last staged a credential. */
const origin = { clusterId: v.string(), operation: v.number() };

/** The new credentials. They stay on each node until the old ones are gone. */
export const stagedSchema = v.object({
  secret: v.optional(v.object({ ...origin, value: v.string() })),
  /** For each role, the new password, followed by every other one that a server may still have. */
  password: v.optional(v.object({ ...origin, roles: v.record(v.string(), v.array(v.string())) })),
  /** A witness does not get the key. */
  ca: v.optional(v.object({ ...origin, certificate: v.string(), key: v.nullable(v.string()) })),
});
export type StagedCredentials = v.InferOutput<typeof stagedSchema>;

/** Why a credential cannot be rotated on this node. */
export type Obstacles = { readonly [C in Credential]?: string };

export interface CredentialStore {
  /** The digest of this node's public key. The private key never leaves the machine. */
  ownKey(): Promise<string>;
  obstacles(): Promise<Obstacles>;
  /** Resolves when the agent uses the files, and the server has been told to if asked. @throws if one is unusable */
  reload(withServer: boolean): Promise<void>;

  /** See `PeerCredentials.peerKeys`. */
  hasPeerKeys(): Promise<boolean>;
  writePeerKeys(keys: readonly string[] | null): Promise<void>;
  readStaged(): Promise<StagedCredentials>;
  writeStaged(staged: StagedCredentials): Promise<void>;

  /** The first is the one in use. */
  readSecrets(): Promise<readonly string[]>;
  writeSecrets(secrets: readonly string[]): Promise<void>;

  replicationRole(): Promise<string>;
  /** By role. */
  readPasswords(): Promise<ReadonlyMap<string, string>>;
  writePassword(role: string, password: string): Promise<void>;

  /** The trusted CAs that pg_replica has made. Any other CA in the file is left alone. */
  readAuthorities(): Promise<readonly string[]>;
  writeAuthorities(certificates: readonly string[]): Promise<void>;
  createAuthority(): Promise<{ readonly certificate: string; readonly key: string }>;
  /** True if this node's certificate comes from that CA. */
  isCertifiedBy(certificate: string): Promise<boolean>;
  writeAuthorityKey(key: string): Promise<void>;
  /** A data node signs with its CA key, and a witness asks a data node. */
  renewCertificate(): Promise<void>;

  randomHex(bytes: number): string;
  digest(secret: string): string;
  verifierOf(password: string): string;
  verifies(verifier: string, password: string): boolean;
}

export const securingStatusSchema = v.object({
  /** How far this node has got with the new credentials. */
  progress: v.picklist(["none", "stored", "used", "finished"]),
  /** Identifies the directory for the credentials, which nodes on one machine would share. */
  directory: v.string(),
  /** The server's settings that name the operator's certificates, and stay as they are. */
  keeps: v.array(v.string()),
});
export type SecuringStatus = v.InferOutput<typeof securingStatusSchema>;

/** Moves a node from the operator's credentials to those of a `CredentialStore`. No repeated call takes it back. */
export interface Securer {
  /** Changes nothing. @throws CommandError if the node cannot be secured */
  status(): Promise<SecuringStatus>;
  /** On the source, unless it has credentials already. */
  generate(): Promise<void>;
  /** On the source. Only the sender of the request can read the result. */
  grant(member: Member, request: string): Promise<string>;
  /** On any other node, unless it uses the credentials already. */
  obtain(askSource: (request: string) => Promise<string>): Promise<void>;
  /** Resolves with what the node is waiting for, or with null once the stage is in force. */
  advance(stage: Exclude<SecuringStage, "share" | "role">): Promise<string | null>;
  role(): Promise<string>;
  /** Needs a writable server. */
  createRole(): Promise<void>;
}
