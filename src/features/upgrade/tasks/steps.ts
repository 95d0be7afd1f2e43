/** The work of a major upgrade on each node. src/features/upgrade/agent orders it. */
import { setTimeout as sleep } from "node:timers/promises";
import { loadCredentials } from "../../../agent/adapters/credentials.js";
import type { StepTaskContext, StepTasks } from "../../../agent/adapters/tasks/step-context.js";
import { splitAddress } from "../../../control/diagnosis/view.js";
import { describeError } from "../../../control/errors.js";
import { stagingDirectory } from "../../../postgres/directory/places.js";
import { rpcRequest } from "../../../transport/rpc-client.js";
import type { UpgradePlan } from "../state/operation.js";
import { statisticsCarriedSince } from "../state/operation.js";
import { analyzeFully, analyzeRoughly, updateExtensions } from "./chores.js";
import { convertPrimary } from "./convert.js";
import { undoUpgrade } from "./journal.js";
import type { FetchPart } from "./parcel.js";
import { prepareUpgrade } from "./preparation.js";
import { stageStandby } from "./standby.js";
import type { LiveNode } from "./types.js";

const liveNode = ({ config }: StepTaskContext): LiveNode => ({ ...config.server, dsn: config.advertiseDsn });

function planOf({ plan }: StepTaskContext): UpgradePlan {
  if (plan?.kind === "majorUpgrade") return plan;
  throw new Error("this task needs the plan of a major upgrade");
}

const fetchTimeoutMs = 30_000;
const fetchAttempts = 4;

/** The peer port authenticates both ends. It also limits the rate of new connections, hence the retries. */
async function parcelSource({ config, input, signal, progress }: StepTaskContext, isTrial = false): Promise<FetchPart> {
  const { secrets, tls } = await loadCredentials(config);
  const peer = { ...splitAddress(String(input.address)), secret: secrets[0] ?? null, tls, name: config.nodeId };
  return async (part) => {
    progress(`fetching part ${part + 1} of the new catalogs`);
    for (let attempt = 1; ; attempt++) {
      try {
        const request = { kind: "command", command: "upgradeParcel", args: { part } } as const;
        const response = await rpcRequest({ ...peer, timeoutMs: fetchTimeoutMs }, request);
        // The primary has accepted the request, and has no parcel yet.
        if (isTrial && !response.ok && response.code === "no-operation") return Buffer.alloc(0);
        if (!response.ok) throw new Error(response.message);
        return Buffer.from(String(response.result), "base64");
      } catch (error) {
        if (attempt === fetchAttempts)
          throw new Error(`could not fetch the primary's catalogs: ${describeError(error)}`);
        await sleep(250 * attempt, undefined, { signal });
      }
    }
  };
}

export const majorUpgradeTasks: StepTasks = {
  async prepare(context) {
    const { to: major, bindir, primary } = planOf(context);
    const isPrimary = context.config.nodeId === primary;
    await prepareUpgrade({ node: liveNode(context), target: { major, bindir }, isPrimary }, context.signal);
    if (!isPrimary && context.input.address !== undefined) await (await parcelSource(context, true))(0);
    return {};
  },
  convert(context) {
    const { config, input, signal, progress } = context;
    const { pgdata } = config.server;
    const { droppedSlots } = planOf(context);
    progress("running pg_upgrade");
    const staging = stagingDirectory(pgdata);
    return convertPrimary({ pgdata, staging, timeline: Number(input.timeline), droppedSlots, signal });
  },
  async stage(context) {
    const { config, input, signal } = context;
    const { pgdata } = config.server;
    const [systemIdentifier, fetch] = [String(input.systemIdentifier), await parcelSource(context)];
    const knownSlots = [...planOf(context).droppedSlots, ...((input.carriedSlots ?? []) as string[])];
    await stageStandby({ pgdata, staging: stagingDirectory(pgdata), systemIdentifier, fetch, knownSlots, signal });
    return {};
  },
  async undo({ config }) {
    await undoUpgrade(config.server.pgdata);
    return {};
  },
  async sample(context) {
    await analyzeRoughly(liveNode(context), Number(context.input.limitMs), context.signal);
    return {};
  },
  extensions: (context) => updateExtensions(liveNode(context), context.signal),
  statistics: (context) => analyzeFully(liveNode(context), planOf(context).to < statisticsCarriedSince, context.signal),
};
