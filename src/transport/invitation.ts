/**
 * How a container without credentials obtains a join token or the CA from a member, when all they share is the join secret.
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

const signedCaSchema = v.object({ ca: v.string(), proof: v.string() });
export type SignedCa = v.InferOutput<typeof signedCaSchema>;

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

/** True if such a request asks only for the CA. */
export function asksForCa(args: Readonly<Record<string, unknown>>): boolean {
  return args.onlyCa === true;
}

export function signCa(ca: string, secret: string, session: Buffer): SignedCa {
  return { ca, proof: prove(secret, session, `ca ${ca}`) };
}

/**
 * @returns the cluster's CA certificates
 * @throws TransportError unless the answer comes from a holder of the secret
 */
export async function requestCa(address: string, secret: string): Promise<string> {
  const { response, session } = await ask(address, secret, { onlyCa: true });
  if (!response.ok) throw new TransportError("TRANSPORT_DENIED", describeRefusal(response));
  const { result } = response;
  if (v.is(signedCaSchema, result) && isProof(result.proof, signCa(result.ca, secret, session).proof)) return result.ca;
  throw unproved(address);
}

/**
 * @returns a join token, or the reason for a refusal, which anyone at that address could have sent
 * @throws TransportError if no member answers, or the answer does not come from a holder of the secret
 */
export async function requestInvitation(address: string, secret: string): Promise<TokenContents | Unable> {
  const { response, session } = await ask(address, secret, {});
  if (!response.ok) return unable(describeRefusal(response));
  const token = signedToken(response.result, secret, session);
  if (token === null) throw unproved(address);
  return token;
}

async function ask(address: string, secret: string, args: Readonly<Record<string, unknown>>) {
  let session: Buffer = Buffer.alloc(0);
  const response = await exchange(address, null, (material) => {
    session = material;
    return { kind: "enroll", args: { ...args, joinProof: prove(secret, session, "request") } };
  });
  return { response, session };
}

function signedToken(result: unknown, secret: string, session: Buffer): TokenContents | null {
  const isSigned =
    v.is(invitationSchema, result) && isProof(result.proof, signInvitation(result.token, secret, session).proof);
  return isSigned ? parseJoinToken(result.token) : null;
}

function describeRefusal({ message, hint }: { readonly message: string; readonly hint?: string | undefined }): string {
  return [message, hint].filter(Boolean).join(". ");
}

function unproved(address: string): TransportError {
  return new TransportError("TRANSPORT_DENIED", `the node at ${address} does not know the join secret`);
}
