/** Why a step of a major upgrade cannot proceed. */
export class UpgradeError extends Error {
  override readonly name = "UpgradeError";
  constructor(
    readonly code:
      | "no-superuser"
      | "pg-upgrade"
      | "not-identical"
      | "changed-files"
      | "bad-parcel"
      | "new-slot"
      | "not-archived"
      | "in-the-way",
    message: string,
    readonly hint = "",
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}
