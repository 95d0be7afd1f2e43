/**
 * Keeps a pooler's certificates current. Its directory holds copies of the files that it was given, so that it can be moved to
 * another host, and so that PgBouncer never starts with half of a renewal. sources.json records where they came from.
 */
import { createHash, createPrivateKey, X509Certificate } from "node:crypto";
import { statSync } from "node:fs";
import { stat } from "node:fs/promises";
import { isAbsolute, resolve } from "node:path";
import * as v from "valibot";
import { describeError } from "../../../../cli/errors.js";
import { isMissing, readFileIfThere, replaceFileDurably } from "../../../../storage/durable-file.js";
import { readText } from "../../../../storage/limited-read.js";
import type { PoolerProblem } from "../../state/route.js";
import { parseJson, poolerPaths, readControllerSettings } from "./files.js";

const kinds = ["keyPair", "serverCa", "cacert"] as const;
type Kind = (typeof kinds)[number];

const sourceSchema = v.object({
  /** A certificate, followed by its key if it has one. */
  files: v.array(v.object({ path: v.string(), uid: v.number() })),
  /** Of the contents that were last copied. A copy that the operator has replaced stays until its source changes. */
  digest: v.string(),
});
const sourcesSchema = v.record(v.picklist(kinds), v.optional(sourceSchema));
type Source = v.InferOutput<typeof sourceSchema>;
export type Sources = v.InferOutput<typeof sourcesSchema>;

const everyMs = 1000;
const expiryWarningMs = 14 * 24 * 3600_000;

/** Returns undefined for a pipe or a file descriptor, which cannot be read again. */
export function describeSource(paths: readonly string[], texts: readonly string[]): Source | undefined {
  if (paths.some((path) => /^\/(dev\/(fd\/|stdin)|proc\/)/.test(path) || !statSync(path).isFile())) return undefined;
  return { files: paths.map((path) => ({ path: resolve(path), uid: statSync(path).uid })), digest: digestOf(texts) };
}

/** Keeps the kinds that `changed` does not mention. */
export function saveSources(directory: string, changed: Sources): void {
  if (Object.keys(changed).length === 0) return;
  replaceFileDurably(poolerPaths(directory).sources, JSON.stringify({ ...readSources(directory), ...changed }));
}

export class Renewals {
  readonly #directory: string;
  readonly #log: (text: string) => void;
  /** The digest of each TLS file that local.ini names; null until it has been read. */
  #localFiles = new Map<string, string | null>();
  #problems: readonly string[] = [];
  #needsReload = false;
  #dueMs = 0;

  constructor(directory: string, log: (text: string) => void) {
    this.#directory = directory;
    this.#log = log;
  }

  /** @param settings PgBouncer's */
  watchLocalFiles(settings: Readonly<Record<string, string>>): void {
    const own = Object.values(poolerPaths(this.#directory));
    const files = Object.entries(settings).filter(
      ([name, path]) => /_tls_\w+_file$/.test(name) && isAbsolute(path) && !own.includes(path),
    );
    this.#localFiles = new Map(files.map(([, path]) => [path, this.#localFiles.get(path) ?? null]));
  }

  /** Returns true once after a change that PgBouncer must reload. It reads in the background, because a mount may hang. */
  poll(): boolean {
    if (performance.now() >= this.#dueMs) void this.#refresh();
    const needsReload = this.#needsReload;
    this.#needsReload = false;
    return needsReload;
  }

  /** Never rejects. */
  async #refresh(): Promise<void> {
    this.#dueMs = Number.POSITIVE_INFINITY;
    const problems: string[] = [];
    for (const kind of kinds) {
      try {
        if ((await this.#renew(kind)) && kind !== "cacert") this.#needsReload = true;
      } catch (error) {
        problems.push(`kept the previous certificate: ${describeError(error)}`);
      }
    }
    for (const problem of problems) if (!this.#problems.includes(problem)) this.#log(problem);
    this.#problems = problems;
    for (const [path, before] of this.#localFiles) {
      const digest = await readText(path).then(
        (text) => digestOf([text]),
        () => before,
      );
      this.#localFiles.set(path, digest);
      if (before !== null && digest !== before) this.#needsReload = true;
    }
    this.#dueMs = performance.now() + everyMs;
  }

  async #renew(kind: Kind): Promise<boolean> {
    const source = readSources(this.#directory)[kind];
    const texts = source && (await readRenewed(source));
    if (!source || !texts) return false;
    const [certificate = "", key = ""] = texts;
    const paths = poolerPaths(this.#directory);
    if (kind === "keyPair") {
      replaceFileDurably(paths.key, key);
      replaceFileDurably(paths.cert, certificate, 0o644);
    } else if (kind === "serverCa") {
      replaceFileDurably(paths.serverCa, certificate);
    } else {
      const settings = readControllerSettings(this.#directory);
      if (settings === null) throw new Error(`"${paths.controller}" is missing or invalid`);
      replaceFileDurably(paths.controller, JSON.stringify({ ...settings, ca: certificate }));
    }
    // This comes last, so that the next controller repeats a renewal that was interrupted.
    saveSources(this.#directory, { [kind]: { ...source, digest: digestOf(texts) } });
    this.#log(`copied the renewed certificate "${source.files[0]?.path}"`);
    return true;
  }
}

/** @param served the file with the certificate that PgBouncer shows to clients */
export async function checkCertificates(directory: string, served: string, nowMs: number): Promise<PoolerProblem[]> {
  const problems: PoolerProblem[] = [];
  const fix = 'Renew the file in place, or give another one to "pg_replica proxy setup".';
  const warn = (problem: string) => problems.push({ level: "warning", problem, fix });
  for (const source of Object.values(readSources(directory)).filter((one) => one !== undefined))
    await readRenewed(source).catch((error) => warn(`keeps its previous certificate: ${describeError(error)}`));
  const certificate = await readText(served)
    .then((text) => new X509Certificate(text))
    .catch(() => null);
  if (certificate === null) return problems;
  const [fromMs, toMs] = [Date.parse(certificate.validFrom), Date.parse(certificate.validTo)];
  // A short-lived certificate is always near its end.
  if (toMs - nowMs < Math.min(expiryWarningMs, (toMs - fromMs) / 5))
    warn(`has a certificate that ${toMs < nowMs ? "expired" : "expires"} at ${new Date(toMs).toISOString()}`);
  return problems;
}

/** Returns null if the files are unchanged, or are not on this host. @throws Error if they cannot be used */
async function readRenewed({ files, digest }: Source): Promise<string[] | null> {
  try {
    const texts = await Promise.all(files.map(({ path }) => readText(path)));
    if (digestOf(texts) === digest) return null;
    // In a directory such as /tmp, anyone can create a file under the name of one that was deleted.
    for (const { path, uid } of files)
      if (![uid, 0, process.getuid?.()].includes((await stat(path)).uid)) throw new Error("its owner has changed");
    const [text = "", key] = texts;
    const certificate = new X509Certificate(text);
    if (key !== undefined && !certificate.checkPrivateKey(createPrivateKey(key)))
      throw new Error("the key does not match the certificate");
    return texts;
  } catch (error) {
    if (isMissing(error)) return null;
    throw new Error(`could not use "${files[0]?.path}": ${describeError(error)}`);
  }
}

function readSources(directory: string): Sources {
  return parseJson(sourcesSchema, readFileIfThere(poolerPaths(directory).sources)) ?? {};
}

function digestOf(texts: readonly string[]): string {
  return createHash("sha256").update(JSON.stringify(texts)).digest("hex");
}
