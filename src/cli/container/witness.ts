/** The hidden command `container-witness`: gives a container's volume what `pg_replica witness` needs. */
import { X509Certificate } from "node:crypto";
import { existsSync, mkdirSync } from "node:fs";
import { credentialFiles, readClusterFacts } from "../../agent/adapters/provisioning/files.js";
import { bracketed } from "../../control/diagnosis/view.js";
import { readFileIfThere, replaceFileDurably } from "../../storage/durable-file.js";
import { readTextSync } from "../../storage/limited-read.js";
import { coversHost } from "../../transport/pki.js";
import { CliError } from "../errors.js";
import { findBindir } from "../node/bindir.js";
import { holdsServer } from "../node/preconditions.js";
import type { Terminal } from "../output/terminal.js";
import { formatEnvironment, parseEnvironment } from "../setup/layout.js";
import { witnessVariables } from "../setup/service.js";
import { settleWitnessVolume } from "./copied-volume.js";
import { enroll, keepCredentials } from "./credentials.js";
import { witnessVariablesFile } from "./defaults.js";
import { type Container, readContainer } from "./environment.js";
import { findCluster } from "./find-cluster.js";
import { recordIdentity } from "./kubernetes-origin.js";
import { untilDone } from "./retry.js";

/** Also in packaging/container/health.sh. */
export const witnessDirectory = (pgdata: string) => `${pgdata}.witness`;

export async function runContainerWitness(terminal: Terminal): Promise<void> {
  const given = readContainer(process.env, findBindir(undefined));
  requireWitness(given);
  const plan = { ...given.plan, role: "witness", pgdata: witnessDirectory(given.plan.pgdata) } as const;
  const container = { ...given, plan };
  await settleWitnessVolume(container, terminal);
  requireSameName(plan.nodeId);
  recordIdentity(plan.pgdata);
  const isMember = existsSync(plan.pgdata);
  await untilDone(terminal, async () => {
    if (isMember && hasUsableCertificate(plan.address)) return keepCredentials(container, terminal);
    const token = await findCluster(container, isMember, terminal);
    if (token !== null) await enroll(container, token);
  });
  mkdirSync(plan.pgdata, { recursive: true, mode: 0o700 });
  const cluster = await readClusterFacts();
  const listed = given.peers.map(({ name, host, port }) => ({ name, address: `${bracketed(host)}:${port}` }));
  const variables = witnessVariables(plan, listed.length > 0 ? { ...cluster, peers: listed } : cluster);
  replaceFileDurably(witnessVariablesFile, formatEnvironment(variables));
}

function requireWitness({ isFirst, plan: { pgdata } }: Container): void {
  if (isFirst) {
    const hint = "List a data node first in PG_REPLICA_PEERS, and do not set PG_REPLICA_NEW_CLUSTER.";
    throw new CliError("bad-peers", "a witness cannot create a cluster", hint);
  }
  if (holdsServer(pgdata) || existsSync(`${pgdata}.node`)) {
    throw new CliError("not-empty", "the volume belongs to a data node", "Give the witness an empty volume.");
  }
}

function requireSameName(nodeId: string): void {
  const { PG_REPLICA_NODE_ID: name = nodeId } = parseEnvironment(readFileIfThere(witnessVariablesFile) ?? "");
  if (name === nodeId) return;
  const hint = "Set PG_REPLICA_NODE_ID to that name, or use an empty volume.";
  throw new CliError("is-node", `the volume belongs to witness "${name}", not "${nodeId}"`, hint);
}

/** A witness has no CA key with which to replace it. */
function hasUsableCertificate(host: string): boolean {
  if (!existsSync(credentialFiles.cert)) return false;
  const certificate = new X509Certificate(readTextSync(credentialFiles.cert));
  return coversHost(certificate, host) && Date.parse(certificate.validTo) > Date.now();
}
