/** The notice that accompanies the address of every proxy that serves other hosts. Nothing tells a client that such a proxy is gone. */

export const remoteProxyNotice: readonly string[] = [
  "If a proxy's machine is lost, its connected clients can hang without an error for 15 minutes or more.",
  "Some drivers, such as asyncpg and Rails, never try a second host, so they cannot connect while the first is lost.",
  'To avoid both, run "pg_replica proxy setup" on the application\'s host.',
];
