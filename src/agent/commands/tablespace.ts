/**
 * The check that the server requests before it creates a tablespace (extension/socket_call.c). Every standby replays
 * the creation. A standby without the directory fails at every start, and one on the same machine would share the
 * files.
 */

import * as v from "valibot";
import type { Member } from "../../control/state/member.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import type { Args, CommandContext } from "../requests/context.js";
import type { Host } from "../requests/host.js";
import { lenient, noResult } from "../requests/schemas.js";

const answerSchema = v.picklist(["usable", "missing", "shared"]);
type Answer = v.InferOutput<typeof answerSchema>;

interface NodeWithDirectories {
  readonly host: Pick<Host, "directories">;
}

export const checkSpace = command({
  args: v.object({ location: lenient(v.string()) }),
  result: noResult,
  permission: "operate",
  runsOn: "receiver",
  run: (context, { location }, node: NodeWithDirectories) =>
    location === undefined ? null : requireUsable(context, location, node),
});

/** Sent by the primary's agent, which has just created `probe` in its own tablespace directory. */
export const lookAtSpace = command({
  args: v.object({ location: lenient(v.string()), probe: lenient(v.string()) }),
  result: answerSchema,
  permission: "operate",
  runsOn: "receiver",
  run(_context, { location, probe }, { host }: NodeWithDirectories) {
    if (location === undefined || probe === undefined || host.directories === undefined) return "usable";
    return host.directories.inspect(location, probe);
  },
});

/** @throws CommandError if a standby could not replay the creation */
async function requireUsable(context: CommandContext, location: string, { host }: NodeWithDirectories): Promise<null> {
  const probe = await host.directories?.createProbe(location);
  // PostgreSQL reports problems with the local directory itself.
  if (!probe) return null;
  try {
    const others = context.state().members.filter(({ id, kind }) => kind === "data" && id !== context.selfId);
    const alive = others.filter(({ id }) => context.isAlive(id));
    const answers = await Promise.all(alive.map((member) => ask(context, member, { location, probe: probe.name })));
    for (const why of ["missing", "shared"] as const) {
      const members = alive.filter((_, index) => answers[index] === why);
      refuse(location, members, why);
    }
    return null;
  } finally {
    await probe.remove();
  }
}

/** A member that does not reply does not block the command. */
async function ask(context: CommandContext, member: Member, args: Args): Promise<Answer> {
  const answer = await context.askMember(member, "lookAtSpace", args).catch(() => null);
  const parsed = v.safeParse(answerSchema, answer);
  return parsed.success ? parsed.output : "usable";
}

function refuse(location: string, members: readonly Member[], why: "missing" | "shared"): void {
  if (members.length === 0) return;
  const names = members.map(({ name }) => name).join(", ");
  if (why === "missing") {
    throw new CommandError(
      "no-directory",
      `directory "${location}" does not exist on ${names}`,
      "Create it on every node first, owned by the server's user. A standby that lacks the directory would shut down.",
      "58P01",
    );
  }
  throw new CommandError(
    "shared-directory",
    `${names} would use the same files in "${location}" as this server`,
    "Servers on one machine need separate directories. Use allow_in_place_tablespaces = on and LOCATION ''.",
    "55006",
  );
}
