// The directories and units of every release's poolers and proxies. test/stored/proxy.mjs has their options.
import "../../support/features.js";
import assert from "node:assert/strict";
import { appendFileSync, copyFileSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Terminal } from "../../../src/cli/output/terminal.js";
import { buildProgram } from "../../../src/cli/program.js";
import { unitDirectory } from "../../../src/cli/setup/debian-habits.js";
import * as files from "../../../src/features/proxy/cli/directory/files.js";
import { iniSetting } from "../../../src/features/proxy/cli/directory/ini.js";
import { installedDirectories } from "../../../src/features/proxy/cli/directory/installed.js";
import { readPendingChanges } from "../../../src/features/proxy/cli/directory/pending-changes.js";
import { checkCertificates } from "../../../src/features/proxy/cli/directory/renewals.js";
import { type ProxySettings, readProxySettings } from "../../../src/features/proxy/cli/directory/settings.js";
import { verificationOf } from "../../../src/features/proxy/cli/directory/trust-files.js";
import { migrateDirectory, migrateUnits } from "../../../src/features/proxy/cli/migration/migrate.js";
import { namesOfKey } from "../../../src/features/proxy/cli/setup/credentials.js";
import { readInputs, writeDirectory } from "../../../src/features/proxy/cli/setup/generate.js";
import type { ServerAddress } from "../../../src/features/proxy/state/route.js";
import type { ClusterTrust } from "../../../src/features/proxy/state/trust.js";
import { isAtLeast, redirectFixedPaths, testSample } from "./samples.js";

interface Given {
  readonly key: string;
  readonly password: string;
  readonly lookupRole: string | null;
  readonly primary: ServerAddress;
  readonly agents: string[];
  readonly ca: string;
  readonly trust?: ClusterTrust;
  readonly settings?: ProxySettings;
}

const pooler = { sample: "pooler", since: "0.3.0", until: "0.9.0", port: 6433, poolMode: "session" } as const;
const proxy = { sample: "proxy", since: "0.6.0", port: 6442, poolMode: "transaction" } as const;
const textOf = (path: string) => readFileSync(path, "utf8");

/** Returns the directory that today's command line finds in these words. */
function directoryIn(words: readonly string[]): unknown {
  let command = buildProgram({} as Terminal);
  const rest = [...words];
  while (command.commands.length > 0) {
    const name = rest.shift();
    command = command.commands.find((one) => one.name() === name) ?? assert.fail(`there is no "${words.join(" ")}"`);
  }
  const { operands, unknown } = command.parseOptions(rest);
  assert.deepEqual(unknown, []);
  return operands[0] ?? command.opts().directory;
}

