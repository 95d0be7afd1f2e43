/** Returns a comparison for `sort` that puts named values into the listed order. */
export function byOrder<const T extends string>(...order: readonly T[]): (a: T, b: T) => number {
  return (a, b) => order.indexOf(a) - order.indexOf(b);
}
