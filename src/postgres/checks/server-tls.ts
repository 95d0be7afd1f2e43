/** Checks the server's own TLS files. A reload ignores unusable files, but a start fails on them. */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { stat } from "node:fs/promises";
import { resolve } from "node:path";
import { type Finding, reloadBlocker } from "../../control/values/findings.js";
import { readText } from "../../storage/limited-read.js";
import type { Installation, StartSettings } from "../config/start-settings.js";
import { pathProblem } from "../os/system.js";
import { isOn } from "./startup.js";

export const defaultTlsFiles = {
  ssl_cert_file: "server.crt",
  ssl_key_file: "server.key",
  ssl_ca_file: "",
  ssl_crl_file: "",
  ssl_dh_params_file: "",
};
type Setting = keyof typeof defaultTlsFiles;

export const revocationSettings = ["ssl_crl_file", "ssl_crl_dir"] as const;

/** The files that the server reads at each reload, beginning with its certificate. */
export function serverTlsFiles(pgdata: string, values: StartSettings["values"]): string[] {
  const files = Object.entries(defaultTlsFiles).map(([setting, standard]) => values.get(setting) ?? standard);
  return isOn(values, "ssl") ? files.filter((file) => file !== "").map((file) => resolve(pgdata, file)) : [];
}

export async function checkServerTls(
  { pgdata }: Pick<Installation, "pgdata">,
  values: StartSettings["values"],
): Promise<Finding[]> {
  if (!isOn(values, "ssl")) return [];
  const path = (setting: Setting) => resolve(pgdata, values.get(setting) ?? defaultTlsFiles[setting]);
  const blocker = (setting: Setting, problem: string, fix = `Restore the file, or correct ${setting}.`) =>
    reloadBlocker("restart", setting, `file "${path(setting)}" (${setting}) ${problem}`, fix);

  const findings: Finding[] = [];
  for (const setting of (Object.keys(defaultTlsFiles) as Setting[]).filter(
    (name) => values.get(name) || defaultTlsFiles[name],
  )) {
    const problem = await pathProblem(path(setting), "readable");
    if (problem !== null) findings.push(blocker(setting, problem));
  }
  if (findings.length > 0) return findings;

  if (!(await isPrivate(path("ssl_key_file"), pgdata))) {
    return [
      blocker(
        "ssl_key_file",
        "has the wrong owner or permissions",
        "Give it to the server's user with mode 0600, or to root with mode 0640.",
      ),
    ];
  }
  const certificate = await parseFile(path("ssl_cert_file"), (pem) => new X509Certificate(pem));
  if (certificate === null) return [blocker("ssl_cert_file", "is not a PEM certificate")];
  const key = await parseFile(path("ssl_key_file"), createPrivateKey);
  if (key !== null)
    return certificate.checkPrivateKey(key) ? [] : [blocker("ssl_key_file", "does not match the certificate")];
  return values.get("ssl_passphrase_command") ? [] : [blocker("ssl_key_file", "is not an unencrypted PEM private key")];
}

async function isPrivate(path: string, pgdata: string): Promise<boolean> {
  const { uid, mode } = await stat(path);
  return uid === 0 ? (mode & 0o037) === 0 : uid === (await stat(pgdata)).uid && (mode & 0o077) === 0;
}

async function parseFile<T>(path: string, parse: (pem: string) => T): Promise<T | null> {
  const pem = await readText(path);
  try {
    return parse(pem);
  } catch {
    return null;
  }
}