for (const which of [pooler, proxy]) {
  const { sample: name, port, poolMode } = which;

  testSample<Given>(`a ${name} keeps its key, its nodes and its trust`, which, ({ root, given, isSince }) => {
    const directory = join(root, name);
    const { key, agents, ca, trust, password } = given;
    migrateDirectory(directory);
    assert.deepEqual(files.readControllerSettings(directory), { port, key, agents, ca, ...(trust && { trust }) });
    assert.equal(trust !== undefined, isSince("0.9.0"));
    assert.deepEqual(files.parsePrimaryIni(textOf(files.poolerPaths(directory).primary)), {
      host: "a.example.com",
      port: 5432,
    });
    const ini = files.readIni(directory);
    assert.deepEqual(
      [iniSetting(ini, "listen_port"), iniSetting(ini, "pool_mode")],
      [`${port}`, given.settings?.poolMode ?? poolMode],
    );
    assert.equal(iniSetting(ini, "auth_user") ?? null, given.lookupRole);
    assert.equal(textOf(files.poolerPaths(directory).users), `"${given.lookupRole ?? "app"}" "${password}"\n`);
    assert.equal(files.lookupPassword(directory, namesOfKey(key).role), isSince("0.4.0") ? password : null);
  });

  testSample<Given>(`a ${name}'s units are found, and run commands that exist`, which, (sample) => {
    const directory = join(sample.root, name);
    const units = readdirSync(directory).filter((file) => file.endsWith(".service"));
    assert.equal(units.length, name === "proxy" ? 3 : 2);
    migrateDirectory(directory);
    const commands = units.flatMap(
      (unit) => textOf(join(directory, unit)).match(/(?<=\/usr\/bin\/pg_replica"? ).*/g) ?? [],
    );
    assert.notEqual(commands.length, 0);
    for (const command of commands) assert.equal(directoryIn(command.replaceAll('"', "").split(" ")), directory);

    for (const path of [unitDirectory, "/var/lib"]) mkdirSync(join(sample.root, path), { recursive: true });
    for (const unit of units) copyFileSync(join(directory, unit), join(sample.root, unitDirectory, unit));
    redirectFixedPaths(sample);
    assert.deepEqual([...installedDirectories()], [[port, directory]]);
  });

  testSample<Given>(
    `a ${name}'s migration changes no setting but to apply the access rules, and can be repeated`,
    which,
    ({ root, release }) => {
      const directory = join(root, name);
      const paths = files.poolerPaths(directory);
      const contents = () => readdirSync(directory).map((file) => [file, textOf(join(directory, file))]);
      const settings = () => textOf(paths.config).replace(`%include ${paths.version}\n`, "");
      const [original, before] = [contents(), settings()];
      migrateUnits(directory, (program) => program !== "/usr/bin/pg_replica");
      assert.deepEqual(contents(), original, "the units run another installation");
      migrateDirectory(directory);
      assert.equal(
        iniSetting(before, "auth_type"),
        name === "proxy" || isAtLeast(release, "0.10.0") ? "hba" : "scram-sha-256",
      );
      assert.equal(
        settings(),
        before.replace("auth_type = scram-sha-256", `auth_type = hba\nauth_hba_file = ${paths.hba}`),
      );
      if (name !== "proxy") assert.match(textOf(paths.hba), /^host all all 0\.0\.0\.0\/0 scram-sha-256$/m);
      const included = textOf(paths.config).match(/(?<=^%include ).*/gm) ?? [];
      assert.deepEqual(included.filter(existsSync), [paths.primary, paths.version, paths.local]);
      const migrated = contents();
      migrateDirectory(directory);
      assert.deepEqual(contents(), migrated);
    },
  );

  testSample<Given>(
    `writing a ${name}'s directory again keeps its certificate and the operator's settings`,
    which,
    ({ root, given }) => {
      const directory = join(root, name);
      const paths = files.poolerPaths(directory);
      appendFileSync(paths.local, "default_pool_size = 7\n");
      const kept = () => [paths.cert, paths.key, paths.local, paths.primary, paths.controller].map(textOf);
      const before = kept();
      const inputs = readInputs({ directory, bind: "127.0.0.1", port, poolMode });
      assert.equal(inputs.layout.verifiesServers, name === "pooler");
      writeDirectory(
        inputs,
        { key: given.key, password: given.password },
        {
          primary: null,
          agents: given.agents,
        },
      );
      assert.deepEqual(kept(), before);
      assert.equal(iniSetting(files.readIni(directory), "auth_hba_file"), paths.hba);
    },
  );
}

testSample<Given>("a pooler still watches the source of its CA", { ...pooler, since: "0.6.0" }, async ({ root }) => {
  const problems = () => checkCertificates(join(root, "pooler"), join(root, "none"), 0);
  assert.deepEqual(await problems(), []);
  writeFileSync(join(root, "ca.crt"), "half of a renewal");
  assert.match((await problems())[0]?.problem ?? "", /^keeps its previous certificate: could not use ".*ca\.crt"/);
});

testSample<Given>("a proxy keeps its options and its pending restart", proxy, ({ root, given }) => {
  const directory = join(root, "proxy");
  assert.deepEqual(readProxySettings(directory), given.settings);
  assert.deepEqual(readPendingChanges(directory), { haproxy: "restart" });
  const verification = given.trust ? { caFile: `${directory}.public/ca.crt`, coversLoopback: true } : null;
  assert.deepEqual(verificationOf(directory, given.trust), verification);
});
