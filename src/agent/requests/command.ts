/** The declaration of a command, and its execution once the caller has been authorized. */
import * as v from "valibot";
import { CommandError } from "../errors.js";
import type { Caller, Permission } from "./access.js";
import { type Args, type CommandContext, namedMember } from "./context.js";

export type ArgsSchema = v.GenericSchema<object, object> & { readonly entries: v.ObjectEntries };

/** Both options open a command to callers with less authority, so an "admin" command can have neither. */
type Access =
  | {
      readonly permission: Exclude<Permission, "admin">;
      /** EXECUTE on pg_replica._call() is enough in SQL. The extension must list the command in `grantable` too. */
      readonly grantable?: true;
      /** Set this only if the handler has no effects other than the ones that dry-run.ts intercepts. */
      readonly hasDryRun?: true;
    }
  | { readonly permission: "admin"; readonly grantable?: never; readonly hasDryRun?: never };

type Declaration<A extends ArgsSchema, Result> = Access & {
  /** Parsed by the agent that runs the handler. */
  readonly args: A;
  /** Replaces the usual error for an argument that `args` rejects. */
  readonly invalidArgument?: (path: string) => CommandError;
  /** Checked by the CLI. It must accept the results of the previous release too. */
  readonly result: v.GenericSchema<Result>;
  /** The handler mostly waits for an event, so its callers must not wait for each other. See running-commands.ts. */
  readonly isLongPoll?: true;
  /** True if this input, which has not been parsed yet, needs "admin" instead of `permission`. */
  readonly needsAdmin?: (input: Args) => boolean;
  /** Narrows `permission`. The input has not been parsed yet. @throws CommandError */
  readonly restrict?: (caller: Caller, input: Args) => void;
};

/** `Node` is what the handler needs of the agent's components, in addition to the context. */
export type Command<A extends ArgsSchema, Result, Node> = Declaration<A, Result> & {
  /** The agent that receives the command, or the agent of the member in the argument `node`. */
  readonly runsOn: "receiver" | "namedNode";
  /** Checked before the command is forwarded or its arguments are parsed. @throws CommandError */
  requires?(node: Node): unknown;
  run(context: CommandContext, args: v.InferOutput<A>, node: Node): NoInfer<Result> | Promise<NoInfer<Result>>;
};

/** A command that the receiving agent answers even before it has joined a cluster, when there is no context yet. */
export type EarlyCommand<A extends ArgsSchema, Result, Agent> = Declaration<A, Result> & {
  readonly runsOn: "anyAgent";
  run(agent: Agent, args: v.InferOutput<A>): Promise<NoInfer<Result>>;
};

export type AnyCommand<Node> = Command<ArgsSchema, unknown, Node>;

export function command<A extends ArgsSchema, Result, Node = unknown>(entry: Command<A, Result, Node>) {
  return entry;
}

export function earlyCommand<A extends ArgsSchema, Result, Agent>(entry: EarlyCommand<A, Result, Agent>) {
  return entry;
}

/** Runs the handler, or forwards the command to the agent that must run it. @throws CommandError */
export async function execute<Node>(
  name: string,
  entry: AnyCommand<Node>,
  input: Args,
  context: CommandContext,
  node: Node,
): Promise<unknown> {
  entry.requires?.(node);
  const member = entry.runsOn === "namedNode" ? namedMember(context, input.node) : null;
  if (member === null || member.id === context.selfId) return entry.run(context, parseArgs(entry, input), node);
  // The input is passed on as it is, because a newer agent may know more arguments.
  return context.askMember(member, name, input);
}

/** The message does not quote the value, which may be a secret. @throws CommandError */
export function parseArgs(entry: Declaration<ArgsSchema, unknown>, input: Args): object {
  const parsed = v.safeParse(entry.args, input);
  if (parsed.success) return parsed.output;
  const path = String(v.getDotPath(parsed.issues[0]));
  throw entry.invalidArgument?.(path) ?? new CommandError("bad-request", `invalid argument "${path}"`, "", "22023");
}
