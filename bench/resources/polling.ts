/** Polls HTTP endpoints as a load balancer and Prometheus do, with a new connection for each request. */
import { request as plainRequest } from "node:http";
import { type RequestOptions, request as tlsRequest } from "node:https";

const checkEveryMs = 1000;
const scrapeEveryMs = 5000;

/** An endpoint with `ca` uses TLS. Returns a function that stops, and throws if a request has failed. */
export function poll(endpoints: readonly RequestOptions[]): () => void {
  let failure: Error | null = null;
  const ask = (path: string, statuses: readonly number[]) => () => {
    for (const endpoint of endpoints) {
      const request = endpoint.ca === undefined ? plainRequest : tlsRequest;
      request({ host: "127.0.0.1", ...endpoint, path, agent: false }, (response) => {
        const { statusCode = 0 } = response.resume();
        if (!statuses.includes(statusCode)) failure ??= new Error(`${path} answered with status ${statusCode}`);
      })
        .on("error", (error) => {
          failure ??= error;
        })
        .end();
    }
  };
  const timers = [
    setInterval(ask("/primary", [200, 503]), checkEveryMs),
    setInterval(ask("/metrics", [200]), scrapeEveryMs),
  ];
  return () => {
    for (const timer of timers) clearInterval(timer);
    if (failure !== null) throw failure;
  };
}
