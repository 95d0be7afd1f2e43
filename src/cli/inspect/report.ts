/**
 * `pg_replica report`: collects a node's diagnostics in one file, with secrets removed. A part that cannot be collected
 * is replaced by a note, because reports are made when things are broken.
 *
 * Configuration files and logs are reduced to what is known to be harmless. All parts are then searched for secrets too.
 *
 * Root reads the journal and the logs that the operator names. Everything else is read as the data directory's owner, who can
 * make the node's files lead anywhere.
 */

import { execFile } from "node:child_process";
import {
  accessSync,
  closeSync,
  constants,
  existsSync,
  fstatSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readSync,
  writeFileSync,
} from "node:fs";
import { arch, cpus, freemem, loadavg, release, tmpdir, totalmem } from "node:os";
import { basename, dirname, isAbsolute, join, resolve } from "node:path";
import { promisify } from "node:util";
import colors from "picocolors";
import { describeError } from "../../control/errors.js";
import type { NodeView } from "../../control/view/node-view.js";
import { lastConfigFile } from "../../postgres/config/settings.js";
import { readConfigTree } from "../../postgres/config/tree.js";
import { runTool } from "../../postgres/server/tools.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { lifecycleFile } from "../../storage/lifecycle-file.js";
import { maxLargeFileBytes, readTextSync } from "../../storage/limited-read.js";
import { type AgentClient, AgentExitError, findAgent, readView } from "../client/agent-client.js";
import { showCluster, showHistory } from "../cluster-output.js";
import { CliError, exitCodes } from "../errors.js";
import { findNodeBindir } from "../node/bindir.js";
import type { Terminal } from "../output/terminal.js";
import { asOwnerOf, followSafely, spawnOptionsFor } from "../privileges/root.js";
import { version } from "../run.js";
import { explain } from "./explain.js";
import { hasJournal, readJournal } from "./journal.js";
import { publicMappings, publicRules, publicSettings } from "./public-config.js";
import { programTexts, publicLog, vocabularyOf } from "./public-log.js";
import { redact, secretsNamedIn } from "./redact.js";

export interface ReportFlags {
  readonly pgdata: string;
  readonly bindir?: string;
  readonly configFile?: string;
  readonly output?: string;
  readonly log?: readonly string[];
}

interface Part {
  readonly name: string;
  readonly text: string;
}

interface Place {
  readonly pgdata: string;
  readonly bindir: string;
  readonly configFile: string;
}

const notReadable = "not readable: ";
const toolTimeoutMs = 60_000;
const keptLogBytes = 4 * 1024 * 1024;

export async function runReport(flags: ReportFlags, terminal: Terminal): Promise<void> {
  const place = placeOf(flags);
  const output = resolve(
    flags.output ?? `pg_replica-report-${new Date().toISOString().replaceAll(/[:.]/g, "")}.tar.gz`,
  );
  if (existsSync(output))
    throw new CliError("exists", `file "${output}" already exists`, "Specify another file with --output.");
  requireWritable(dirname(output));
  const { files, secrets, cluster, state, serverLogs } = await asOwnerOf(place.pgdata, () => readNode(place));
  const redacted = ({ name, text }: Part): Part => ({ name, text: redact(text, secrets) });
  const programs = await programTexts(place.bindir);
  const facts = [...cluster, ...(await publicFiles(files, place, programs)), ...(await machineParts(place)), state].map(
    redacted,
  );
  const vocabulary = vocabularyOf([...programs, place.pgdata, place.bindir, ...facts.map(({ text }) => text)]);
  const logs = (await logParts(place, flags.log ?? [], serverLogs)).map(redacted);
  const clean = [...facts, ...logs.map(({ name, text }) => ({ name, text: publicLog(text, vocabulary) }))];
  await pack(output, [{ name: "README", text: contents(clean) }, ...clean]);
  terminal.print(
    `${output} has ${clean.length + 1} files; passwords, tokens and secrets were removed, but review it before sharing`,
  );
}

async function readNode(place: Place) {
  const files = await configurationFiles(place);
  const secrets = secretsNamedIn(
    files.map(({ text }) => text),
    (path) => readQuietly(isAbsolute(path) ? path : join(place.pgdata, path)),
  );
  return {
    files,
    secrets,
    cluster: await clusterParts(place),
    state: await part("state-directory.txt", () => stateListing(place)),
    serverLogs: await readLogs(serverLogFiles(place)),
  };
}

/** Fails before any work is done, with a clearer message than tar's. */
function requireWritable(directory: string): void {
  try {
    accessSync(directory, constants.W_OK);
  } catch (error) {
    const why = `cannot write the report to directory "${directory}"`;
    throw new CliError("not-writable", why, "Specify another location with --output.", exitCodes.refused, {
      cause: error,
    });
  }
}

