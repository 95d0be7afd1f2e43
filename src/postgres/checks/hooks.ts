/** Checks that the program of each hook exists. Hooks are never run, and their arguments are never reported. */
import { type HookCommands, hookNames, hooks } from "../../control/config/hooks.js";
import { type Finding, findingOf, warning } from "../../control/values/findings.js";
import { programProblem, runProgram } from "../os/system.js";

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

export async function checkHooks(commands: HookCommands, pgdata: string): Promise<Finding[]> {
  const findings: Finding[] = [];
  for (const name of hookNames) {
    const { setting, blocksPromotion } = hooks[name];
    for (const finding of await checkHook(setting, commands[name], pgdata))
      findings.push(blocksPromotion ? findingOf({ cannotBePromoted: true }, { ...finding, level: "error" }) : finding);
  }
  return findings;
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
