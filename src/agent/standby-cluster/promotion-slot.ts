/** Creates a slot before a promotion, whose checkpoint could remove the WAL that the demoted cluster needs. */
import { describeError } from "../../control/errors.js";
import type { Member } from "../../control/state/member.js";
import { currentHolder } from "../../control/state/queries.js";
import type { UpstreamAccess } from "../../postgres/standby-cluster/types.js";
import { CommandError } from "../errors.js";
import type { CommandContext } from "../requests/context.js";

/** The last request for each server. Requests take turns, so that none relies on a slot that another is about to drop. */
const lastRequests = new WeakMap<UpstreamAccess, Promise<unknown>>();

export function withSlot(
  context: CommandContext,
  access: UpstreamAccess,
  candidate: Member,
  slot: string,
  promote: () => Promise<unknown>,
): Promise<void> {
  const run = () => createAndPromote(context, access, candidate, slot, promote);
  const request = (lastRequests.get(access) ?? Promise.resolve()).then(run, run);
  lastRequests.set(access, request);
  return request;
}

async function createAndPromote(
  context: CommandContext,
  access: UpstreamAccess,
  { id, name, dsn }: Member,
  slot: string,
  promote: () => Promise<unknown>,
): Promise<void> {
  const isNew = await access.keepSlot(dsn, slot, null).catch((error: unknown) => {
    const message = `could not create replication slot "${slot}" on node "${name}": ${describeError(error)}`;
    throw new CommandError("not-ready", message, "Correct this, or name another node with --candidate.");
  });
  try {
    await promote();
  } catch (error) {
    // After a timeout, the promotion may still take place.
    const isRefused = error instanceof CommandError && error.code !== "timeout" && error.code !== "lost";
    // An existing slot belongs to an earlier request, whose promotion this node may not have applied yet.
    if (isNew && isRefused && currentHolder(context.state()) !== id)
      await access.dropSlot(dsn, slot).catch(() => undefined);
    throw error;
  }
}
