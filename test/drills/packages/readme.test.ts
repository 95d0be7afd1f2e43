// Runs the README's commands on a minimal Debian installation.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { debian12, debian13, donateBuilder, freshImage, inSource, on, sourceArchive } from "./images.js";
import { Machine } from "./machine.js";

const [install, demo] = /^```sh\n(.*?)^```/ms.exec(readFileSync("README.md", "utf8"))?.[1]?.split("\n") ?? [];

for (const release of [debian12, debian13]) {
  test(`the README's commands install pg_replica and fail over on a fresh ${release.name}`, on(release), async (t) => {
    const machine = new Machine(await freshImage(release), { "/source": await sourceArchive() });
    t.after(() => machine.destroy());
    assert.equal(await machine.run("command -v node npm gcc make curl pg_config || true"), "");

    await assert.rejects(
      machine.run(`useradd -m user; su - user -c 'tar -xf /source/source.tar && scripts/install.sh'`),
      new RegExp(`Run as root: apt-get install postgresql-${release.major} `),
    );
    await assert.rejects(inSource(machine, `NODEJS_ORG_MIRROR=file:///missing ${install}`), /could not download/);
    assert.equal(await machine.run("command -v gcc pg_config || true"), "", "no build tools were installed");

    assert.match(await inSource(machine, `${install}\n${demo}`), /All checks passed/);
    assert.match(await machine.run("su - user -c 'pg_replica --version'"), /^\d+\.\d+/);
    assert.equal(await machine.run("ls /usr/lib/postgresql"), String(release.major));
    assert.equal(await machine.run("pg_lsclusters --no-header"), "");
    assert.equal(await machine.run("command -v node || true"), "");
    await donateBuilder(release, machine);
  });
}
