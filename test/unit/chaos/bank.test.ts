import assert from "node:assert/strict";
import { test } from "node:test";
import { accounts, checkBank, opening, total, transferOf } from "../../chaos/checks/bank.js";

function after(ids: readonly number[]) {
  const balances = new Map(Array.from({ length: accounts }, (_, account) => [account, opening]));
  const made = new Map(ids.map((id) => [id, transferOf(id)]));
  for (const { source, target, amount } of made.values()) {
    balances.set(source, (balances.get(source) ?? 0) - amount);
    balances.set(target, (balances.get(target) ?? 0) + amount);
  }
  return { balances, made };
}

test("the bank check passes if every transfer is complete", () => {
  const { balances, made } = after([1, 2, 3, 500]);
  assert.deepEqual(checkBank([{ server: "a", total }], balances, made), []);
});

test("every transfer goes from one account to another one", () => {
  for (let id = 0; id < 200; id++) {
    const { source, target, amount } = transferOf(id);
    assert.notEqual(source, target);
    assert.ok(source < accounts && target < accounts && amount > 0);
  }
});

test("detects a partial transfer that a client observed", () => {
  const { balances, made } = after([1]);
  const problems = checkBank([{ server: "b", total: total - 3 }], balances, made);
  assert.deepEqual(problems, [`b showed accounts that hold ${total - 3} together, not ${total}`]);
});

test("detects a partial transfer in the final state, although no client observed it", () => {
  const { balances, made } = after([1]);
  const { target, amount } = transferOf(1);
  balances.set(target, (balances.get(target) ?? 0) - amount);
  assert.deepEqual(checkBank([], balances, made), [
    `account ${target} holds ${opening}, its transfers say ${opening + amount}`,
  ]);
});

test("detects a transfer that is only in the accounts or only in the record", () => {
  const { balances } = after([1]);
  assert.equal(checkBank([], balances, new Map()).length, 2);
  assert.equal(checkBank([], after([]).balances, new Map([[1, transferOf(1)]])).length, 2);
});

test("detects a transfer that no client requested", () => {
  const { balances, made } = after([1]);
  made.set(1, { ...transferOf(1), amount: 99 });
  assert.match(checkBank([], balances, made)[0] ?? "", /nobody asked for/);
});
