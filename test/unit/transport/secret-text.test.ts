import assert from "node:assert/strict";
import { test } from "node:test";
import { parseSecretFile, parseTokenFile } from "../../../src/transport/secret-text.js";

const key = "0123456789abcdef0123";
const parse = (content: string | Buffer) => parseSecretFile(Buffer.from(content), "FILE");
const secrets = (content: string | Buffer) => parse(content).secrets.map(String);
const utf16 = (text: string) => Buffer.from(text, "utf16le");

test("comments, blank lines, line endings and encodings do not change a secret or token", () => {
  const windows = `# Ansible managed\r\n\r\n${key}\r\n`;
  for (const content of [
    key,
    `#\n  # Ansible managed\n####################\n\n ${key} \n#fedcba9876543210fedc\n`,
    `; managed by Puppet\n// managed by Puppet\n-- managed by Puppet\n${key}`,
    `-----BEGIN PRIVATE KEY-----\n${key}\n-----END PRIVATE KEY-----\n`,
    windows,
    ...[`\uFEFF${windows}`, `\uFEFF${key}\r\n\r\n`].flatMap((text) => [text, utf16(text), utf16(text).swap16()]),
  ]) {
    assert.deepEqual(secrets(content), [key]);
    assert.deepEqual(parse(content).warnings, []);
    assert.equal(parseTokenFile(Buffer.from(content), "FILE"), key);
  }
});

test("a file without a secret is rejected", () => {
  for (const content of ["", "\n", "# Ansible managed\n", "#".repeat(40), utf16("\uFEFF# Ansible managed")]) {
    assert.throws(() => parse(content), /FILE holds no secret/);
  }
});

test("several lines of UTF-16 without a byte order mark keep the secrets and the token that 0.9.0 read", () => {
  for (const text of [`# Ansible managed\n${key}`, `${key}\r\n\r\n`, `${key}\n# note\n`]) {
    for (const content of [utf16(text), utf16(text).swap16()]) {
      assert.deepEqual(parse(content), { secrets: [Buffer.from(key)], warnings: [] });
      assert.equal(parseTokenFile(content, "FILE"), key);
    }
  }
  assert.deepEqual(secrets(utf16(`${key}\n`)), [key]);
  assert.deepEqual(secrets(utf16(`${key}a\n${key}b\n`)), [`${key}a`, `${key}b`]);
});

test("UTF-16 that has no byte order mark and does not begin like ASCII keeps its binary secret", () => {
  assert.deepEqual(secrets(utf16(`# ключ\n${key}`)), [`\0${utf16(key)}`]);
});

test("a single line of UTF-16 keeps its unconverted value, with a warning", () => {
  for (const content of [utf16(key), utf16(`\uFEFF${key}`), utf16(`${key}\n`).swap16()]) {
    assert.deepEqual(secrets(content), [content.toString().trim()]);
    assert.match(parse(content).warnings.join(), /FILE .* without conversion/);
  }
});

test("a binary file that contains a line end holds two secrets", () => {
  const halves = ["c3289f00e1ff7b0d41fe8012aa90bb17c4", "9f00e1c328ff7b41fe8012aa90bb17c441"];
  const expected = halves.map((hex) => Buffer.from(hex, "hex").toString());
  assert.deepEqual(secrets(Buffer.from(halves.join("0a"), "hex")), expected);
});

test("a binary file of odd length keeps its secrets although it begins like UTF-16", () => {
  for (const mark of ["feff", "fffe"]) {
    const halves = [`${mark}9f01e1ff7b0d41fe8012aa90bb17c4`, "9f01e1c328ff7b41fe8012aa90bb17c441"];
    const expected = halves.map((hex) => Buffer.from(hex, "hex").toString());
    assert.deepEqual(secrets(Buffer.from(halves.join("0a"), "hex")), expected);
  }
});

test("errors count comments and blank lines in the line number", () => {
  assert.throws(() => parse("# Ansible managed\n\nshort\n"), /line 3 of FILE is shorter/);
  assert.throws(() => parseTokenFile(Buffer.from(`${key}\n\n${key}`), "FILE"), /lines 1 and 3/);
});

test("single secrets that release 0.1.0 accepted keep their value", () => {
  const binary = Buffer.from("c3289f00e1ff7b0d41fe8012aa90bb17c4", "hex");
  for (const content of [`#${key}`, `//${key}`, `literal:${key}`, `${key} # note`, binary, utf16(`\uFEFF${key}`)]) {
    assert.deepEqual(secrets(content), [content.toString()]);
  }
});

test('a secret that begins with "#" can follow a comment and can be rotated', () => {
  const commented = parse(`# Ansible managed\n#${key}\n`);
  assert.deepEqual(commented.secrets.map(String), [`#${key}`]);
  assert.match(commented.warnings.join(), /line 2 .* "literal:"/);
  assert.deepEqual(secrets(`literal:#${key}\n${key}\n`), [`#${key}`, key]);
});

test("a line that may be an unmarked title causes a warning", () => {
  assert.match(parse(`Secret of the cluster\n${key}\n`).warnings.join(), /line 1 .* contains spaces/);
});
