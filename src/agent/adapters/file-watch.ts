/** Notices that files were replaced. It polls, because inotify sees neither a swapped link higher in the path nor NFS. */
import { stat } from "node:fs/promises";

export class FileWatch {
  /** For each path, the version that is in use and the one that the last poll found. */
  #files = new Map<string, { used: string; seen: string }>();

  /** A path that is already watched keeps any change that has not been reported. */
  async watch(paths: readonly string[]): Promise<void> {
    const files = new Map([...this.#files].filter(([path]) => paths.includes(path)));
    for (const path of paths.filter((path) => !files.has(path))) {
      const version = await versionOf(path);
      files.set(path, { used: version, seen: version });
    }
    this.#files = files;
  }

  /** Reports changes once no file has changed since the last poll, so that a certificate is not read before its key is written. */
  async poll(onChange: (paths: readonly string[]) => Promise<void>): Promise<void> {
    let isSettled = true;
    for (const [path, file] of this.#files) {
      const version = await versionOf(path);
      isSettled &&= version === file.seen;
      file.seen = version;
    }
    const changed = [...this.#files].filter(([, { used, seen }]) => used !== seen);
    if (!isSettled || changed.length === 0) return;
    await onChange(changed.map(([path]) => path));
    for (const [, file] of changed) file.used = file.seen;
  }
}

/** The change time also covers a corrected owner or mode, and a copy that preserves the modification time. */
function versionOf(path: string): Promise<string> {
  return stat(path).then(
    ({ dev, ino, size, ctimeMs }) => `${dev} ${ino} ${size} ${ctimeMs}`,
    () => "missing",
  );
}
