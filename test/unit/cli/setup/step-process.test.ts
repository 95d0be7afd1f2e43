import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";

const source = (path: string) => JSON.stringify(import.meta.resolve(`../../../../src/cli/${path}.js`));
const directory = mkdtempSync(join(tmpdir(), "pgr-"));
after(() => rmSync(directory, { recursive: true }));

/** Performs the steps in its arguments and prints their outcomes. With the argument "serve", it is its own child. */
const program = join(directory, "program.mjs");
writeFileSync(
  program,
  `import { spawn } from "node:child_process";
  import { CliError } from ${source("errors")};
  import { realTerminal } from ${source("output/terminal")};
  import { runInChild, serveSteps } from ${source("setup/step-process")};
  const steps = {
    pid: () => process.pid,
    nothing: () => undefined,
    refuse() { throw new CliError("bad-usage", "it is refused", "Do something else."); },
    crash: () => process.kill(process.pid, "SIGKILL"),
    hang() {
      spawn("sleep", ["600"], { stdio: "inherit" });
      console.error("hanging");
      return new Promise(() => {});
    },
  };
  if (process.argv[2] === "serve") await serveSteps(realTerminal(), async ({ name }) => steps[name]());
  else {
    const outcomes = [];
    const describe = ({ message, hint, exitCode }) => ({ message, hint, exitCode });
    for (const name of process.argv.slice(2)) outcomes.push(await runInChild("serve", { name }).catch(describe));
    console.log(JSON.stringify(outcomes));
  }`,
);

/** Standard error closes only when the children, which inherit it, have ended too. */
async function perform(...steps: string[]): Promise<unknown[]> {
  const command = spawn(process.execPath, [program, ...steps]);
  const [output, errors] = await Promise.all([text(command.stdout), text(command.stderr)]);
  assert.equal(errors, "");
  return JSON.parse(output);
}

test("one process serves a command's steps, and ends with the command", async () => {
  const [first, nothing, last] = await perform("pid", "nothing", "pid");
  assert.equal(typeof first, "number");
  assert.deepEqual([nothing, last], [null, first]);
});

test("a step that fails reports its error, and the next step gets a new process", async () => {
  const [first, refusal, crash, last] = await perform("pid", "refuse", "crash", "pid");
  assert.deepEqual(refusal, { message: "it is refused", hint: "Do something else.", exitCode: 2 });
  assert.deepEqual(crash, {
    message: "a step ended with SIGKILL",
    hint: "Run this command again to continue.",
    exitCode: 1,
  });
  assert.equal(typeof last, "number");
  assert.notEqual(last, first);
});

test("a command that is killed during a later step takes that step's programs with it", async () => {
  const command = spawn(process.execPath, [program, "pid", "hang"], { stdio: ["ignore", "ignore", "pipe"] });
  assert.equal(String(await once(command.stderr, "data")), "hanging\n");
  command.kill("SIGKILL");
  await once(command, "close");
});
