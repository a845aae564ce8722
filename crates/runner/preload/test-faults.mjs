// The cases of test.mjs about what RivetKit alone would lose, hide or die of.

import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import { PORT, client } from "./test-harness.mjs";

/** Waits until the node lists a failure of the actor with each of these texts. Returns all that it lists. */
async function failuresWith(id, ...texts) {
  for (; ; await delay(200)) {
    const { failures } = await (await fetch(`http://127.0.0.1:${PORT}/gateway/${id}/inspector/calls`)).json();
    if (texts.every((text) => failures.some(({ cause }) => cause.includes(text)))) return failures;
  }
}

export const faults = {
  async "a message to an undeclared queue is refused"(key) {
    const handle = client.mailbox.getOrCreate([key]);
    const refusal = { code: "queue_not_declared", message: /"job".*action `send`/ };
    await assert.rejects(handle.send("job", 1), refusal);
    await assert.rejects(handle.send("job", 2, { wait: true, timeout: 100 }), refusal);
    assert.equal((await handle.send("jobs", 3, { wait: true, timeout: 100 })).status, "timedOut");
    await handle.send("jobs", 4);
    assert.deepEqual([await handle.take(), await handle.take()], [3, 4]);
  },
  async "an unhandled rejection fails only its actor"(key) {
    const handle = client.careless.getOrCreate([key]);
    const [pid, id] = [await handle.pid(), await handle.resolve()];
    await handle.forget();
    const failures = await failuresWith(id, "odd", "in a timer", "after the end");
    assert.deepEqual(failures.map(({ error }) => error), Array(3).fill("actor.unhandled_rejection"));
    assert.equal(await handle.pid(), pid);
  },
};
