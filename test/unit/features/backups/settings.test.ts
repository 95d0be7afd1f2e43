import "../../../support/features.js";
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { chooseCloneSources } from "../../../../src/control/server/clone-source.js";
import { renderConfig, withoutArchivingDefaults } from "../../../../src/features/backups/adapters/config-file.js";
import {
  type RepositoryFlags,
  readSettings,
  requireEncryptionChoice,
} from "../../../../src/features/backups/cli/settings.js";
import { withBackupSettings } from "../../../../src/features/backups/state/kept-settings.js";
import {
  archiveCommand,
  endsArchiving,
  restoreCommand,
  withOwnCommand,
  withoutOwnCommand,
} from "../../../../src/features/backups/state/shell-commands.js";
import { parallelRestoreOptions, prefetchOptions } from "../../../../src/features/backups/state/transfers.js";
import { withScratch } from "../../../../src/features/backups/tasks/archive-files.js";

test("a remote repository needs a passphrase or a refusal of one, unless the cluster already uses it", () => {
  const settings = (options: Record<string, string>) => ({ location: "there", stanza: "main", options });
  for (const type of ["s3", "azure", "sftp"]) {
    const plain = settings({ "repo1-type": type });
    assert.throws(() => requireEncryptionChoice(plain, null, false), /would not be encrypted/);
    requireEncryptionChoice(plain, null, true);
    requireEncryptionChoice(plain, settings({ ...plain.options, "process-max": "2" }), false);
    const encrypted = settings({ ...plain.options, "repo1-cipher-pass": "sesame" });
    requireEncryptionChoice(encrypted, null, false);
    assert.throws(() => requireEncryptionChoice(encrypted, null, true), /conflicts with the passphrase/);
  }
  const at = (endpoint: string) => settings({ "repo1-type": "s3", "repo1-s3-endpoint": endpoint });
  assert.throws(() => requireEncryptionChoice(at("new"), at("old"), false), /would not be encrypted/);
  requireEncryptionChoice(settings({ "repo1-path": "/mnt/backups" }), null, false);
});

test("an S3 location becomes pgBackRest's options", async () => {
  const flags = {
    repo: "s3://bucket/a/b/",
    endpoint: "https://localhost:9000",
    option: ["--repo1-s3-key-type=web-id"],
  };
  assert.deepEqual(await readSettings(flags), {
    location: "s3://bucket/a/b",
    stanza: "main",
    options: {
      "repo1-type": "s3",
      "repo1-s3-bucket": "bucket",
      "repo1-path": "/a/b",
      "repo1-s3-endpoint": "localhost",
      "repo1-s3-region": "us-east-1",
      "repo1-s3-uri-style": "path",
      "repo1-storage-port": "9000",
      "repo1-s3-key-type": "web-id",
    },
  });
});

test("an SFTP location becomes pgBackRest's options, with a check of the host key", async () => {
  const option = ["repo1-sftp-private-key-file=~/.ssh/id"];
  assert.deepEqual(await readSettings({ repo: "SFTP://me@corp@[::1]:2222/srv/a b/", option }), {
    location: "sftp://me@corp@[::1]:2222/srv/a b",
    stanza: "main",
    options: {
      "repo1-type": "sftp",
      "repo1-sftp-host": "::1",
      "repo1-sftp-host-port": "2222",
      "repo1-sftp-host-user": "me@corp",
      "repo1-path": "/srv/a b",
      "repo1-sftp-host-key-check-type": "strict",
      "repo1-sftp-host-key-hash-type": "sha256",
      "repo1-sftp-private-key-file": "~/.ssh/id",
    },
  });
  const { options = {} } = (await readSettings({ repo: "sftp://me@localhost/", option })) ?? {};
  assert.deepEqual([options["repo1-sftp-host-port"], options["repo1-path"]], ["22", "/"]);
});

