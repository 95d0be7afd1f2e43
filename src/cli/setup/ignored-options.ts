/** Finds the options that have no effect on an existing node. Those that contradict its identity are refused in plan.ts. */
import { createPrivateKey } from "node:crypto";
import { credentialFiles } from "../../agent/adapters/provisioning/files.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { parseCertificates } from "../../transport/pki.js";
import { findAgent } from "../client/agent-client.js";
import { configuredBindir, findNodeBindir } from "../node/bindir.js";
import { type Run, targetOf } from "./existing-node.js";
import { whyNotInstalled } from "./own-certificate.js";

export interface IgnoredOption {
  readonly option: string;
  readonly reason: string;
}

const hasData = "the node already has its data";
const otherCa = 'the node has another CA; see "Rotating by hand" in docs/operating/credentials.md';

/** An option whose value is already in effect is not listed. */
export async function findIgnoredOptions(run: Run): Promise<IgnoredOption[]> {
  const { flags, plan, own } = run;
  const bindir = flags.bindir && plan.role !== "witness" && findNodeBindir(plan.pgdata, plan.bindir);
  const reasons = {
    "--name":
      (await hasOtherName(run)) && `the cluster exists; rename it with "pg_replica config set name=${flags.name}"`,
    "--bindir":
      bindir && bindir !== configuredBindir(flags.bindir) && `the node uses "${bindir}"; see "pg_replica upgrade"`,
    "--no-memory-sizing":
      flags.memorySizing === false &&
      plan.memorySizing !== false &&
      'the node has its settings; change them with "pg_replica config set"',
    "--max-rate": flags.maxRate !== undefined && hasData,
    "--from-repository": flags.fromRepository && hasData,
    "--restore": flags.restore && `${hasData}; see "pg_replica restore"`,
    "--tls-ca-file": own.ca !== null && !isTrusted(own.ca) && otherCa,
    "--tls-ca-key-file": own.caKey !== null && !isSigningKey(own.caKey) && otherCa,
    "--tls-cert-file": own.cert !== null && (await whyNotInstalled(own.cert)),
  };
  return Object.entries(reasons).flatMap(([option, reason]) => (reason ? [{ option, reason }] : []));
}

/** False if the node does not answer, as in a dry run on a stopped one. */
async function hasOtherName({ flags, plan }: Run): Promise<boolean> {
  if (flags.name === undefined) return false;
  const config = await findAgent(targetOf(plan))
    .then((agent) => agent.call("configGet"))
    .catch(() => null);
  return config !== null && config.document.name !== flags.name;
}

function isTrusted(ca: string): boolean {
  const trusted = parseCertificates(readFileIfThere(credentialFiles.ca) ?? "");
  return parseCertificates(ca).every((given) => trusted.some(({ raw }) => raw.equals(given.raw)));
}

function isSigningKey(key: string): boolean {
  const installed = readFileIfThere(credentialFiles.caKey);
  return installed !== null && createPrivateKey(installed).equals(createPrivateKey(key));
}
