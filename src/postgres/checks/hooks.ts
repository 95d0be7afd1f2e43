/** Checks that the program of each hook exists. Hooks are never run, and their arguments are never reported. */
import { type Finding, warning } from "../../control/values/findings.js";
import { programProblem, runProgram } from "../os/system.js";

export interface HookCommands {
  readonly prePromote: string;
  readonly preSwitchover?: string;
  readonly onRoleChange: string;
}

/** A shell word without expansions. */
const literalWord = String.raw`(?:[\p{L}\p{N}_./+@%:,-]|\\.|'[^']*'|"[^"$\x60\\]*")+`;
const firstWord = new RegExp(
  String.raw`^\s*(?:(?!PATH=)\w+=(?:${literalWord})?\s+)*(?:exec\s+)?(${literalWord})(?=$|[\s;&|])(?!\s*\()`,
  "u",
);

/** Returns the program that a shell command starts with, or null if only running the command would tell. */
export function programOf(command: string): string | null {
  const word = firstWord.exec(command)?.[1];
  return word?.replace(/\\(.)|'([^']*)'|"([^"]*)"/g, "$1$2$3") ?? null;
}

export async function checkHooks(
  { prePromote, preSwitchover = "", onRoleChange }: HookCommands,
  pgdata: string,
): Promise<Finding[]> {
  const vetoes = await checkHook("pg_replica.pre_promote", prePromote, pgdata);
  return [
    ...vetoes.map((finding): Finding => ({ ...finding, level: "error", blocks: ["promotion"] })),
    ...(await checkHook("pg_replica.pre_switchover", preSwitchover, pgdata)),
    ...(await checkHook("pg_replica.on_role_change", onRoleChange, pgdata)),
  ];
}

async function checkHook(setting: string, command: string, pgdata: string): Promise<Finding[]> {
  const program = programOf(command);
  if (program === null) return [];
  const problem = await programProblem(program, pgdata, process.env.PATH ?? "");
  if (problem === null || (await isKnownToShell(program))) return [];
  return [
    warning(
      "hooks",
      setting,
      `program "${program}" (${setting}) ${problem}`,
      `Install the program and make it executable, or correct ${setting}.`,
    ),
  ];
}

/** True for built-in commands and reserved words. */
async function isKnownToShell(name: string): Promise<boolean> {
  return !name.includes("/") && (await runProgram("/bin/sh", ["-c", 'command -v -- "$1"', "sh", name])).ok;
}
