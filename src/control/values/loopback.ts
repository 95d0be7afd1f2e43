/** True for a host name or an IP address that means this machine. */
export function isLoopback(host: string): boolean {
  return /^(?:localhost(?:\.|$)|127\.|::1$)/i.test(host);
}
