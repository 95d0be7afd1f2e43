// The JDBC client.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { fileURLToPath } from "node:url";

/** The command that runs Writer.java, without that program's arguments. */
export function javaWriter(): [program: string, ...args: string[]] {
  const source = fileURLToPath(new URL("../../../test/clients/Writer.java", import.meta.url));
  return [...javaCommand(), source];
}

const hikari = ["HikariCP", "slf4j-api", "slf4j-nop"].map((name) => `/usr/share/java/${name}.jar`);

/** Runs the source file that follows it, with the driver and HikariCP. */
export function javaCommand(): [program: string, ...args: string[]] {
  const jar = process.env.JDBC_JAR ?? "/usr/share/java/postgresql.jar";
  assert(existsSync(jar), "install libpostgresql-jdbc-java and default-jdk-headless, or set JDBC_JAR");
  return ["java", "-XX:TieredStopAtLevel=1", "-cp", [jar, ...hikari].join(":")];
}

/** The least that the driver accepts. */
export const scramIterations = 4096;
