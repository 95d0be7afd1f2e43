import assert from "node:assert/strict";
import { test } from "node:test";
import { deriveIdentity, localIni } from "../../../../src/features/proxy/cli/setup/container.js";

test("pooler containers share their credentials only if they have the same join secret and roles", () => {
  assert.deepEqual(deriveIdentity("one", ["a", "b"]), deriveIdentity("one", ["b", "a", "a"]));
  const all = [deriveIdentity("one", ["a", "b"]), deriveIdentity("one", ["a,b"]), deriveIdentity("two", ["a", "b"])];
  assert.equal(new Set(all.flatMap(({ key, password }) => [key, password])).size, 6);
});

test("a container derives the credentials that 0.9.0 has registered", () => {
  const { key, password } = deriveIdentity("one", ["a"]);
  assert.equal(key, "d55c2f58d1dd7e79f4b9b41ebec2b96dd698db6abab635181ab9f1907f981538");
  assert.equal(password, "18d17297ba54265742d4c029506928297e6d1c555b9a05596cec7f5c0f205a7b");
});

test("a pooler container puts each --set into local.ini, and refuses a malformed --set", () => {
  assert.match(localIni({ set: ["default_pool_size=3"] }), /\ndefault_pool_size=3\n$/);
  for (const line of ["size", "a=1\n[databases]"]) assert.throws(() => localIni({ set: [line] }), /invalid --set/);
});
