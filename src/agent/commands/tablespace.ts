/**
 * The check that the server requests before it creates a tablespace (extension/socket_call.c). Every standby replays
 * the creation. A standby without the directory fails at every start, and one on the same machine would share the
 * files.
 */
import { mkdtemp, rmdir, stat } from "node:fs/promises";
import { basename, isAbsolute, join } from "node:path";
import * as v from "valibot";
import type { Member } from "../../control/types.js";
import { CommandError } from "../errors.js";
import type { Args, CommandContext } from "./context.js";

const answerSchema = v.picklist(["usable", "missing", "shared"]);
type Answer = v.InferOutput<typeof answerSchema>;

/** @throws CommandError if a standby could not replay the creation */
export async function checkSpace(context: CommandContext, { location }: Args): Promise<null> {
  if (typeof location !== "string" || !isAbsolute(location)) return null;
  // PostgreSQL reports problems with the local directory itself.
  const probe = await mkdtemp(join(location, ".pg_replica-")).catch(() => null);
  if (probe === null) return null;
  try {
    const others = context.state().members.filter(({ id, kind }) => kind === "data" && id !== context.selfId);
    const alive = others.filter(({ id }) => context.isAlive(id));
    const answers = await Promise.all(
      alive.map((member) => ask(context, member, { location, probe: basename(probe) })),
    );
    for (const why of ["missing", "shared"] as const) {
      const members = alive.filter((_, index) => answers[index] === why);
      refuse(location, members, why);
    }
    return null;
  } finally {
    await rmdir(probe);
  }
}

/** A member that does not reply, or whose version lacks this check, does not block the command. */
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

/** Called by the primary's agent, which has just created `probe` in its own tablespace directory. */
export async function lookAtSpace({ location, probe }: Args): Promise<Answer> {
  if (typeof location !== "string" || typeof probe !== "string") return "usable";
  const found = await stat(location).catch(() => null);
  if (found === null || !found.isDirectory() || found.uid !== process.geteuid?.()) return "missing";
  const seen = await stat(join(location, basename(probe))).catch(() => null);
  return seen === null ? "usable" : "shared";
}
