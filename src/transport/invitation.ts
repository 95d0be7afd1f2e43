/**
 * How a container without credentials obtains a join token from a member, when all they share is the join secret.
 *
 * The client cannot verify the member's certificate yet. Each side therefore proves that it knows the secret with an HMAC over
 * keying material of this TLS session, so a proof can be neither replayed nor relayed, and the secret is never sent.
 */
import { createHmac, timingSafeEqual } from "node:crypto";
import * as v from "valibot";
import { type Unable, unable } from "../control/values/unable.js";
import { exchange } from "./enrollment.js";
import { TransportError } from "./errors.js";
import { parseJoinToken, type TokenContents } from "./join-token.js";

const invitationSchema = v.object({ token: v.string(), proof: v.string() });
export type Invitation = v.InferOutput<typeof invitationSchema>;

function prove(secret: string, session: Buffer, statement: string): string {
  return createHmac("sha256", secret).update(session).update(statement).digest("hex");
}

function isProof(given: unknown, expected: string): boolean {
  const bytes = Buffer.from(typeof given === "string" ? given : "");
  return bytes.length === expected.length && timingSafeEqual(bytes, Buffer.from(expected));
}

/** True if these arguments of an enrollment request ask for a token instead of presenting one. */
export function asksForInvitation(args: Readonly<Record<string, unknown>>): boolean {
  return "joinProof" in args;
}

export function knowsJoinSecret(args: Readonly<Record<string, unknown>>, secret: string, session: Buffer): boolean {
  return isProof(args.joinProof, prove(secret, session, "request"));
}

export function signInvitation(token: string, secret: string, session: Buffer): Invitation {
  return { token, proof: prove(secret, session, `token ${token}`) };
}

/**
 * @returns a join token, or the reason for a refusal, which anyone at that address could have sent
 * @throws TransportError if no member answers, or the answer does not come from a holder of the secret
 */
export async function requestInvitation(address: string, secret: string): Promise<TokenContents | Unable> {
  let session: Buffer = Buffer.alloc(0);
  const response = await exchange(address, null, (material) => {
    session = material;
    return { kind: "enroll", args: { joinProof: prove(secret, session, "request") } };
  });
  if (!response.ok) return unable([response.message, response.hint].filter(Boolean).join(". "));
  const { success, output } = v.safeParse(invitationSchema, response.result);
  const isSigned = success && isProof(output.proof, signInvitation(output.token, secret, session).proof);
  const token = isSigned ? parseJoinToken(output.token) : null;
  if (token !== null) return token;
  throw new TransportError("TRANSPORT_DENIED", `the node at ${address} does not know the join secret`);
}
