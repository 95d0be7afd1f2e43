/** Finds the other members that still respond, before force-quorum turns one node into a new cluster. */
import { resolve } from "node:path";
import { splitAddress } from "../../control/diagnosis/view.js";
import { disabledSubscriptionsText } from "../../control/failover/lineage/subscriptions.js";
import { isCompeting, mayLackAcknowledged, mayLoseCommits } from "../../control/membership/force-quorum.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Member } from "../../control/state/member.js";
import { majorityOf, nodeName } from "../../control/state/queries.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { NodeView } from "../../control/view/node-view.js";
import { type Configured, readOwnSetting } from "../../postgres/config/settings.js";
import type { ControlFileDetails } from "../../postgres/formats/control-file.js";
import type { NodeId } from "../../raft/types.js";
import { errorCode } from "../../storage/errors.js";
import { rpcRequest } from "../../transport/index.js";
import { type CliCredentials, readCredentials, readJoinSecret } from "../client/credentials.js";
import { CliError } from "../errors.js";
import { askPeers } from "../node/existing-cluster.js";

export interface Survivor {
  readonly member: Member;
  /** Null if the address responds but provides no view. */
  readonly view: Pick<NodeView, "clusterId" | "systemIdentifier" | "self"> | null;
}

const askTimeoutMs = 3000;

/** @param credentials those of the node `asker` */
export async function findSurvivors(
  others: readonly Member[],
  asker: string,
  credentials: CliCredentials,
): Promise<Survivor[]> {
  const answers = await Promise.all(others.map((member) => ask(member, asker, credentials)));
  const survivors: Survivor[] = [];
  for (const answer of answers) {
    if (answer === null) continue;
    if (answer.view !== null || !(await isEmpty(answer.member, asker, credentials))) survivors.push(answer);
  }
  return survivors;
}

/** A node that has lost its disk still answers while it waits for a cluster. A container then has only the join secret. */
async function isEmpty({ name, address }: Member, asker: string, own: CliCredentials): Promise<boolean> {
  const joinSecret = readJoinSecret(process.env);
  for (const credentials of [own, ...(joinSecret ? [{ secret: Buffer.from(joinSecret), tls: null }] : [])]) {
    const [answer] = await askPeers([{ name, ...splitAddress(address) }], credentials, asker);
    if (answer?.kind === "empty") return true;
  }
  return false;
}

/** Any response counts as alive, because only a silent host can be dead. */
async function ask(member: Member, name: string, credentials: CliCredentials): Promise<Survivor | null> {
  const place = { ...splitAddress(member.address), ...credentials, timeoutMs: askTimeoutMs, name };
  try {
    const answer = await rpcRequest(place, { kind: "command", command: "view", args: {} });
    return { member, view: answer.ok ? (answer.result as NodeView) : null };
  } catch (error) {
    const code = errorCode(error);
    return code === "TRANSPORT_DENIED" || code === "TRANSPORT_PROTOCOL" ? { member, view: null } : null;
  }
}

/** @throws CliError, ToolError */
export async function nodeCredentials(place: Configured): Promise<CliCredentials> {
  const read = async (name: string) => {
    const file = await readOwnSetting({ ...place, name: `pg_replica.${name}` });
    return file === "" ? undefined : resolve(place.pgdata, file);
  };
  const [secretFile, tlsCertFile, tlsKeyFile, tlsCaFile] = await Promise.all(
    ["secret_file", "tls_cert_file", "tls_key_file", "tls_ca_file"].map(read),
  );
  return readCredentials({ secretFile, tlsCertFile, tlsKeyFile, tlsCaFile });
}

/** @throws CliError if the old cluster appears to have a majority, or already has a successor */
export function refuseOthers(state: ControlState, voters: readonly NodeId[], survivors: readonly Survivor[]): void {
  const successor = survivors.find(({ view }) => view !== null && isCompeting(view, state, state.superseded));
  if (successor !== undefined) {
    throw new CliError(
      "superseded",
      `${successor.member.name} is alive in cluster ${successor.view?.clusterId}, which was created from this cluster's data: forcing a quorum here would create a second primary`,
      "Join that cluster: pg_replica join on this node or on an empty directory.",
    );
  }
  const alive = survivors.filter(({ member }) => voters.includes(member.id));
  if (alive.length + 1 < majorityOf(voters.length)) return;
  const who =
    alive.length === 0
      ? "this node alone is"
      : `${alive.map(({ member }) => member.name).join(", ")} and this node are`;
  throw new CliError(
    "majority",
    `${who} a majority of ${voters.length} voter${voters.length === 1 ? "" : "s"}: the quorum is not lost`,
    "Start this node's server instead. To remove running nodes, use pg_replica remove.",
  );
}

/** Describes the possible data loss, so that the operator can choose the right survivor. */
export function describeLosses(
  state: ControlState,
  own: Member,
  { minRecoveryPoint, checkpointLsn }: Pick<ControlFileDetails, "minRecoveryPoint" | "checkpointLsn">,
  survivors: readonly Survivor[],
): string[] {
  const lines: string[] = [];
  if (mayLackAcknowledged(state, own.id)) {
    const { acks, members } = state.durability;
    const names = members.filter((id) => id !== own.id).map((id) => nodeName(state, id));
    lines.push(
      `Quorum mode was on: commits were acknowledged once ${acks + 1} of ${members.length} nodes had them. Some may be on ${names.join(", ")} only.`,
    );
  }
  if (mayLoseCommits(state, own.id)) lines.push(disabledSubscriptionsText);
  const least = compareLsn(minRecoveryPoint, checkpointLsn) > 0 ? minRecoveryPoint : checkpointLsn;
  for (const { member, view } of survivors) {
    if (member.kind === "witness") continue;
    const has = view?.self.receiveLsn ?? view?.self.replayLsn ?? null;
    const position = has === null ? "" : ` and has WAL up to ${has}, while ${own.name} has at least ${least}`;
    lines.push(`${member.name} is alive${position}: if it has more WAL, run force-quorum on that node instead.`);
  }
  return lines;
}
