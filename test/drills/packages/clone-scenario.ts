// Follows the README from a fresh clone to an application that writes. The control machine has only Ansible.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, it } from "node:test";
import { Site } from "./ansible-site.js";
import { asApplication } from "./application-host.js";
import { derive, inSource, type Release, sourceArchive } from "./images.js";
import { Machine } from "./machine.js";

const route = /^```sh\n(scripts\/package\.sh.*?)\n```/ms.exec(readFileSync("README.md", "utf8"))?.[1] ?? "";
const [build = "", copy = "", play = ""] = route.split("\n");

/** Declares the tests. Call it inside `describe`. */
export function testFromClone(release: Release): void {
  const site = new Site();
  let control: Machine;
  const runPlaybook = () => control.run(`cd /root/src\n${play}`, site.networkOfControl);

  before(async () => {
    const image = await derive(release, "ansible-control", (machine) =>
      machine.run("apt-get update && apt-get install -y --no-install-recommends ansible openssh-client"),
    );
    await site.open(release);
    for (const host of ["db1", "db2", "db3", "app"] as const) await site.install(host);
    control = new Machine(image, { "/source": await sourceArchive() }, { [site.home]: site.home });
    await control.run(`mkdir -p ~/.ssh; cp ${site.home}/ssh_config ~/.ssh/config`);
  });
  after(async () => {
    await control?.destroy();
    await site.close();
  });

  it("the README's commands lead to an application that writes, without a repository", async (t) => {
    const start = performance.now();
    const seconds = () => Math.round((performance.now() - start) / 1000);
    const edit = `sed -i 's/postgres_version: .*/postgres_version: ${release.major}/' inventory.yml`;
    const files = await inSource(control, `${build}\n${copy}\n${edit}`);
    const built = seconds();
    assert.match(files, /^\S+-pg-replica_\S+\.deb\n\S+pg-replica-proxy_\S+\.deb$/);
    const url = /"pg_replica_url": "(.*)"/.exec(await runPlaybook())?.[1] ?? assert.fail("the playbook shows no URL");
    const password = encodeURIComponent(await control.run("cat /root/src/app_password"));
    await asApplication(
      site.networkOf("app"),
      site.on("app").fromOutside(`${url}&password=${password}`),
      "CREATE TABLE orders AS SELECT 1",
    );
    t.diagnostic(`from a clone to the first write: ${seconds()} s, of which the packages took ${built} s`);
    assert.equal(await site.on("db1").run("ls /etc/apt/sources.list.d"), "");
  });

  it("the build has installed no server, and no tool that only a repository needs", async () => {
    assert.equal(await control.run("find /usr -type f -name postgres; command -v clang rpm helm mkdocs || true"), "");
  });

  it("a second run changes nothing, and does not need the files", async () => {
    await control.run("rm -r /root/src/dist");
    assert.deepEqual((await runPlaybook()).match(/changed=\d+/g), Array(4).fill("changed=0"));
  });

  it("with Ubuntu's os-release, one command makes a repository for that release", async () => {
    const output = await inSource(
      control,
      `rm /etc/os-release; printf '%s\\n' ID=ubuntu 'VERSION_ID="24.04"' VERSION_CODENAME=noble > /etc/os-release
      apt-get install -y --no-install-recommends gpg gpg-agent >&2
      gpg --batch --passphrase '' --quick-generate-key throwaway ed25519 sign never
      scripts/release.sh --allow-system-pgbouncer --key throwaway --base-url http://127.0.0.1 --pg ${release.major} --fast >&2
      gpgconf --kill gpg-agent; command -v mmdebstrap rpm helm mkdocs || true
      grep -h ^Version: dist/release/apt/dists/noble/main/*/Packages`,
    );
    assert.match(output, /^(Version: [\d.]+-1\.ubuntu24\.04\n?){2}$/);
  });
}
