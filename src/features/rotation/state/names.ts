/** The credentials that a rotation can replace. */

/** In the order of a rotation. A superuser's password comes first, because it could be used to read the others. */
export const credentials = ["password", "secret", "ca"] as const;
export type Credential = (typeof credentials)[number];

export const credentialNames: Readonly<Record<Credential, string>> = {
  password: "the database passwords",
  secret: "the cluster secret",
  ca: "the CA",
};

/** Such as "the database passwords, the cluster secret and the CA". */
export function describeCredentials(some: readonly Credential[]): string {
  return some
    .map((credential) => credentialNames[credential])
    .join(", ")
    .replace(/, (?!.*, )/, " and ");
}

export function rotateCommand(some: readonly Credential[]): string {
  return `pg_replica rotate ${some.length === credentials.length ? "all" : some.join(" ")}`;
}

export const rotationTimeoutSeconds = 300;
