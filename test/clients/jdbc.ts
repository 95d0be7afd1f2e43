// The JDBC client.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { fileURLToPath } from "node:url";

/** The command that runs Writer.java, without that program's arguments. */
export function javaWriter(): [program: string, ...args: string[]] {
  const jar = process.env.JDBC_JAR ?? "/usr/share/java/postgresql.jar";
  assert(existsSync(jar), "install libpostgresql-jdbc-java and default-jdk-headless, or set JDBC_JAR");
  const source = fileURLToPath(new URL("../../../test/clients/Writer.java", import.meta.url));
  return ["java", "-XX:TieredStopAtLevel=1", "-cp", jar, source];
}

/** The least that the driver accepts. */
export const scramIterations = 4096;
