/** How a request reaches the agent's command table, which decides what each kind of caller may run. */

export type HttpCallerKind = "httpReader" | "httpOperator" | "httpAdmin" | "httpPooler";

type Args = Readonly<Record<string, unknown>>;

/** Rejects with an error that has `code`, `message` and `hint` when the cluster refuses. */
export type Dispatch = (name: string, args: Args, caller: HttpCallerKind) => Promise<unknown>;

/** Runs a command for the caller of one request. Routes get only this, so they cannot choose their caller. */
export type RunCommand = (name: string, args: Args) => Promise<unknown>;

export function onBehalfOf(caller: HttpCallerKind, dispatch: Dispatch): RunCommand {
  return (name, args) => dispatch(name, args, caller);
}