test("an Azure location needs an account, and a key unless the machine has an identity", async () => {
  const flags = { repo: "azure://container/a" };
  assert.deepEqual((await withOptionsFile("repo1-azure-account=me\nrepo1-azure-key=sv=1&sig=2", flags))?.options, {
    "repo1-type": "azure",
    "repo1-azure-container": "container",
    "repo1-path": "/a",
    "repo1-azure-account": "me",
    "repo1-azure-key": "sv=1&sig=2",
  });
  await assert.rejects(withOptionsFile("repo1-azure-account=me", flags), /needs credentials/);
  assert(await withOptionsFile("repo1-azure-account=me\nrepo1-azure-key-type=auto", flags));
});

test("unusable options are refused without quoting a value", async () => {
  const cases: Array<[RepositoryFlags, RegExp]> = [
    [{ repo: "relative" }, /invalid value for --repo/],
    [{ repo: "s3://key:sesame@bucket" }, /invalid value for --repo/],
    [{ repo: "s3://bucket", endpoint: "localhost" }, /needs credentials/],
    [{ repo: "sftp://me:sesame@localhost/b" }, /invalid value for --repo/],
    [{ repo: "sftp://localhost/b" }, /invalid value for --repo/],
    [{ repo: "sftp://me@localhost" }, /invalid value for --repo/],
    [{ repo: "sftp://me@localhost/b" }, /needs a private key/],
    [{ repo: "sftp://me@localhost/b", option: ["repo1-sftp-private-key-file=id"] }, /needs a private key/],
    [{ repo: "sftp://me@localhost/b", option: ["repo1-sftp-host-port=23"] }, /conflicts with --repo/],
    [{ repo: "azure://container/b?sig=sesame" }, /invalid value for --repo/],
    [{ repo: "azure://container", option: ["repo1-azure-key=sesame"] }, /visible on the command line/],
    [{ repo: "azure://container", region: "north" }, /begins with s3/],
    [{ repo: "/b", option: ["repo1-cipher-pass=sesame"] }, /visible on the command line/],
    [{ repo: "/b", option: ["sesame"] }, /not of the form NAME=VALUE/],
    [{ repo: "/b", option: ["process-max=2\nsesame=1"] }, /must be one line/],
    [{ repo: "/b", option: ["archive-push-queue-max=1GB"] }, /would discard WAL/],
    [{ repo: "/b", option: ["archive-queue-max=1GB"] }, /would discard WAL/],
    [{ repo: "/b", option: ["retention-full=1"] }, /backup\.keep/],
    [{ repo: "/b", option: ["repo1-path=/c"] }, /conflicts with --repo/],
    [{ repo: "/b", stanza: "a b" }, /a stanza name/],
    [{ stanza: "a" }, /require --repo/],
  ];
  for (const [flags, expected] of cases)
    await assert.rejects(
      readSettings(flags),
      ({ message }: Error) => expected.test(message) && !/sesame/.test(message),
    );
});

/** A `passphraseFile` in `flags` is the file's content. */
function withOptionsFile(text: string, flags: RepositoryFlags = {}) {
  return withScratch((directory) => {
    const [optionsFile, passphraseFile] = [join(directory, "options"), join(directory, "passphrase")];
    writeFileSync(optionsFile, text);
    writeFileSync(passphraseFile, flags.passphraseFile ?? "");
    return readSettings({ repo: "/b", ...flags, optionsFile, ...(flags.passphraseFile && { passphraseFile }) });
  });
}

