/** Responses that disable caching and content sniffing. */

export const always = {
  "Cache-Control": "no-store",
  "X-Content-Type-Options": "nosniff",
  // A response opened in a browser cannot run scripts or be framed. The status page has its own policy.
  "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'",
};

export function json(status: number, body: unknown, headers: Readonly<Record<string, string>> = {}): Response {
  return new Response(`${JSON.stringify(body)}\n`, {
    status,
    headers: { "Content-Type": "application/json; charset=utf-8", ...always, ...headers },
  });
}

export function text(status: number, line: string): Response {
  return new Response(`${line}\n`, { status, headers: { "Content-Type": "text/plain; charset=utf-8", ...always } });
}

export function content(type: string, body: string, headers: Readonly<Record<string, string>> = {}): Response {
  return new Response(body, { status: 200, headers: { "Content-Type": type, ...always, ...headers } });
}
