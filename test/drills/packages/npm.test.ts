// Installs pg_replica with npm, on a machine from which the source tree is then deleted.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { builderImage, debian12, debian13, inSource, on, sourceArchive } from "./images.js";
import { Machine } from "./machine.js";

const guide = readFileSync("docs/setup/packages.md", "utf8").split("\n");
const command = (pattern: RegExp) =>
  guide.find((line) => pattern.test(line)) ?? assert.fail(`no line matches ${pattern}`);

const origins = {
  "a tarball": `${command(/^npm pack/)}\n${command(/^npm install .*tgz/)}`,
  "a Git URL": `apt-get update && apt-get install -y --no-install-recommends git
    git init -q && git add . && git -c user.name=test -c user.email=test@localhost commit -qm test
    cd /; ${command(/^npm install .*git\+/).replace(/git\+\S+/, "git+file:///root/src")}`,
};

// Node.js is in a home directory that the server cannot read, as it would be with nvm.
const useNode = "PATH=$PATH:$(echo /root/.cache/pg_replica/node-*/bin); chmod 700 /root";

for (const release of [debian12, debian13]) {
  for (const [origin, install] of Object.entries(origins)) {
    test(`pg_replica installs from ${origin} and fails over on ${release.name}`, on(release), async (t) => {
      const machine = new Machine(await builderImage(release), { "/source": await sourceArchive() });
      t.after(() => machine.destroy());
      await inSource(machine, `${useNode}; make -s uninstall\n${install}\ncd /; rm -rf /root/src`);
      const run = (script: string) => machine.run(`${useNode}; ${script}`);
      await assert.rejects(run("pg_replica demo --failover"), /hint: Run "pg_replica install-extension"/);
      await run(command(/^pg_replica install-extension/));
      await run(`grep -x Environment=PGBIN=/usr/lib/postgresql/${release.major}/bin /usr/local/lib/systemd/system/*`);
      assert.match(await run(command(/^pg_replica demo/)), /All checks passed/);
    });
  }
}
