// Runs the commands that the quick start shows.
import assert from "node:assert/strict";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { readFileSync, rmSync } from "node:fs";
import { after, test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import { bindir, temporaryDirectory, account as user } from "../../harness/installation.js";

const deadlineMs = 60_000;

const directory = temporaryDirectory();
const running: Shell[] = [];
after(async () => {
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
  readonly said: string;
}

/** A shell that is told one command after the other, as a person does. */
class Shell {
  readonly #child: ChildProcess;
  #said = "";
  #count = 0;

  constructor() {
    this.#child = spawn("bash", ["--norc", "--noprofile", "-m"], {
      ...user,
      cwd: directory,
      detached: true,
      stdio: ["pipe", "pipe", "pipe"],
      env: { PATH: `${bindir}:${process.env.PATH ?? ""}`, HOME: directory, LANG: "C.UTF-8" },
    });
    for (const stream of [this.#child.stdout, this.#child.stderr]) {
      stream?.on("data", (data: Buffer) => {
        this.#said += data.toString();
      });
    }
    running.push(this);
  }

  async run(command: string): Promise<Answer> {
    this.#count += 1;
    const end = `<<${this.#count}:`;
    const from = this.#said.length;
    this.#child.stdin?.write(`${command}\necho "${end}$?>>"\n`);
    for (const untilMs = performance.now() + deadlineMs; ; await delay(20)) {
      const said = this.#said.slice(from);
      const code = new RegExp(`${end}(\\d+)>>`).exec(said)?.[1];
      if (code !== undefined) return { code: Number(code), said: said.slice(0, said.indexOf(end)).trim() };
      assert(this.#child.exitCode === null, `the shell ended at ${command}: ${said}`);
      assert(performance.now() < untilMs, `no end of "${command}" within ${deadlineMs} ms: ${said}`);
    }
  }

  /** Again and again, as somebody who waits for it does. */
  async until(command: string, wanted: (answer: Answer) => boolean): Promise<Answer> {
    for (const untilMs = performance.now() + deadlineMs; ; await delay(100)) {
      const answer = await this.run(command);
      if (wanted(answer)) return answer;
      assert(performance.now() < untilMs, `"${command}" still says, after ${deadlineMs} ms: ${this.describe(answer)}`);
    }
  }

  describe({ code, said }: Answer): string {
    return `${said} (exit code ${code})\nall that was said:\n${this.#said.slice(-6000)}`;
  }

  /** With all that it started. */
  async end(): Promise<void> {
    const { exitCode } = this.#child;
    if (exitCode !== null) return;
    const ended = new Promise((resolve) => this.#child.on("close", resolve));
    this.#child.stdin?.end("kill $(jobs -p) 2>/dev/null\nwait\n");
    await ended;
  }
}

/** The states of a, b and c in what `list` prints. */
function states({ said }: Answer): string[] {
  return [..."abc"].map((name) => {
    const row = new RegExp(`^\\| ${name} +\\| [\\d.:]+ +\\| (\\w+) +\\| (\\w+)`, "m").exec(said);
    return row === null ? "missing" : `${row[1]} ${row[2]}`;
  });
}

test("the quick start's ten commands lead from nothing to a killed primary and back", async () => {
  const commands = await elsewhere(readmeCommands("## Three nodes on one machine"));
  assert(commands.length <= 10, `${commands.length} commands`);
  const [install = "", environment = "", init = "", joinB = "", joinC = "", list = "", ...rest] = commands;
  const [create = "", kill = "", insert = "", listAgain = ""] = rest;
  // Building is done in the repository, with what is there already; the rest as an ordinary user, who may not write there.
  execFileSync("bash", ["-c", install], { stdio: ["ignore", "ignore", "inherit"] });
  const shell = new Shell();
  for (const command of [environment, init, joinB, joinC]) {
    const answer = await shell.run(command);
    assert.equal(answer.code, 0, shell.describe(answer));
  }
  await shell.until(list, (answer) => {
    const [a, ...others] = states(answer);
    return a === "Primary running" && others.every((state) => state === "Replica streaming");
  });
  await shell.until(create, ({ code }) => code === 0);
  const killed = await shell.run(kill);
  assert.equal(killed.code, 0, shell.describe(killed));
  const inserted = await shell.until(insert, ({ code }) => code === 0);
  assert.match(inserted.said, /INSERT 0 1/);
  const back = await shell.until(listAgain, (answer) => {
    const [a, ...others] = states(answer);
    return a === "Replica streaming" && others.sort().join() === "Primary running,Replica streaming";
  });
  assert.equal(back.code, 0);
});
