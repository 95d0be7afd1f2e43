import { X509Certificate } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";

/** Lets the release make a CA, which `former` endorses. Its key stays out of the samples. */
export async function createAuthority(release, former) {
  const key = await release.call("generateKey@pki");
  const keyFile = join(release.directory, "ca.key");
  writeFileSync(keyFile, key);
  const endorsements =
    former && (await release.call("endorse", new X509Certificate(former.certificate), former.key, key));
  return { key, certificate: await release.call("createAuthority@pki", keyFile, endorsements) };
}
