/** The variables that pg_ctlcluster gives a server, and that pg_replica's service would not. */
import { readFileIfThere } from "../../storage/durable-file.js";
import { CliError } from "../errors.js";

/** @throws CliError if the file sets any, because archive_command or a subscription may depend on them */
export function requireEmptyEnvironment(file: string): void {
  const names = [...(readFileIfThere(file) ?? "").matchAll(/^[ \t]*(\w+)[ \t]*=/gm)].map(([, name]) => name);
  if (names.length === 0) return;
  throw new CliError(
    "not-adoptable",
    `the server would lose these variables from "${file}": ${names.join(", ")}`,
    'Move them to the new service: run "systemctl edit pg_replica", and add Environment= lines.',
  );
}