test("an options file that is not UTF-8 is rejected with its name", async () => {
  const utf16 = Buffer.from("repo1-cipher-pass = a", "utf16le").toString();
  await assert.rejects(withOptionsFile(utf16), /options" \(--options-file\): it is not valid UTF-8/);
});

test("a passphrase in the options file turns encryption on", async () => {
  assert.deepEqual((await withOptionsFile("\ufeff[global]\r\nrepo1-cipher-pass = a#b=c \r\n"))?.options, {
    "repo1-path": "/b",
    "repo1-cipher-pass": "a#b=c",
    "repo1-cipher-type": "aes-256-cbc",
  });
});

test("an options file that is ambiguous or contradicts a flag is refused by name", async () => {
  const s3 = { repo: "S3://bucket", endpoint: "HTTPS://localhost:9000", region: "north" };
  const cases: Array<[string, RegExp, RepositoryFlags?]> = [
    ['repo1-s3-key="sesame"', /"repo1-s3-key" \(line 1 .* has quotes/],
    ["repo1-s3-key=sesame # old", /or a comment/],
    ["repo1-s3-key=sesame\nrepo1-s3-key=other", /line 2 .* another value/],
    ["[default]\naws_access_key_id = sesame", /AWS credentials/],
    ["export AWS_SECRET_ACCESS_KEY=sesame", /AWS credentials/],
    ["repo1-cipher-pass=sesame", /conflicts with --passphrase-file/, { passphraseFile: "other" }],
    ["repo1-cipher-type=none", /turns encryption off/, { passphraseFile: "sesame" }],
    ["repo1-s3-region=south", /conflicts with --region/, s3],
    ["repo1-storage-port=9001", /conflicts with --endpoint/, s3],
    ["repo1-type=posix", /conflicts with --repo/, s3],
  ];
  for (const [text, expected, flags] of cases)
    await assert.rejects(
      withOptionsFile(text, flags),
      ({ message }: Error) => expected.test(message) && !/sesame/.test(message),
    );
});

test("the archive command ignores only a duplicate partial segment", () => {
  const succeeds = (file: string, status: number) =>
    spawnSync("sh", ["-c", `pgbackrest() { return ${status}; }; ${archiveCommand("main").replaceAll("%f", file)}`])
      .status === 0;
  assert.deepEqual(
    [succeeds("1", 0), succeeds("1", 45), succeeds("1.partial", 45), succeeds("1.partial", 103)],
    [true, false, true, false],
  );
});

test("without pgBackRest, the restore command reports a missing file, and nothing that stops the server", () => {
  const script = `timeout() { return 127; }; ${restoreCommand("main")}`;
  assert.equal(spawnSync("sh", ["-c", script]).status, 1);
});

test("a second archive in the command outlasts another setup, and the end of backups", () => {
  const both = (own: string) => `other %p && { ${own}; }`;
  const [main, next] = [archiveCommand("main"), archiveCommand("next")];
  assert.deepEqual(
    ["", "other %p", main, both(main)].map((present) => withOwnCommand(present, archiveCommand, "next")),
    [next, next, next, both(next)],
  );
  assert.deepEqual(
    [main, both(main), main.replace("archive-push", "--process-max=2 archive-push")].map((present) =>
      withoutOwnCommand(present, archiveCommand, ":"),
    ),
    [null, both(":"), null],
  );
});

test("a re-clone returns to the repository only to continue an interrupted copy", () => {
  const kinds = (isRetry: boolean, isBegun: boolean, isPreferred = true) => {
    const request = { requested: undefined, hasCommand: false, prefersStandby: false, primary: "a", isRetry };
    return chooseCloneSources({ ...request, repository: { isPreferred, isBegun } }, []).map(({ kind }) => kind);
  };
  assert.deepEqual(kinds(false, false), ["repository", "primary"]);
  assert.deepEqual(kinds(true, true), ["repository", "primary"]);
  assert.deepEqual(kinds(true, false), ["primary"]);
  assert.deepEqual(kinds(false, false, false), ["primary"]);
});

test("a configuration ends the archiving if it drops the command or the mode, but not if it extends the command", () => {
  const withCommand = (archive_command: string, archive_mode = "on") => ({
    postgresql: { parameters: { archive_mode, archive_command } },
  });
  const own = archiveCommand("main");
  const changes = [{}, withCommand("true"), withCommand(own, "off"), withCommand(`other && { ${own}; }`)];
  assert.deepEqual(
    changes.map((after) => endsArchiving(withCommand(own), after)),
    [true, true, true, false],
  );
  assert.equal(endsArchiving({}, {}), false);
  const overrides = [
    { archive_command: ":" },
    { archive_mode: "off" },
    { archive_library: "other" },
    { work_mem: "8MB" },
  ];
  assert.deepEqual(
    overrides.map((parameters) =>
      endsArchiving(withCommand(own), { ...withCommand(own), nodes: { b: { parameters } } }),
    ),
    [true, true, true, false],
  );
});

test("a file without archive_command keeps the archiving and the retention, and replaces the rest", () => {
  const own = { archive_mode: "on", archive_command: archiveCommand("main"), archive_timeout: "60s" };
  const current = { postgresql: { parameters: { ...own, jit: "off" } }, backup: { keep: "9" } };
  assert.deepEqual(withBackupSettings(current, { postgresql: { parameters: { work_mem: "8MB" } } }), {
    ...current,
    postgresql: { parameters: { ...own, work_mem: "8MB" } },
  });
  for (const parameters of [{ archive_mode: "off" }, { archive_command: ":" }])
    assert(endsArchiving(current, withBackupSettings(current, { postgresql: { parameters } })));
});

test("only object stores are archived to asynchronously by default, and the operator's options come first", () => {
  const render = (options: Record<string, string>, hasRoom = true) =>
    renderConfig({ location: "", stanza: "main", options }, { pgdata: "/data" }, "/work", hasRoom);
  const section = (options: Record<string, string>) =>
    /\[global:archive-push\]\n([^[]*)\n\n/.exec(render(options))?.[1];
  const s3 = { "repo1-type": "s3" };
  assert.equal(section(s3), "archive-async=y\nprocess-max=4");
  assert.equal(section({ ...s3, "process-max": "2" }), "archive-async=y");
  for (const options of [{}, { "repo1-type": "sftp" }, { ...s3, "archive-async": "n" }, { ...s3, "process-max": "1" }])
    assert.equal(section(options), undefined);
  assert.equal(render(s3, false), render(s3).replace("archive-async=y", "archive-async=n"));
  assert.doesNotMatch(withoutArchivingDefaults(render(s3)), /archive-push|async|process-max/);
});

test("WAL is fetched ahead into an eighth of the free space at most, unless the operator's options differ", () => {
  const chosen = (options: Record<string, string>, freeBytes: number) =>
    prefetchOptions(options, freeBytes, Number.POSITIVE_INFINITY).join(" ");
  assert.match(chosen({}, 2 ** 40), /--process-max=8 --archive-get-queue-max=1073741824 /);
  assert.match(chosen({ "repo1-type": "sftp" }, 8e8), /--process-max=3 --archive-get-queue-max=100000000 /);
  assert.match(
    chosen({ "process-max": "2", "archive-get-queue-max": "4GiB" }, 0),
    /--process-max=2 --archive-get-queue-max=4GiB /,
  );
  assert.equal(chosen({ "archive-async": "n" }, 2 ** 40), "--no-archive-async");
});

test("a restore copies one file for each core at a time and four at most, unless the operator's options differ", () => {
  assert.deepEqual(parallelRestoreOptions({}, 2), ["--process-max=2"]);
  assert.deepEqual(parallelRestoreOptions({}, 64), ["--process-max=4"]);
  assert.deepEqual(parallelRestoreOptions({ "repo1-type": "sftp" }, 64), ["--process-max=3"]);
  assert.deepEqual(parallelRestoreOptions({ "process-max": "1" }, 64), []);
});

test("no more processes fetch WAL than there are segments to replay", () => {
  const processes = (segments: number) =>
    prefetchOptions({}, 2 ** 40, segments).find((option) => option.startsWith("--process-max="));
  assert.deepEqual([0, 3, 100].map(processes), ["--process-max=1", "--process-max=3", "--process-max=8"]);
});
