// What the Node.js programs share. tests/it/applications.rs describes the journal.

import { AssertionError } from "node:assert";
import { appendFileSync } from "node:fs";
import { createInterface } from "node:readline";

export const url = process.env.REDIS_URL;

/** @param {string} line */
export function record(line) {
  appendFileSync("journal", `${line}\n`);
}

/**
 * Submits each number on standard input once.
 * @param {(number: number) => Promise<unknown>} submit
 * @returns {Promise<number[]>} those that were acknowledged
 */
export async function produce(submit) {
  const acknowledged = [];
  for await (const line of createInterface({ input: process.stdin })) {
    const number = Number(line);
    try {
      await submit(number);
      acknowledged.push(number);
      record(`acknowledged ${number}`);
    } catch (error) {
      if (error instanceof AssertionError) throw error;
      record(`failed ${number} ${JSON.stringify(String(error))}`);
    }
  }
  return acknowledged;
}
