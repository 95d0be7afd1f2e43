/** A node's credential files, as a rotation sees them. Each write is atomic and durable, but takes effect only at `reload`. */
import * as v from "valibot";
import type { Credential } from "../state/names.js";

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
