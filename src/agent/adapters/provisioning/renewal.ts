/** Renews a node's certificate. The key stays the same, so a single atomic rename installs the result. */
import { X509Certificate } from "node:crypto";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { splitAddress } from "../../../control/diagnosis/view.js";
import { describeError } from "../../../control/errors.js";
import type { Member } from "../../../control/state/member.js";
import { replaceFileAsync } from "../../../storage/durable-file.js";
import { readText } from "../../../storage/limited-read.js";
import { certificateEndMs } from "../../../transport/credentials.js";
import { coversHost, createRequest, issueCertificate, verifyCertificate } from "../../../transport/pki.js";
import type { Network } from "../../environment.js";
import { CommandError } from "../../errors.js";
import { askMember } from "../../peers/rpc.js";
import { type Args, type CommandContext, namedMember } from "../../requests/context.js";
import { modeOf } from "../../runtime/mode.js";
import { credentialFiles, readClusterFacts } from "./files.js";

/** Well before the expiry warnings begin, which therefore mean that renewal is failing. */
const renewBeforeMs = 120 * 86_400_000;

export async function isRenewalDue(config: AgentConfig): Promise<boolean> {
  if (!(await readClusterFacts()).issuesCertificates) return false;
  const pem = await readText(credentialFiles.cert);
  const certificate = new X509Certificate(pem);
  return certificateEndMs(pem) - Date.now() < renewBeforeMs || !coversHost(certificate, ownHost(config));
}

/** A data node signs its own certificate, and a witness asks the data nodes. Returns the new expiry time. */
export async function renewCertificate(
  config: AgentConfig,
  network: Pick<Network, "request">,
  members: readonly Member[],
): Promise<string> {
  await requireIssuing();
  const request = await createRequest(credentialFiles.key);
  const certificate = !modeOf(config).hasData
    ? await askDataNodes(network, members, { node: config.nodeId, request })
    : await issueCertificate(credentialFiles, request, { name: config.nodeId, host: ownHost(config), hasServer: true });
  await verifyCertificate(certificate, await readText(credentialFiles.ca));
  await replaceFileAsync(credentialFiles.cert, Buffer.from(certificate), 0o600);
  return new Date(certificateEndMs(certificate)).toISOString();
}

/** Signs for a current member. The command's entry has checked that a remote caller holds that member's certificate. */
export async function signCertificate(context: CommandContext, node: unknown, request: string): Promise<string> {
  await requireIssuing();
  const { name, address } = namedMember(context, node);
  return issueCertificate(credentialFiles, request, { name, host: splitAddress(address).host });
}

async function requireIssuing(): Promise<void> {
  if ((await readClusterFacts()).issuesCertificates) return;
  const hint = `Replace ${credentialFiles.cert} and ${credentialFiles.key}, and reload the node.`;
  throw new CommandError("no-ca-key", "this cluster does not issue certificates", hint);
}

async function askDataNodes(network: Pick<Network, "request">, members: readonly Member[], args: Args) {
  const problems: string[] = [];
  for (const member of members.filter(({ kind }) => kind === "data")) {
    try {
      return String(await askMember(network, member, "signCertificate", args));
    } catch (error) {
      problems.push(describeError(error));
    }
  }
  const hint = 'If the certificate has expired, run "pg_replica setup --join" with a new token.';
  throw new CommandError("unreachable", `no data node signed the certificate: ${problems.join("; ")}`, hint);
}

function ownHost({ peers, nodeId }: AgentConfig): string {
  const own = peers.find(({ name }) => name === nodeId);
  if (own === undefined) throw new Error(`pg_replica.peers does not contain the address of node "${nodeId}"`);
  return own.host;
}
