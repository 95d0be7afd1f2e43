// Runs the commands of pg_replica.service without systemd.
import { readFileSync } from "node:fs";
import { runTool } from "../harness/installation.js";

/** Expands the line as systemd does, and appends `more`. @returns the standard output */
export function runUnitLine(
  key: "ExecStartPre" | "ExecStart",
  variables: { readonly PGDATA: string; readonly PGBIN: string; readonly CONFIG_OPTION: string },
  ...more: string[]
): Promise<string> {
  const unit = readFileSync("packaging/systemd/pg_replica.service", "utf8");
  const script = new RegExp(`^${key}=/bin/sh -c '([^'%\\\\]*)' sh \\$CONFIG_OPTION$`, "m").exec(unit)?.[1];
  if (script === undefined) throw new Error(`the unit's ${key} has an unexpected form`);
  const options = variables.CONFIG_OPTION.split(" ").filter(Boolean);
  return runTool("/bin/sh", ["-c", script.replaceAll("$$", () => "$"), "sh", ...options, ...more], variables);
}
