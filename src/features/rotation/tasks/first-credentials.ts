/** Fills the credentials directory of a running node, which does not use it yet. */
import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import * as v from "valibot";
import { loadCredentials } from "../../../agent/adapters/credentials.js";
import {
  credentialFiles as files,
  readClusterFacts,
  readSecuring,
  type Securing,
  securingFile,
} from "../../../agent/adapters/provisioning/files.js";
import { parsePasswords } from "../../../agent/adapters/provisioning/password-file.js";
import { splitAddress } from "../../../control/diagnosis/view.js";
import type { Member } from "../../../control/state/member.js";
import { roleOf } from "../../../postgres/access/session-settings.js";
import { databaseOf, findPassword, withParameters } from "../../../postgres/client/conninfo.js";
import { readFileIfThere, removeFileDurably, replaceFileDurably } from "../../../storage/durable-file.js";
import { readBytes, readText } from "../../../storage/limited-read.js";
import {
  createAuthority,
  createRequest,
  generateKey,
  issueCertificate,
  parseCertificates,
  verifyCertificate,
} from "../../../transport/pki.js";
import { formatSecretFile, parseSecretFile } from "../../../transport/secret-text.js";
import * as envelope from "./envelope.js";
import type { SecuredNode } from "./secured-settings.js";

/** A witness gets neither the CA's key nor the password. */
const shareSchema = v.object({
  ca: v.string(),
  caKey: v.nullable(v.string()),
  certificate: v.string(),
  secret: v.string(),
  role: v.string(),
  isOwnRole: v.boolean(),
  password: v.nullable(v.string()),
});
type Share = v.InferOutput<typeof shareSchema>;

const randomHex = (bytes: number): string => randomBytes(bytes).toString("hex");
const subjectOf = ({ name, address, kind }: Member) => ({
  name,
  host: splitAddress(address).host,
  hasServer: kind === "data",
});

export function writeSecuring(securing: Securing): void {
  replaceFileDurably(securingFile, `${JSON.stringify(securing)}\n`);
}

export async function generateFirstCredentials(node: SecuredNode): Promise<null> {
  if (existsSync(files.cluster)) return null;
  const { config, self, isStandbyCluster } = node;
  const request = await createKey(node);
  replaceFileDurably(files.caKey, generateKey());
  const formerCa = (await loadCredentials(config)).tls?.ca ?? "";
  const ca = parseCertificates((await createAuthority(files.caKey)) + formerCa).join("");
  replaceFileDurably(files.ca, ca);
  return store(node, {
    ca,
    caKey: await readText(files.caKey),
    certificate: await issueCertificate(files, request, subjectOf(self)),
    secret: `${randomHex(32)}\n`,
    // A new role can exist beside the former one, on which other programs may depend. A standby cluster cannot create one.
    role: isStandbyCluster ? roleOf(self.dsn) : `replicator_${randomHex(3)}`,
    isOwnRole: !isStandbyCluster,
    password: isStandbyCluster ? (findPassword(self.dsn) ?? null) : randomHex(24),
  });
}

export async function requestFirstCredentials(node: SecuredNode): Promise<envelope.Asked> {
  return envelope.ask(await createKey(node));
}

export async function grantFirstCredentials({ member, request }: { member: Member; request: string }): Promise<string> {
  const securing = await readSecuring();
  const role = (await readClusterFacts()).replicationUser;
  const secret = await readBytes(files.secret);
  const known = securing?.optional?.what === "secret" ? [] : parseSecretFile(secret, files.secret).secrets;
  return envelope.answer(known, member.name, request, async (certificateRequest) => {
    const hasData = member.kind === "data";
    return JSON.stringify({
      ca: await readText(files.ca),
      caKey: hasData ? await readText(files.caKey) : null,
      certificate: await issueCertificate(files, certificateRequest, subjectOf(member)),
      secret: String(secret),
      role,
      isOwnRole: securing?.isOwnRole ?? true,
      password: hasData ? (parsePasswords(await readText(files.passwords)).get(role) ?? null) : null,
    } satisfies Share);
  });
}

export async function storeFirstCredentials({
  node,
  answer,
  ...asked
}: envelope.Asked & { node: SecuredNode; answer: string }): Promise<null> {
  const { secrets } = await loadCredentials(node.config);
  return store(node, v.parse(shareSchema, JSON.parse(envelope.open(secrets, node.self.name, asked, answer))));
}

/** Returns a signing request. A node that has a key keeps it, so that a single rename can replace its certificate. */
async function createKey({ config, clusterId }: SecuredNode): Promise<string> {
  if (!existsSync(securingFile)) writeSecuring({ clusterId, node: config.nodeId, isOwnRole: true });
  const { tls } = await loadCredentials(config);
  replaceFileDurably(files.key, tls?.key ?? readFileIfThere(files.key) ?? generateKey());
  return createRequest(files.key);
}

/** The cluster's facts come last, and show that the rest is complete. */
async function store(node: SecuredNode, share: Share): Promise<null> {
  const { config, clusterId } = node;
  const { ca, caKey, certificate, role, isOwnRole, password } = share;
  const { secrets, tls } = await loadCredentials(config);
  await verifyCertificate(certificate, ca);
  if (readFileIfThere(files.ca) !== ca) removeFileDurably(files.cluster);
  const what = tls === null ? "tls" : secrets.length === 0 ? "secret" : undefined;
  writeSecuring({ clusterId, node: config.nodeId, isOwnRole, certificate, optional: what && { what, isUsed: false } });
  replaceFileDurably(files.ca, ca);
  replaceFileDurably(files.cert, tls?.cert ?? certificate);
  replaceFileDurably(
    files.secret,
    secrets.length > 0 ? formatSecretFile(secrets.map(String), files.secret) : share.secret,
  );
  if (caKey !== null) replaceFileDurably(files.caKey, caKey);
  if (password !== null) replaceFileDurably(files.passwords, passwordLine("*", role, password) + superuserLine(node));
  // A renewal must not install a certificate before the other nodes trust its CA.
  replaceFileDurably(
    files.cluster,
    `${JSON.stringify({ replicationUser: role, issuesCertificates: false, peers: [] })}\n`,
  );
  return null;
}

/** Local logins may need it. The line names the port, so that `rotate` does not take the password for a generated one. */
function superuserLine({ config: { advertiseDsn: dsn, server } }: SecuredNode): string {
  const port = String(server.port);
  const local = withParameters(dsn, { host: server.socketDirectory, port, dbname: databaseOf(dsn) });
  const password = findPassword(local) ?? findPassword(dsn);
  return password === undefined ? "" : passwordLine(port, roleOf(dsn), password);
}

function passwordLine(port: string, role: string, password: string): string {
  return `*:${port}:*:${[role, password].map((field) => field.replace(/[:\\]/g, "\\$&")).join(":")}\n`;
}
