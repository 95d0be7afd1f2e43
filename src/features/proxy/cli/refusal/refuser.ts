/**
 * Stands in for the primary while there is none, and gives the clients PostgreSQL's error "cannot connect now" with the reason.
 * HAProxy and PgBouncer each reach it through a Unix socket. It asks for no password, and logs nothing that a client sends.
 */

import { createServer, type Server, type Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { describeError } from "../../../../cli/errors.js";
import { protocolMessage } from "../../../../postgres/client/libpq.js";
import { removeFileSync } from "../../../../storage/durable-file.js";
import { poolerPaths, readIni } from "../directory/files.js";
import { haproxyPaths } from "../directory/haproxy-files.js";
import { iniSetting } from "../directory/ini.js";
import { RefusalCertificate } from "./certificate.js";

/** The codes that take the place of a startup packet's protocol version. */
const requests = { cancel: 80877102, tls: 80877103, gss: 80877104 };
const tlsHandshakeByte = 0x16;
/** PostgreSQL's own limit. */
const maxStartupBytes = 10_000;
const startupTimeoutMs = 5000;
/**
 * From version 1.26 on, PgBouncer precedes a client's query with one that sets all of the client's parameters, and would hide an
 * error there. It is recognized by these parts, because a client's own SET must not appear to succeed.
 */
const poolerSettings = ["SET client_encoding=", "SET DateStyle=", "SET standard_conforming_strings="];

export class Refuser {
  readonly #directory: string;
  readonly #reason: () => string;
  readonly #certificate: RefusalCertificate;

  constructor(directory: string, reason: () => string) {
    this.#directory = directory;
    this.#certificate = new RefusalCertificate(directory);
    this.#reason = reason;
  }

  /** The sockets do not keep the process alive. */
  listen(log: (text: string) => void): Server[] {
    const serve = (path: string, answer: (socket: Socket) => Promise<void>) => {
      const server = createServer((socket) => {
        const timer = setTimeout(() => socket.destroy(), startupTimeoutMs).unref();
        answer(socket.on("error", () => {})).then(
          () => clearTimeout(timer),
          () => socket.destroy(),
        );
      });
      const report = (error: unknown) => log(`could not listen on "${path}": ${describeError(error)}`);
      try {
        removeFileSync(path);
      } catch (error) {
        report(error);
      }
      return server.on("error", report).listen(path).unref();
    };
    return [
      serve(haproxyPaths(this.#directory).refusal, (socket) => this.#answerClient(socket)),
      serve(poolerPaths(this.#directory).refusal, (socket) => this.#answerPooler(socket)),
    ];
  }

  /** Completes a TLS handshake first if the client asks for one, because drivers discard an error that precedes it. */
  async #answerClient(plain: Socket): Promise<void> {
    const first = await read(plain, 1);
    plain.unshift(first);
    let socket = first[0] === tlsHandshakeByte ? this.#encrypt(plain) : plain;
    for (;;) {
      const code = (await readStartup(socket)).readInt32BE();
      if (code === requests.cancel) return socket.destroySoon();
      if (code !== requests.tls && code !== requests.gss) return this.#refuse(socket, "57P03");
      const encrypts = code === requests.tls && socket === plain;
      socket.write(encrypts ? "S" : "N");
      if (encrypts) socket = this.#encrypt(plain);
    }
  }

  /**
   * PgBouncer keeps a login's 57P03 to itself and tries again, but passes on any answer to a query. So its logins succeed, and the
   * first query fails. The error ends the session, or a client could continue its transaction on the next primary without the BEGIN.
   *
   * PgBouncer would report a failed password lookup as "bouncer config error". The lookup role's login fails instead, with a code
   * for which recent versions show the text.
   */
  async #answerPooler(socket: Socket): Promise<void> {
    const startup = await readStartup(socket);
    if (startup.readInt32BE() === requests.cancel) return socket.destroySoon();
    const lookupRole = iniSetting(readIni(this.#directory), "auth_user");
    if (startup.includes(`\0user\0${lookupRole}\0`)) return this.#refuse(socket, "08006");
    socket.write(protocolMessage("R", "\0\0\0\0"));
    // PgBouncer needs at least one parameter.
    socket.write(protocolMessage("S", "integer_datetimes\0on\0"));
    socket.write(protocolMessage("Z", "I"));
    const refuse = () => this.#refuse(socket, "57P03");
    socket.resume().once("data", (query) => {
      if (!poolerSettings.every((text) => query.includes(text))) return refuse();
      socket.once("data", refuse).write(protocolMessage("Z", "I"));
    });
  }

  #refuse(socket: Socket, code: string): void {
    const hint = 'Run "pg_replica doctor" on a node, or on the host of the proxy.';
    socket.write(protocolMessage("E", `SFATAL\0VFATAL\0C${code}\0M${this.#reason()}\0H${hint}\0\0`));
    // Closing with unread data would reset the connection, and the peer could lose the error.
    socket.resume().end();
    setTimeout(() => socket.destroy(), startupTimeoutMs).unref();
  }

  #encrypt(socket: Socket): Socket {
    const options = { isServer: true, secureContext: this.#certificate.context, ALPNProtocols: ["postgresql"] };
    return new TLSSocket(socket, options).on("error", () => {});
  }
}

/** Returns the packet without its length. */
async function readStartup(socket: Socket): Promise<Buffer> {
  const length = (await read(socket, 4)).readInt32BE();
  if (length < 8 || length > maxStartupBytes) throw new Error("invalid length of startup packet");
  return read(socket, length - 4);
}

function read(socket: Socket, count: number): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const fail = () => reject(new Error("incomplete startup packet"));
    const attempt = () => {
      const data: Buffer | null = socket.read(count);
      if (data === null) return;
      socket.off("readable", attempt).off("close", fail);
      if (data.length < count) fail();
      else resolve(data);
    };
    if (socket.destroyed) return fail();
    socket.on("readable", attempt).on("close", fail);
    attempt();
  });
}
