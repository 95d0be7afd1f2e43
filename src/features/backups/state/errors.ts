/** A problem with a repository, a backup or a restore. The text never contains a secret. */
export class BackupError extends Error {
  override readonly name = "BackupError";
  /** For the CLI: only a failure of a program or of the storage may go away by itself. */
  readonly exitCode: 1 | 2;

  constructor(
    readonly code:
      | "bad-target"
      | "ambiguous-target"
      | "unreachable-target"
      | "bad-repository"
      | "no-directory"
      | "no-pgbackrest"
      | "no-space"
      | "backup-failed",
    message: string,
    readonly hint: string = "",
  ) {
    super(message);
    this.exitCode = code === "backup-failed" ? 1 : 2;
  }
}
