/**
 * Node.js sets O_NONBLOCK on a stdio pipe when its stream is first touched, even internally. Every server process shares
 * that pipe and its flags, and PostgreSQL drops a log message that it cannot write at once. This creates the streams and
 * clears the flag again. Files have no handle and need nothing.
 */
export function keepStdioBlocking(): void {
  for (const stream of [process.stdout, process.stderr]) {
    (stream as { _handle?: { setBlocking?: (blocking: boolean) => void } })._handle?.setBlocking?.(true);
  }
}
