// Builds the .deb from the working tree with this machine's Node.js, and installs it on three machines under systemd.
// @postgres installed
// @long
import { execFile } from "node:child_process";
import { readFileSync, rmSync } from "node:fs";
import { dirname } from "node:path";
import { after, describe } from "node:test";
import { promisify } from "node:util";
import { containerProblem, debian12, debian13 } from "../../drills/packages/images.js";
import { testUnderSystemd } from "../../drills/packages/systemd-scenario.js";
import { major, temporaryDirectory } from "../../harness/installation.js";

// A package depends on the C library and the server version of the machine that built it.
const suite = /^VERSION_CODENAME=(.*)/m.exec(readFileSync("/etc/os-release", "utf8"))?.[1];
const release = [debian12, debian13].find((known) => known.suite === suite && known.major === major);
const skip = containerProblem || (release === undefined && "needs Debian 12 or 13 with its own PostgreSQL version");

describe("the Debian package under systemd", { skip }, () => {
  if (release === undefined) return;
  const output = temporaryDirectory();
  after(() => rmSync(output, { recursive: true, force: true }));

  async function build(): Promise<string> {
    const runtime = dirname(dirname(process.execPath));
    const args = ["--format", "deb", "--fast", "--runtime", runtime, "--output", output];
    await promisify(execFile)("scripts/package.sh", args);
    return output;
  }

  testUnderSystemd({ release, adopt: true, witness: false, build });
});
