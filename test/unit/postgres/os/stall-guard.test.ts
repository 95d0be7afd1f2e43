import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { test } from "node:test";
import { writtenPages } from "../../../../src/postgres/os/process-activity.js";
import { startTimeOf } from "../../../../src/postgres/os/processes.js";
import { type StallOptions, stallLimitOf, stallVariable } from "../../../../src/postgres/os/stall-guard.js";
import { runTool, ToolError } from "../../../../src/postgres/server/tools.js";

function shell(script: string, options: StallOptions = {}): Promise<string[]> {
  return runTool({ bindir: "/bin", tool: "sh", args: ["-c", script], stallLimitMs: 2000, ...options });
}

/** Lasts for twice the limit. */
const repeat = (command: string) => `for i in 1 2 3 4 5 6 7 8 9 10; do ${command}; sleep 0.4; done`;
const copy = "head -c 200000 /dev/zero >/dev/null";

test("a program that makes no progress is killed with its descendants", async () => {
  await assert.rejects(shell("(sleep 600 & echo $!; wait) & wait"), (error) => {
    assert.ok(error instanceof ToolError);
    assert.equal(error.code, "TOOL_KILLED");
    assert.match(error.message, /^sh was terminated by SIGKILL after 2 s without progress \(PG_REPLICA_STALL_TIMEOUT/);
    assert.equal(startTimeOf(Number(error.lastLines[0])), null);
    return true;
  });
});

test("a program outlasts the limit while it prints, copies silently or is served by another host", async () => {
  let step = 0;
  const outputs = await Promise.all([
    shell(`${repeat("echo working")}; echo done`),
    shell(`${repeat(copy)}; echo done`),
    shell("sleep 4; echo done", { remoteProgress: async () => String(step++) }),
  ]);
  assert.deepEqual(
    outputs.map((lines) => lines.at(-1)),
    ["done", "done", "done"],
  );
});

test("traffic that /proc/PID/io does not count is progress, but a trickle or a silent connection is not", async (t) => {
  const server = createServer((socket) => socket.on("error", () => undefined).pipe(socket)).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());
  // Python uses send() and recv(), as libssh2 does.
  const exchange = (bytes: number, rounds: number) =>
    shell(`exec python3 -c "
import socket, time
peer = socket.create_connection(('127.0.0.1', ${(server.address() as AddressInfo).port}))
for _ in range(${rounds}):
    peer.sendall(bytes(${bytes}))
    if ${bytes}: peer.recv(${bytes}, socket.MSG_WAITALL)
    time.sleep(0.4)
print('done')"`);
  const [lines] = await Promise.all([
    exchange(50_000, 12),
    assert.rejects(exchange(50, 1000), /without progress/),
    assert.rejects(exchange(0, 1000), /without progress/),
  ]);
  assert.deepEqual(lines, ["done"]);
});

test("an unchanged remote position and the work of ignored children are not progress", async () => {
  await Promise.all([
    assert.rejects(shell("sleep 600", { remoteProgress: async () => "same" }), /without progress/),
    assert.rejects(
      shell(`while :; do ${copy}; sleep 0.1; done & wait`, { ignoresChildren: () => true }),
      /without progress/,
    ),
  ]);
});

test("the progress of a file system's flush is the kernel's count of written pages", () => {
  const count = () => Number(readFileSync("/proc/vmstat", "utf8").split("\nnr_written ")[1]?.split("\n")[0]);
  const [before, pages, after] = [count(), Number(writtenPages()), count()];
  assert.ok(before <= pages && pages <= after, `${before}, ${pages}, ${after}`);
});

test("the environment changes or removes the limit, and an invalid value is rejected", (t) => {
  t.after(() => delete process.env[stallVariable]);
  const limitWith = (text: string) => {
    process.env[stallVariable] = text;
    return stallLimitOf({ stallLimitMs: 5 });
  };
  assert.deepEqual(["", "0", "90"].map(limitWith), [5, 0, 90_000]);
  assert.throws(() => limitWith("1h"), /invalid value for PG_REPLICA_STALL_TIMEOUT: "1h"; specify whole seconds/);
});
