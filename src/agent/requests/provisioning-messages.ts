/** What a machine that runs `pg_replica setup` exchanges with the cluster. */
import * as v from "valibot";
import { isCertifiableHost, isCertifiableName } from "../../transport/pki.js";

export const applicantSchema = v.object({
  secret: v.string(),
  /** A secret of the joining machine, with which it can repeat an interrupted enrollment. */
  machine: v.string(),
  name: v.pipe(v.string(), v.check(isCertifiableName)),
  host: v.pipe(v.string(), v.check(isCertifiableHost)),
  /** Null if the machine brings its own certificate. */
  certificateRequest: v.nullable(v.string()),
  /** Null for a witness. The system identifier is known only for an existing standby. */
  server: v.nullable(v.object({ major: v.number(), systemIdentifier: v.nullable(v.string()) })),
  /** For a node that has missed a rotation: the ID of its cluster. The grant repeats it. */
  memberOf: v.optional(v.string()),
  /** With `memberOf` and `dryRun`: the ID that the node had. The result is then a `Standing`. */
  memberId: v.optional(v.number()),
  /** For a node of a standby cluster, which has no ID before its first start. */
  follower: v.optional(v.object({ clusterId: v.nullable(v.string()) })),
  /** Run the checks, but neither use the token nor grant anything. */
  dryRun: v.optional(v.boolean()),
});
export type Applicant = v.InferOutput<typeof applicantSchema>;

export const standingSchema = v.object({ isRemoved: v.boolean() });
export type Standing = v.InferOutput<typeof standingSchema>;

export const inheritedConfigSchema = v.object({
  /** For pg_replica.conf. */
  nodeSettings: v.record(v.string(), v.string()),
  /** For postgresql.conf. */
  serverSettings: v.record(v.string(), v.string()),
  /** Null if the clone contains the file. */
  hba: v.nullable(v.string()),
  ident: v.nullable(v.string()),
});
export type InheritedConfig = v.InferOutput<typeof inheritedConfigSchema>;

export const clusterFactsSchema = v.object({
  replicationUser: v.string(),
  /** As in pg_replica.advertise_dsn. Both default to "postgres". */
  superuser: v.optional(v.string()),
  database: v.optional(v.string()),
  /** False if the operator supplies and renews each node's certificate. */
  issuesCertificates: v.boolean(),
  /** The other members at the time this node enrolled. */
  peers: v.array(v.object({ name: v.string(), address: v.string() })),
  /** What the first node of a standby cluster was created from. */
  upstream: v.optional(v.object({ dsn: v.string(), inherited: inheritedConfigSchema })),
});
export type ClusterFacts = v.InferOutput<typeof clusterFactsSchema>;

export const grantSchema = v.object({
  cluster: clusterFactsSchema,
  /** Empty for a standby cluster, which has its own. */
  secret: v.string(),
  cert: v.nullable(v.string()),
  caKey: v.nullable(v.string()),
  passwords: v.nullable(v.string()),
  memberOf: v.optional(v.string()),
});
export type Grant = v.InferOutput<typeof grantSchema>;

export const tokenRowSchema = v.object({
  id: v.string(),
  status: v.string(),
  expires: v.string(),
  uses: v.number(),
  used_by: v.array(v.string()),
});
export type TokenRow = v.InferOutput<typeof tokenRowSchema>;