function placeOf(flags: ReportFlags): Place {
  const pgdata = resolve(flags.pgdata);
  if (!existsSync(pgdata))
    throw new CliError("no-pgdata", `directory "${pgdata}" does not exist`, "Check -D and PGDATA.");
  const configFile = flags.configFile ?? lastConfigFile(pgdata) ?? join(pgdata, "postgresql.conf");
  return { pgdata, bindir: findNodeBindir(pgdata, flags.bindir), configFile };
}

function contents(parts: readonly Part[]): string {
  return [
    `Report of pg_replica ${version}, created ${new Date().toISOString()}.`,
    "Secrets and comments have been removed. In logs, so have SQL statements and unknown words, but not numbers.",
    "",
    ...parts.map(({ name, text }) => `${name}  ${text.length} characters`),
    "",
  ].join("\n");
}

/** Returns the output of `make`, or the reason why it failed. */
async function part(name: string, make: () => Promise<string> | string): Promise<Part> {
  try {
    return { name, text: await make() };
  } catch (error) {
    return { name, text: `not available: ${publicError(error)}\n` };
  }
}

/** An agent's last error belongs in the report only as part of the log, whose unknown words are removed. */
function publicError(error: unknown): string {
  return error instanceof AgentExitError ? "the agent has exited with an error; see the log" : describeError(error);
}

async function clusterParts({ pgdata }: Place): Promise<Part[]> {
  let agent: AgentClient;
  let view: NodeView;
  try {
    agent = await findAgent({ pgdata });
    view = await readView(agent);
  } catch (error) {
    return [{ name: "cluster.txt", text: `no agent answers here: ${publicError(error)}\n` }];
  }
  const plain = colors.createColors(false);
  const findings = () => explain(view).map(({ about, text }) => `${about}: ${text}`);
  const others = view.members.filter(({ name }) => name !== view.self.name);
  return Promise.all([
    part(
      "cluster.txt",
      () => `${showCluster(view, { format: "pretty", colors: plain })}\n\n${findings().join("\n")}\n`,
    ),
    part("history.txt", () => `${showHistory(view, "pretty")}\n`),
    part("view.json", () => json(view)),
    ...others.map(({ name }) =>
      part(`members/${name}.json`, async () => json(await agent.call("nodeView", { node: name }))),
    ),
  ]);
}

function json(value: unknown): string {
  return `${JSON.stringify(value, null, 2)}\n`;
}

interface ConfigurationFile extends Part {
  readonly format: "settings" | "hba" | "ident";
}

/** Collects the files in the server's configuration directories and those that they refer to, named so that they do not collide. */
async function configurationFiles({ pgdata, configFile }: Place): Promise<ConfigurationFile[]> {
  const directories = [...new Set([dirname(configFile), pgdata])];
  const places = directories.flatMap((directory, index) => [
    { directory, prefix: index === 0 ? "configuration" : "configuration/data-directory" },
    { directory: join(directory, "conf.d"), prefix: `configuration/${index === 0 ? "" : "data-directory/"}conf.d` },
  ]);
  const names = new Map<string, string>();
  for (const { directory, prefix } of places) {
    try {
      for (const name of namesIn(directory)) {
        if (name.endsWith(".conf")) names.set(join(directory, name), `${prefix}/${name}`);
      }
    } catch {
      // Reading the directory as a file puts the reason into the report.
      names.set(directory, `${prefix}.txt`);
    }
  }
  const { files, lines } = await readConfigTree([configFile, join(pgdata, "postgresql.auto.conf")]);
  const [hba = "", ident = ""] = ["hba", "ident"].map((kind) => {
    const given = lines.findLast(({ directive }) => directive?.name === `${kind}_file`)?.directive?.value;
    return resolve(pgdata, given ?? join(dirname(configFile), `pg_${kind}.conf`));
  });
  for (const path of [...files, hba, ident]) {
    if (!names.has(path)) names.set(path, `configuration/other/${names.size + 1}-${basename(path)}`);
  }
  return [...names].map(([path, name]) => ({
    name,
    text: readQuietly(path),
    format: path === hba || name.endsWith("/pg_hba.conf") ? "hba" : path === ident ? "ident" : "settings",
  }));
}

async function publicFiles(
  files: readonly ConfigurationFile[],
  { bindir }: Place,
  programs: readonly string[],
): Promise<Part[]> {
  const parameters = new Set(programs.flatMap((text) => text.match(/\bpg_replica\.\w+/g) ?? []));
  const onOutput = (line: string) => void parameters.add(line.split("\t")[0]?.toLowerCase() ?? "");
  // Without this list, the values of PostgreSQL's parameters are removed.
  await runTool({ bindir, tool: "postgres", args: ["--describe-config"], cwd: "/", onOutput }).catch(() => []);
  const renderers = {
    settings: (text: string) => publicSettings(text, (name) => parameters.has(name)),
    hba: publicRules,
    ident: publicMappings,
  };
  return files.map(({ name, text, format }) => ({
    name,
    text: text.startsWith(notReadable) ? `${text.split("\n")[0]}\n` : renderers[format](text),
  }));
}

