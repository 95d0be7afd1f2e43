import "../../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import { answer, ask, open } from "../../../../src/features/rotation/tasks/envelope.js";
import { secureHba, secureServer } from "../../../../src/features/rotation/tasks/secured-settings.js";
import { hbaBegin, hbaEnd } from "../../../../src/postgres/config/settings.js";

test("the first credentials open only with the secret and the private key of the unchanged request", async () => {
  const secrets = [Buffer.from("the secret of this cluster")];
  const asked = ask("request");
  const answered = await answer(secrets, "b", asked.request, async (body) => `key for ${body}`);
  assert.equal(open(secrets, "b", asked, answered), "key for request");
  for (const attempt of [
    () => open([], "b", asked, answered),
    () => open(secrets, "c", asked, answered),
    () => open(secrets, "b", { ...asked, privateKey: ask("").privateKey }, answered),
    () => open(secrets, "b", { ...asked, request: asked.request.replace("request", "other") }, answered),
  ])
    assert.throws(attempt, /not encrypted with a secret/);
});

const placeholder = { ssl: "on", ssl_cert_file: "server.crt" };
const servers: Array<[string, Record<string, string>, string, string[], RegExp]> = [
  ["without TLS", { ssl_ca_file: "unused" }, "host=a sslmode=disable", [], /verify-full.*node.crt/],
  ["on another address than its agent", {}, "host=other", [], /verify-ca/],
  ["with Debian's placeholder", placeholder, "host=a", [], /verify-full/],
  ["with the placeholder of init", placeholder, "host=a sslrootcert=/nonexistent", [], /ca\.crt.*verify-full/],
  ["with its own certificate", { ssl: "true" }, "host=a", ["ssl_cert_file"], /require.*node.crt/],
  [
    "with its own CA",
    { ssl: "on", ssl_ca_file: "own" },
    "host=a sslmode=verify-full sslrootcert=own",
    ["ssl_cert_file", "ssl_ca_file"],
    /verify-full(?!.*\.crt)/,
  ],
];
for (const [what, values, dsn, keeps, login] of servers) {
  test(`a server ${what} keeps ${keeps.join(" and ") || "no certificate"}, also in a second run`, () => {
    const first = secureServer(new Map(Object.entries(values)), dsn, "a:7400", values === placeholder);
    assert.deepEqual(first.keeps, keeps);
    assert.match(first.dsn, login);
    for (const name of keeps) assert(!(name in first.settings));
    const second = secureServer(new Map(Object.entries({ ...values, ...first.settings })), first.dsn, "a:7400");
    assert.deepEqual([second.dsn, second.keeps], [first.dsn, keeps]);
  });
}

test("former pg_hba.conf entries stay, and only the cluster's own role is rejected without TLS", () => {
  const before = `${hbaBegin}\nhost all old samenet md5\n${hbaEnd}\n`;
  const own = secureHba(before, "new", true, "sslcert=x");
  assert.match(own, /^#.*\nhostssl .*clientcert.*\nhostnossl .*reject\n#.*\nhost all old samenet md5\n$/);
  assert.equal(secureHba(before, "old", false, ""), before);
  assert.equal(secureHba(own, "new", true, "sslcert=x"), own);
  assert.match(
    secureHba(before, "old", false, "sslcert=x"),
    /^host all old samenet md5\n#.*\nhostssl .*verify-ca\n#.*\n$/,
  );
});
