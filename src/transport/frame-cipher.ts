/**
 * Encrypts the frames of a connection that has the cluster secret but no TLS. The body of each frame is encrypted with AES-GCM
 * and followed by its tag. Each direction has its own key and the nonce counts its frames, so none can be moved or repeated.
 */
import { createCipheriv, createDecipheriv, createHmac } from "node:crypto";
import { FrameError } from "./frames.js";
import { bigEndian, cipherName, lengthBytes, nonceOf, tagBytes } from "./stream-records.js";

export class FrameCipher {
  readonly overheadBytes = tagBytes;
  readonly #sendKey: Buffer;
  readonly #receiveKey: Buffer;
  #sent = 0;
  #received = 0;

  /** @param sessionKey that of the handshake, which differs for every connection */
  constructor(sessionKey: string, role: "dialer" | "acceptor") {
    const keyOf = (sender: string) => createHmac("sha256", sessionKey).update(`frames of the ${sender}`).digest();
    this.#sendKey = keyOf(role);
    this.#receiveKey = keyOf(role === "dialer" ? "acceptor" : "dialer");
  }

  /** Frames must be sent in the order of these calls. @param frame a result of `encodeFrame` */
  encrypt(frame: Buffer): Buffer {
    const cipher = createCipheriv(cipherName, this.#sendKey, nonceOf(this.#sent++));
    const body = frame.subarray(lengthBytes);
    const length = bigEndian(body.length + tagBytes, lengthBytes);
    return Buffer.concat([length, cipher.update(body), cipher.final(), cipher.getAuthTag()]);
  }

  /** @param body a frame without its length @throws FrameError */
  decrypt(body: Buffer): Buffer {
    try {
      const nonce = nonceOf(this.#received++);
      const decipher = createDecipheriv(cipherName, this.#receiveKey, nonce, { authTagLength: tagBytes });
      const text = decipher.setAuthTag(body.subarray(-tagBytes)).update(body.subarray(0, -tagBytes));
      decipher.final();
      return text;
    } catch {
      throw new FrameError("sent a frame that was not encrypted for this connection");
    }
  }
}