function namesIn(directory: string): string[] {
  return existsSync(directory) ? followSafely(directory, (name) => readdirSync(name)) : [];
}

function readQuietly(path: string): string {
  try {
    return readTextSync(path);
  } catch (error) {
    return `${notReadable}${describeError(error)}\n`;
  }
}

async function machineParts({ pgdata, bindir }: Place): Promise<Part[]> {
  const options = {
    ...spawnOptionsFor(pgdata),
    cwd: "/",
    env: { ...process.env, LC_ALL: "C" },
    timeout: toolTimeoutMs,
  };
  const output = async (program: string, ...args: string[]) =>
    (await promisify(execFile)(program, args, options)).stdout;
  return Promise.all([
    part("versions.txt", async () =>
      [
        `pg_replica ${version}`,
        `Node.js ${process.version}`,
        (await output(join(bindir, "postgres"), "--version")).trim(),
        `Linux ${release()} ${arch()}, ${cpus().length} processors, ${totalmem()} bytes of memory (${freemem()} free), load ${loadavg().join(" ")}`,
        existsSync("/etc/os-release") ? readTextSync("/etc/os-release") : "",
      ].join("\n"),
    ),
    part("pg_controldata.txt", () => output(join(bindir, "pg_controldata"), "-D", pgdata)),
    part("disk.txt", () => output("df", "-kP", pgdata, join(pgdata, "pg_wal"))),
  ]);
}

/** Lists names, sizes and times only. `meta` and the lifecycle record are text, so their contents are included. */
function stateListing({ pgdata }: Place): string {
  const directory = join(pgdata, "pg_replica");
  const rows = namesIn(directory).map((name) => {
    const { size, mtime, mode } = lstatSync(join(directory, name));
    return `${(mode & 0o7777).toString(8)} ${String(size).padStart(12)} ${mtime.toISOString()} ${name}`;
  });
  const texts = ["meta", lifecycleFile].filter((name) => existsSync(join(directory, name)));
  const text = texts.map((name) => `\n${name}:\n${readQuietly(join(directory, name))}`);
  return [...rows, ...text, ""].join("\n");
}

/** Where the logging collector and `init --supervise` write. The service units write to the journal. */
function serverLogFiles({ pgdata }: Place): string[] {
  const current = readQuietly(join(pgdata, "current_logfiles"));
  const collected = current.startsWith(notReadable)
    ? []
    : current.split("\n").flatMap((line) => line.split(" ").slice(1));
  return [...collected.map((file) => resolve(pgdata, file)), `${pgdata}.log`];
}

/** Returns a part for each file that exists, named by its path. */
function readLogs(files: readonly string[]): Promise<Part[]> {
  return Promise.all(files.filter(existsSync).map((file) => part(resolve(file), () => tail(file))));
}

async function logParts({ pgdata }: Place, named: readonly string[], serverLogs: readonly Part[]): Promise<Part[]> {
  const logs = [...(await readLogs(named)), ...serverLogs];
  return [
    ...logs
      .filter((log) => log === logs.find(({ name }) => name === log.name))
      .map(({ name, text }, index) => ({ name: `log/${index + 1}-${basename(name)}`, text })),
    ...(hasJournal() ? [await part("log/journal.log", () => readJournal(pgdata))] : []),
  ];
}

function tail(file: string): string {
  const fd = followSafely(file, (name) => openSync(name, "r"));
  try {
    const { size } = fstatSync(fd);
    const length = Math.min(size, keptLogBytes);
    const buffer = Buffer.alloc(length);
    readSync(fd, buffer, 0, length, size - length);
    const text = buffer.toString("utf8");
    // The first line may be the end of a longer one, in which a secret would not be recognised.
    return size > length ? text.slice(text.indexOf("\n") + 1) : text;
  } finally {
    closeSync(fd);
  }
}

async function pack(output: string, parts: readonly Part[]): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), "pg_replica-report-"));
  try {
    for (const { name, text } of parts) writePart(join(directory, "pg_replica-report", name), text);
    const args = ["-C", directory, "-czf", "-", "pg_replica-report"];
    const { stdout } = await promisify(execFile)("tar", args, { encoding: "buffer", maxBuffer: maxLargeFileBytes });
    // The file is created exclusively and opened only once, so that a planted link or file is never written to.
    followSafely(dirname(output), (name) =>
      writeFileSync(join(name, basename(output)), stdout, { mode: 0o600, flag: "wx" }),
    );
  } catch (error) {
    const why = describeError(error).replace(/\/proc\/self\/fd\/\d+\//, "");
    throw new CliError("not-written", `${output}: ${why}`, "", exitCodes.failed, { cause: error });
  } finally {
    removeTreeSync(directory, "own");
  }
}

function writePart(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text, { mode: 0o600 });
}
