// Runs the commands of docs/quickstart.md. The first one rebuilds and reinstalls pg_replica.
// @tier quick
// @alone
import assert from "node:assert/strict";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { appendFileSync, readFileSync, rmSync } from "node:fs";
import { after, test } from "node:test";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import { account, bindir, temporaryDirectory } from "../../harness/installation.js";
import { trackLog } from "../../harness/logs.js";
import { Hopeless, waitFor } from "../../harness/wait.js";

const directory = temporaryDirectory();
const transcript = `${directory}/terminal.log`;
const saveTranscript = trackLog(transcript);
const running: Shell[] = [];
after(async () => {
  saveTranscript();
  await Promise.all(running.map((shell) => shell.end()));
  rmSync(directory, { recursive: true, force: true });
});

/** The lines of the first block of commands below the heading. */
function readmeCommands(heading: string): string[] {
  const text = readFileSync("docs/quickstart.md", "utf8");
  const section = text.slice(text.indexOf(`${heading}\n`));
  const block = /^```sh\n(.*?)^```$/ms.exec(section)?.[1];
  assert(block !== undefined, `docs/quickstart.md has no block of commands below "${heading}"`);
  return block.trim().split("\n");
}

/** Other tests may use the ports and the folder that the quick start names. */
async function elsewhere(commands: readonly string[]): Promise<string[]> {
  const text = commands.join("\n");
  const named = [...new Set(text.match(/\b(?:55|74|84)\d\d\b/g) ?? [])];
  assert(named.length > 0, "the quick start names the ports of its nodes");
  const ports = await freePorts(named.length);
  return named
    .reduce((changed, port, index) => changed.replaceAll(port, String(ports[index])), text)
    .replace("N=/tmp/pg_replica ", `N=${directory}/n `)
    .replace("unix_socket_directories=/tmp ", `unix_socket_directories=${directory} `)
    .split("\n");
}

interface Answer {
  readonly code: number;
  readonly reported: string;
}

const describe = ({ code, reported }: Answer) => `${reported} (exit code ${code})`;

/** A shell with job control that runs one command at a time. */
class Shell {
  readonly #child: ChildProcess;
  #reported = "";
  #count = 0;

  constructor() {
    this.#child = spawn("bash", ["--norc", "--noprofile", "-m"], {
      ...account,
      cwd: directory,
      detached: true,
      stdio: ["pipe", "pipe", "pipe"],
      env: { PATH: `${bindir}:${process.env.PATH ?? ""}`, HOME: directory, LANG: "C.UTF-8" },
    });
    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      stream?.on("data", (data: Buffer) => {
        this.#reported += data.toString();
        appendFileSync(transcript, data);
      });
    }
    running.push(this);
  }

  async run(command: string): Promise<Answer> {
    this.#count += 1;
    const end = `<<${this.#count}:`;
    const from = this.#reported.length;
    this.#child.stdin?.write(`${command}\necho "${end}$?>>"\n`);
    return waitFor(`"${command}" to finish`, () => {
      const reported = this.#reported.slice(from);
      const code = new RegExp(`${end}(\\d+)>>`).exec(reported)?.[1];
      if (code !== undefined) return { code: Number(code), reported: reported.slice(0, reported.indexOf(end)).trim() };
      if (this.#child.exitCode !== null) throw new Hopeless(`the shell exited: ${reported}`);
      return reported;
    });
  }

  /** Repeats a command, as the page tells its reader to while the cluster is not ready. */
  repeat(command: string, isExpected: (answer: Answer) => boolean): Promise<Answer> {
    const attempt = () => this.run(command).then((answer) => (isExpected(answer) ? answer : describe(answer)));
    return waitFor(`the expected output of "${command}"`, attempt, 60_000, 250);
  }

  /** Also stops its background jobs. */
  async end(): Promise<void> {
    const { exitCode } = this.#child;
    if (exitCode !== null) return;
    const ended = new Promise((resolve) => this.#child.on("close", resolve));
    this.#child.stdin?.end("kill $(jobs -p) 2>/dev/null\nwait\n");
    await ended;
  }
}

/** The states of a, b and c in what `list` prints. */
function states({ reported }: Answer): string[] {
  return [..."abc"].map((name) => {
    const row = new RegExp(`^\\| ${name} +\\| [\\d.:]+ +\\| (\\w+(?: \\w+)?) +\\| (\\w+)`, "m").exec(reported);
    return row === null ? "missing" : `${row[1]} ${row[2]}`;
  });
}

test("the quick start's ten commands create a cluster that survives a crash of the primary", async () => {
  const commands = await elsewhere(readmeCommands("## Three nodes on one machine"));
  assert(commands.length <= 10, `${commands.length} commands`);
  const [install = "", environment = "", init = "", joinB = "", joinC = "", list = "", ...rest] = commands;
  const [create = "", kill = "", insert = "", listAgain = ""] = rest;
  // The other commands run as an ordinary user, who may be unable to write to the repository.
  const env = { ...process.env, PG_REPLICA_LINK_DIR: `${directory}/bin` };
  execFileSync("bash", ["-c", install], { env, stdio: ["ignore", "ignore", "inherit"] });
  const shell = new Shell();
  for (const command of [environment, init, joinB, joinC]) {
    const answer = await shell.run(command);
    assert.equal(answer.code, 0, describe(answer));
  }
  await shell.repeat(list, (answer) => {
    const [a, ...others] = states(answer);
    return a === "Primary running" && others.every((state) => state === "Quorum Standby streaming");
  });
  const waitUntilTrue = (query: string) =>
    shell.repeat(`psql "$(pg_replica uri -D $N/b -U postgres)" -XAtc "${query}"`, ({ reported }) =>
      /^t$/m.test(reported),
    );
  await waitUntilTrue("SELECT count(*) = 3 FROM pg_replica.members() WHERE raft_role IN ('leader', 'voter')");
  await shell.repeat(create, ({ code }) => code === 0);
  const killed = await shell.run(kill);
  assert.equal(killed.code, 0, describe(killed));
  const inserted = await shell.repeat(insert, ({ code }) => code === 0);
  assert.match(inserted.reported, /INSERT 0 1/);
  const back = await shell.repeat(listAgain, (answer) => {
    const [a, ...others] = states(answer);
    return a === "Quorum Standby streaming" && others.sort().join() === "Primary running,Quorum Standby streaming";
  });
  assert.equal(back.code, 0);
});
