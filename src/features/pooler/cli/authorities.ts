/** Keeps a follower's trust in step with rotations of the cluster's CA. */
import { isOwnAuthority, parseCertificates } from "../../../transport/pki.js";

/**
 * Replaces the CAs that pg_replica created with the `announced` ones, and keeps all others. A follower that has none of the
 * announced CAs trusts the endpoints for another reason, and is left as it is.
 */
export function withAuthorities(trusted: string | undefined, announced: string | undefined): string | undefined {
  if (trusted === undefined || announced === undefined || trusted === announced) return trusted;
  const before = parseCertificates(trusted);
  const own = before.filter(isOwnAuthority).map(String);
  const current = parseCertificates(announced).map(String);
  if (!current.some((pem) => own.includes(pem))) return trusted;
  return [...before.filter((certificate) => !isOwnAuthority(certificate)), ...current].join("");
}
