/** Serves the files of the status page with their security headers. */
import type { NodeView } from "../control/view/node-view.js";
import { memberOrigin } from "./page-model.js";
import { content, type Reply } from "./responses.js";

/** scripts/bundle.mjs builds these from src/page. */
export const pageFiles = ["page.html", "page.js", "page.css", "page.svg"] as const;
export type PageFile = (typeof pageFiles)[number];
export type ReadPageFile = (name: PageFile) => Promise<string>;

/** True for a browser's page request. Health checks and programs do not ask for HTML. */
export function wantsPage(method: string, path: string, accept: string | null): boolean {
  return method === "GET" && path === "/" && /\btext\/html\b/.test(accept ?? "");
}

export async function pageFile(path: string, view: NodeView, read: ReadPageFile): Promise<Reply | null> {
  switch (path) {
    case "/":
    case "/ui":
      return content("text/html; charset=utf-8", await read("page.html"), pageHeaders(view));
    case "/ui/page.js":
      return content("text/javascript; charset=utf-8", await read("page.js"));
    case "/ui/page.css":
      return content("text/css; charset=utf-8", await read("page.css"));
    case "/ui/icon.svg":
      return content("image/svg+xml", await read("page.svg"));
    default:
      return null;
  }
}

/** The policy forbids inline and third-party content, but allows event streams from the other nodes. */
function pageHeaders(view: NodeView): Record<string, string> {
  const origins = view.members.flatMap((member) => memberOrigin(member) ?? []);
  const policy = [
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "img-src 'self'",
    `connect-src ${["'self'", ...origins].join(" ")}`,
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ];
  return {
    "Content-Security-Policy": policy.join("; "),
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "X-Frame-Options": "DENY",
    Vary: "Accept",
  };
}

/** Lets a page served by another member read this node's events, so that it keeps working when that member fails. */
export function eventHeaders(view: NodeView, origin: string | null): Record<string, string> {
  const known = view.members.some((member) => origin !== null && memberOrigin(member) === origin.toLowerCase());
  return known && origin !== null ? { "Access-Control-Allow-Origin": origin, Vary: "Origin" } : { Vary: "Origin" };
}
