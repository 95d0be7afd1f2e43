/** Keeps a server's certificate revocation lists in force when `setup` adopts or copies it. */
import { existsSync } from "node:fs";
import { isAbsolute, resolve } from "node:path";
import { credentialFiles } from "../../agent/adapters/provisioning/files.js";
import type { InheritedConfig } from "../../agent/requests/provisioning-messages.js";
import { revocationSettings } from "../../postgres/checks/server-tls.js";
import { parseBoolean } from "../../postgres/config/start-settings.js";
import { readText } from "../../storage/limited-read.js";
import { isOwnAuthority, parseCertificates, verifyNotRevoked } from "../../transport/pki.js";
import { CliError, describeError } from "../errors.js";
import { readPresentSettings } from "../node/adopt-access.js";
import type { Plan } from "./layout.js";

/**
 * With a list, the server rejects every certificate whose CA has none, and those of the other nodes may be among them. Lists
 * are therefore turned off if they cannot concern any certificate that the server is going to accept.
 * @returns the settings that turn them off
 * @throws CliError if the lists are needed, but would keep the nodes out
 */
export async function obsoleteLists(
  plan: Pick<Plan, "pgdata" | "bindir" | "configFile" | "set">,
  files: { readonly ca: string; readonly cert: string } = credentialFiles,
): Promise<Record<string, string>> {
  const values = await readPresentSettings(plan);
  const paths = revocationSettings.map((name) => plan.set[name] ?? values.get(name) ?? "");
  const names = revocationSettings.filter((_, at) => paths[at] !== "");
  if (names.length === 0) return {};
  const [file = "", directory = ""] = paths.map((path) => path && resolve(plan.pgdata, path));
  const ca = await readText(files.ca);
  try {
    await verifyNotRevoked(await readText(files.cert), ca, { file, directory });
    return {};
  } catch (error) {
    const wereInForce = parseBoolean(values.get("ssl") ?? "") === true && Boolean(values.get("ssl_ca_file"));
    const areObsolete = !wereInForce || parseCertificates(ca).every(isOwnAuthority);
    if (areObsolete && !names.some((name) => name in plan.set))
      return Object.fromEntries(names.map((name) => [name, ""]));
    throw new CliError(
      "bad-certificate",
      `with ${names.join(" and ")}, the server would reject the nodes' certificates: ${describeError(error)}`,
      `Add a current revocation list for each CA in "${files.ca}", and run setup again. To accept revoked certificates instead, add ${names.map((name) => `--set ${name}=`).join(" ")}.`,
    );
  }
}

/** A standby without the primary's lists would accept revoked certificates. @throws CliError */
export function requireLists({ set }: Plan, { serverSettings, nodeSettings }: InheritedConfig): void {
  for (const name of revocationSettings) {
    const path = set[name] ?? nodeSettings[name] ?? serverSettings[name] ?? "";
    if (!isAbsolute(path) || existsSync(path)) continue;
    throw new CliError(
      "bad-config",
      `the primary checks certificates against "${path}" (${name}), which is missing on this machine`,
      `Copy it from the primary, readable by the server's user, and run setup again. For another path, add --set ${name}=PATH.`,
    );
  }
}
