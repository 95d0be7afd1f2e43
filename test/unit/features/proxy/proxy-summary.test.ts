import assert from "node:assert/strict";
import { test } from "node:test";
import { defaultProxySettings, type ProxySettings } from "../../../../src/features/proxy/cli/directory/settings.js";
import { describeConnecting } from "../../../../src/features/proxy/cli/setup/summary.js";

const login = { user: "a@b", dbname: "my db", sslmode: "require" };
const describe = (changes: Partial<ProxySettings>) =>
  describeConnecting({ ...defaultProxySettings, hasToken: true, login, ...changes });

test("proxy setup ends with a URL at which it listens, and warns if other hosts can use it too", () => {
  for (const [bind, host, isRemote] of [
    ["127.0.0.1", "127.0.0.1", false],
    ["::1", "[::1]", false],
    ["*", "127.0.0.1", true],
    ["10.0.0.1,127.0.0.2", "127.0.0.2", true],
    ["10.0.0.1", "10.0.0.1", true],
  ] as const) {
    const text = describe({ bind, primaryPort: 5100 });
    assert(text.endsWith(` postgresql://a%40b@${host}:5100/my%20db?sslmode=require`), text);
    assert.match(text, /does not verify the server/);
    assert.equal(/machine is lost/.test(text), isRemote, text);
  }
});

test("the URL does not require TLS of a cluster that may lack it", () => {
  assert.match(describe({ login: { dbname: "d" } }), /machine\.\n {2}postgresql:\/\/127.0.0.1:5000\/d$/);
});

test("with a token from 0.6.0, which says nothing about TLS, proxy setup names the command that prints the URL", () => {
  assert.match(describe({ bind: "127.0.0.1", login: undefined }), /uri --address primary --proxy 127.0.0.1:5000"/);
});

test("with the cluster's CA on the host, the only URL verifies as much as the nodes' certificates allow", () => {
  const parameters = (changes: Partial<ProxySettings>, coversLoopback: boolean) => {
    const settings = { ...defaultProxySettings, hasToken: true, login, bind: "127.0.0.1", ...changes };
    const text = describeConnecting(settings, { caFile: "/p/ca.crt", coversLoopback });
    assert.equal(text.match(/postgresql:/g)?.length, 1, text);
    assert.doesNotMatch(text, /does not verify/);
    assert.equal(text.includes("uselibpqcompat"), text.includes("verify-ca"));
    assert.match(text, /Prisma Migrate.* sslmode=require&channel_binding=require/);
    return /\?(\S+)$/.exec(text)?.[1];
  };
  assert.equal(parameters({}, true), "sslmode=verify-full&sslrootcert=/p/ca.crt");
  assert.match(parameters({}, false) ?? "", /^sslmode=verify-ca&/);
  assert.match(parameters({ containers: ["10.88.0.0/16"] }, true) ?? "", /^sslmode=verify-ca&/);
});
