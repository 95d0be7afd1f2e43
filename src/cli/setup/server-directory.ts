/** Lets root create a directory for the server's user, who may be able to replace parts of its path at any moment. */
import {
  closeSync,
  constants,
  existsSync,
  fchmodSync,
  fchownSync,
  fstatSync,
  lstatSync,
  mkdirSync,
  openSync,
  readlinkSync,
} from "node:fs";
import { CliError, describeError } from "../errors.js";
import type { Account } from "../privileges/accounts.js";

const { O_DIRECTORY, O_NOFOLLOW } = constants;

/** @param path an absolute path @throws CliError */
export function createServerDirectory(path: string, mode: number, { uid, gid }: Pick<Account, "uid" | "gid">): void {
  let fd = openSync("/", O_DIRECTORY);
  const enter = (entry: string, flags = 0) => {
    const next = openSync(entry, O_DIRECTORY | flags);
    closeSync(fd);
    fd = next;
  };
  const walk = (target: string) => {
    if (target.startsWith("/")) enter("/");
    for (const name of target.split("/").filter(Boolean)) {
      // Node.js has no openat(). This path refers to the open directory even if that has been renamed.
      const entry = `/proc/self/fd/${fd}/${name}`;
      const found = lstatSync(entry, { throwIfNoEntry: false });
      if (found === undefined) mkdirSync(entry);
      if (!found?.isSymbolicLink()) enter(entry, O_NOFOLLOW);
      else if (!existsSync(entry)) throw new Error(`symbolic link "${name}" is broken`);
      else if (isWritableOnlyByRoot(fd)) walk(readlinkSync(entry));
      else {
        enter(entry);
        if (fstatSync(fd).uid !== uid) throw new Error(`symbolic link "${name}" leads to another user's directory`);
      }
    }
  };
  try {
    walk(path);
    fchownSync(fd, uid, gid);
    fchmodSync(fd, mode);
  } catch (error) {
    const cause = describeError(error).replace(/\/proc\/self\/fd\/\d+\//, "");
    const hint = "Create the directory yourself, owned by the server's user, and run setup again.";
    throw new CliError("bad-directory", `could not create directory "${path}": ${cause}`, hint);
  } finally {
    closeSync(fd);
  }
}

function isWritableOnlyByRoot(fd: number): boolean {
  const { uid, mode } = fstatSync(fd);
  return uid === 0 && (mode & 0o022) === 0;
}
